//! Tests that cannot run because a program is missing say so, and are counted.
//!
//! A skipped test passes, except where `QUORATE_INTEROP=required` (as in CI): there it fails.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;

use crate::lock;
use crate::process::succeed;
use crate::server::DEBIAN_JARS;
use crate::this_test::skip_unless;

/// Where `tests/compatibility/recipes/fetch-c-lock` puts ZooKeeper's lock recipe in C.
pub const C_LOCK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/c-lock");

/// Records that the test on whose thread this is called cannot run.
pub fn skip(reason: &str) {
    skip_unless("QUORATE_INTEROP", reason);
}

/// A server of Apache ZooKeeper's.
pub const ZOOKEEPER: Need = Need::Jars(&["zookeeper", "slf4j-simple"]);

/// What a test needs beyond the workspace.
#[derive(Clone, Copy, Debug)]
pub enum Need {
    /// `java`, and the named jars of Debian.
    Jars(&'static [&'static str]),
    /// `javac`.
    JavaCompiler,
    /// Python with a kazoo of this minor version.
    Kazoo(&'static str),
    /// Python with what kazoo needs for SASL.
    PureSasl,
    /// `tmux`: a terminal that a test types on.
    Tmux,
    /// etcd's server, and `etcdctl`.
    Etcd,
    /// A C compiler, ZooKeeper's C client, and the source of its lock recipe in [`C_LOCK`].
    CLock,
}

/// Whether everything needed is there; if not, the test is recorded as skipped.
pub fn available(needs: &[Need]) -> bool {
    for need in needs {
        if let Err(reason) = need.check() {
            skip(&reason);
            return false;
        }
    }
    true
}

impl Need {
    fn check(self) -> Result<(), String> {
        match self {
            Self::Jars(jars) => {
                answers("java", &["-version"])?;
                for jar in jars {
                    let path = format!("{DEBIAN_JARS}/{jar}.jar");
                    if !Path::new(&path).exists() {
                        let packages =
                            "zookeeper, libcurator-recipes-java and libcurator-discovery-java";
                        return Err(format!("{path} is missing (install {packages})"));
                    }
                }
                Ok(())
            }
            Self::PureSasl => answers("python3", &["-c", "import puresasl"])
                .map(drop)
                .map_err(|_| "Python's pure-sasl is missing (pip install pure-sasl)".to_owned()),
            Self::Etcd => answers("etcd", &["--version"])
                .and(answers("etcdctl", &["version"]))
                .map(drop),
            Self::Tmux => answers("tmux", &["-V"]).map(drop),
            Self::JavaCompiler => answers("javac", &["-version"]).map(drop),
            Self::CLock => {
                answers("cc", &["--version"])?;
                if !Path::new("/usr/include/zookeeper/zookeeper.h").exists() {
                    return Err("libzookeeper-mt-dev is missing".to_owned());
                }
                if !Path::new(C_LOCK).join("src/zoo_lock.c").exists() {
                    return Err("the source of ZooKeeper's lock recipe in C is missing \
                                (tests/compatibility/recipes/fetch-c-lock downloads it)"
                        .to_owned());
                }
                Ok(())
            }
            Self::Kazoo(version) => {
                let found = answers("python3", &["-c", "import kazoo; print(kazoo.__version__)"])?;
                match found.trim() {
                    found if found.starts_with(version) => Ok(()),
                    found => Err(format!("kazoo {version} is wanted, found {found}")),
                }
            }
        }
    }
}

/// Asked once per run: starting a JVM for each test would cost more than some tests do.
static ANSWERS: Mutex<BTreeMap<String, Result<String, String>>> = Mutex::new(BTreeMap::new());

fn answers(program: &str, arguments: &[&str]) -> Result<String, String> {
    let ask = || match succeed(Command::new(program).args(arguments)) {
        Ok(done) => Ok(done.stdout),
        Err(error) => Err(format!("{program} is missing, or fails: {error}")),
    };
    let question = format!("{program} {arguments:?}");
    lock(&ANSWERS).entry(question).or_insert_with(ask).clone()
}
