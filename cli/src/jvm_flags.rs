//! ZooKeeper settings passed as JVM flags, such as `-Dzookeeper.snapCount=10000` in
//! `SERVER_JVMFLAGS`.

use std::path::Path;
use std::{env, fs};

use quorate_server::config::{Override, encoding};

/// Any non-empty value of this variable makes `zkServer.sh` disable `datadir.autocreate`.
pub(crate) const NO_NEW_FOLDERS: &str = "ZOO_DATADIR_AUTOCREATE_DISABLE";

/// The variables that hold JVM flags, in the order in which ZooKeeper's scripts concatenate them.
const VARIABLES: [&str; 2] = ["SERVER_JVMFLAGS", "JVMFLAGS"];

/// Variables from which a JVM, or the scripts of Kafka and HBase, pass flags to ZooKeeper. They are not read, because
/// they are often set for other programs on the same host.
const UNREAD_VARIABLES: [&str; 10] = [
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "ZOOKEEPER_OPTS",
    "ZOOKEEPER_SERVER_OPTS",
    "HBASE_OPTS",
    "HBASE_ZOOKEEPER_OPTS",
    "JAVA_OPTS",
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "_JAVA_OPTIONS",
];

/// Shell scripts next to `zoo.cfg` that ZooKeeper's scripts run. `quorate serve` does not.
const UNREAD_FILES: [&str; 2] = ["java.env", "zookeeper-env.sh"];

/// Properties without the prefix `zookeeper.` that ZooKeeper reads.
const OTHERS: [&str; 9] = [
    "com.sun.net.ssl.checkRevocation",
    "java.security.auth.login.config",
    "java.security.krb5.conf",
    "java.security.krb5.realm",
    "jute.maxbuffer",
    "readonlymode.enabled",
    "znode.container.checkIntervalMs",
    "znode.container.maxNeverUsedIntervalMs",
    "znode.container.maxPerMinute",
];

/// Returns the ZooKeeper properties among the JVM flags. Flags for the JVM itself, such as
/// `-Xmx1g`, are ignored.
pub(crate) fn overrides() -> Vec<Override> {
    let mut overrides = Vec::new();
    for variable in VARIABLES {
        for (key, value) in properties(variable) {
            if is_setting(&key) {
                let name = format!("{variable}: -D{key}");
                overrides.push(Override {
                    // Leaking is fine: there are few keys, and they are needed until exit.
                    key: key.leak(),
                    value,
                    name,
                });
            }
        }
    }
    if env::var_os(NO_NEW_FOLDERS).is_some_and(|value| !value.is_empty()) {
        overrides.push(Override {
            key: "datadir.autocreate",
            value: false.to_string(),
            name: NO_NEW_FOLDERS.to_owned(),
        });
    }
    overrides
}

fn is_setting(key: &str) -> bool {
    key.starts_with("zookeeper.") || OTHERS.contains(&key)
}

/// Warns of settings that ZooKeeper's JVM may have had, but that a server with `zoo_cfg` and `overrides` lacks. Values
/// are not shown, because they may be passwords.
pub(crate) fn unread(zoo_cfg: &Path, overrides: &[Override]) -> Vec<String> {
    fn plain(key: &str) -> &str {
        key.strip_prefix("zookeeper.").unwrap_or(key)
    }
    let text_of =
        |path: &Path| encoding::decode(&fs::read(path).unwrap_or_default()).unwrap_or_default();
    let configured = text_of(zoo_cfg);
    let configured = configured
        .lines()
        .filter_map(|line| line.trim().split(['=', ':', ' ', '\t']).next());
    let configured: Vec<&str> = configured
        .chain(overrides.iter().map(|it| it.key))
        .map(plain)
        .collect();
    let variables =
        UNREAD_VARIABLES.map(|name| (name.to_owned(), env::var(name).unwrap_or_default()));
    let files = UNREAD_FILES.map(|name| {
        let path = zoo_cfg.with_file_name(name);
        (path.display().to_string(), text_of(&path))
    });
    let warning = |(source, text): (String, String)| {
        let lines = text
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'));
        let words = lines.flat_map(|line| line.split([' ', '\t', '"', '\'', '=']));
        let keys: Vec<&str> = words
            .filter_map(|word| word.strip_prefix("-D"))
            // The JVM's logging has no equivalent.
            .filter(|key| !key.starts_with("zookeeper.log.") && *key != "zookeeper.root.logger")
            .filter(|key| is_setting(key) && !configured.contains(&plain(key)))
            .collect();
        (!keys.is_empty()).then(|| {
            format!(
                "{source} sets {}, but 'quorate serve' does not read it: if ZooKeeper ran with these properties, \
                 add them to {}",
                keys.join(", "),
                zoo_cfg.display()
            )
        })
    };
    variables
        .into_iter()
        .chain(files)
        .filter_map(warning)
        .collect()
}

/// Returns the `-DKEY=VALUE` properties in an environment variable that holds JVM flags.
pub(crate) fn properties(variable: &str) -> Vec<(String, String)> {
    let flags = env::var(variable).unwrap_or_default();
    let set = |flag: &str| {
        let (key, value) = flag.strip_prefix("-D")?.split_once('=')?;
        Some((key.to_owned(), value.to_owned()))
    };
    flags.split_whitespace().filter_map(set).collect()
}
