//! The systemd service of the package: its user, its environment, and the paths that its sandbox forbids.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::shared::users::{User, output_of};

const CONFIGURATION: &str = "/etc/quorate/zoo.cfg";
/// The package's unit and its account have this name.
const NAME: &str = "quorate";
const HOMES: &str = "/home /root";

/// The unit's properties, as `KEY=VALUE` lines.
pub(super) struct Service(String);

impl Service {
    /// Returns the service if `file` is its configuration.
    pub(super) fn of(file: &Path) -> Option<Self> {
        if file.canonicalize().ok()? != Path::new(CONFIGURATION).canonicalize().ok()? {
            return None;
        }
        let unit = output_of("systemctl", &["show", NAME]).map(Self);
        let unit = unit.filter(|it| it.get("LoadState") == "loaded");
        Some(unit.unwrap_or_else(|| Self(format!("User={NAME}"))))
    }

    fn get(&self, key: &str) -> &str {
        let mut lines = self.0.lines();
        let value = lines.find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        value.unwrap_or_default()
    }

    /// Returns `None` if the unit names no user that exists.
    pub(super) fn user(&self) -> Option<User> {
        let mut user = User::find(self.get("User")).ok()?;
        let groups = ["Group", "SupplementaryGroups"].map(|key| self.get(key));
        let groups = groups.iter().flat_map(|it| it.split_whitespace());
        user.groups.extend(groups.filter_map(|name| {
            let entry = output_of("getent", &["group", name])?;
            entry.split(':').nth(2)?.parse::<u32>().ok()
        }));
        Some(user)
    }

    /// Returns the directory that relative paths in the configuration refer to.
    pub(super) fn working_directory(&self) -> &Path {
        self.get("WorkingDirectory").as_ref()
    }

    /// Returns the unit's variables. Those in its files take precedence, and an unreadable file counts as empty.
    pub(super) fn variables(&self) -> BTreeMap<String, String> {
        let mut all = assignments(self.get("Environment"), ' ');
        for file in self
            .0
            .lines()
            .filter_map(|it| it.strip_prefix("EnvironmentFiles="))
        {
            let path = file.rsplit_once(" (").map_or(file, |(path, _)| path);
            let bytes = fs::read(path).unwrap_or_default();
            let text = String::from_utf8_lossy(&bytes);
            let lines = text.lines().map(str::trim);
            let lines: Vec<_> = lines.filter(|it| !it.starts_with(['#', ';'])).collect();
            all.extend(assignments(&lines.join("\n"), '\n'));
        }
        all
    }

    /// Returns the reason why the service cannot read `path`, whatever its permissions are.
    pub(super) fn hides(&self, path: &Path) -> Option<String> {
        let path = resolve(path)?;
        (self.get("ProtectHome") == "yes" && is_within(&path, HOMES))
            .then(|| refusal(&path, "ProtectHome=false"))
    }

    /// Returns the reason why the service cannot write to `path`, whatever its permissions are.
    pub(super) fn forbids(&self, path: &Path) -> Option<String> {
        let path = resolve(path)?;
        let system = match self.get("ProtectSystem") {
            "strict" => "/",
            "full" => "/usr /boot /etc",
            _ => "",
        };
        let homes = match self.get("ProtectHome") {
            "read-only" | "tmpfs" => HOMES,
            _ => "",
        };
        let is_managed = |key, parent: &str| {
            let names = self.get(key).split_whitespace();
            names
                .filter_map(|it| resolve(&Path::new(parent).join(it)))
                .any(|it| path.starts_with(it))
        };
        let is_protected = [system, homes, self.get("ReadOnlyPaths")]
            .iter()
            .any(|it| is_within(&path, it));
        let is_allowed = [
            self.get("ReadWritePaths"),
            self.get("BindPaths"),
            "/dev /proc",
        ]
        .iter()
        .any(|it| is_within(&path, it))
            || is_managed("StateDirectory", "/var/lib")
            || is_managed("LogsDirectory", "/var/log");
        let remedy = format!("ReadWritePaths={}", path.display());
        self.hides(&path)
            .or_else(|| (is_protected && !is_allowed).then(|| refusal(&path, &remedy)))
    }
}

fn refusal(path: &Path, remedy: &str) -> String {
    format!(
        "the sandbox of {NAME}.service does not let the server use {}: choose another path, or run \
         `systemctl edit {NAME}` and set {remedy}",
        path.display()
    )
}

/// `parents` is a list of paths in a unit's syntax.
fn is_within(path: &Path, parents: &str) -> bool {
    let parents = parents
        .split([' ', ':'])
        .map(|it| it.trim_start_matches(['-', '+']));
    parents
        .filter_map(|it| resolve(it.as_ref()))
        .any(|it| path.starts_with(it))
}

/// Parses `NAME=VALUE` items with quotes, escapes and continued lines. Like systemd, it skips other items.
fn assignments(text: &str, separator: char) -> BTreeMap<String, String> {
    let (mut all, mut item, mut quote) = (BTreeMap::new(), String::new(), None);
    let mut characters = text.chars().chain([separator]);
    while let Some(next) = characters.next() {
        match (next, quote) {
            ('\\', None | Some('"')) => item.extend(characters.next().filter(|it| *it != '\n')),
            // Within an unquoted value, a quote is an ordinary character.
            ('"' | '\'', None)
                if item
                    .split_once('=')
                    .is_none_or(|(_, value)| value.trim().is_empty()) =>
            {
                quote = Some(next);
            }
            _ if quote == Some(next) => quote = None,
            (_, None) if next == separator => {
                if let Some((name, value)) = std::mem::take(&mut item).split_once('=')
                    && name.split_whitespace().count() == 1
                {
                    all.insert(name.trim().to_owned(), value.trim().to_owned());
                }
            }
            _ => item.push(next),
        }
    }
    all
}

/// Follows the links in the existing part of an absolute path.
fn resolve(path: &Path) -> Option<PathBuf> {
    let mut parents = path.ancestors().filter(|it| it.is_absolute());
    parents.find_map(|it| Some(it.canonicalize().ok()?.join(path.strip_prefix(it).ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_come_from_the_unit_and_then_from_its_files() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let text =
            b"# It's Latin-1: \xe9\r\nB = \"-Dx=1 \\\n-Dy=2\"\r\nexport D=don't\n=5\n\nC='a b'";
        fs::write(&file, text).expect("it is written");
        let path = file.path().display();
        let unit =
            format!("Environment=\"A=1 2\" B=0\nEnvironmentFiles={path} (ignore_errors=yes)");
        let expected = [("A", "1 2"), ("B", "-Dx=1 -Dy=2"), ("C", "a b")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(Service(unit).variables(), BTreeMap::from(expected));
    }

    #[test]
    fn the_sandbox_forbids_only_what_the_unit_protects() {
        let forbids =
            |unit: &str, path: &str| Service(unit.into()).forbids(path.as_ref()).is_some();
        let packaged = "ProtectHome=yes\nProtectSystem=full\nReadWritePaths=";
        let edited = "ProtectHome=no\nProtectSystem=full\nReadWritePaths=/srv -/usr/zk";
        for path in ["/home/zk/data", "/usr/zk/data"] {
            assert!(forbids(packaged, path), "{path}");
            assert!(!forbids(edited, path), "{path}");
            assert!(!forbids("User=quorate", path), "{path}");
        }
        let strict = "ProtectSystem=strict\nStateDirectory=quorate";
        assert!(forbids(strict, "/var/lib/zookeeper"));
        assert!(!forbids(strict, "/var/lib/quorate/data"));
        for path in ["/var/lib/zookeeper", "/homestead", "/etcd", "data"] {
            assert!(!forbids(packaged, path), "{path}");
        }
    }
}
