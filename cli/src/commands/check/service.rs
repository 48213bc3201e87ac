//! The systemd service of the package: its user, and the directories that its sandbox forbids.

use std::path::{Path, PathBuf};

use crate::shared::users::{User, output_of};

const CONFIGURATION: &str = "/etc/quorate/zoo.cfg";
/// The package's unit and its account have this name.
const NAME: &str = "quorate";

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

    /// Returns the reason why the service cannot write to `directory`, whatever its permissions are.
    pub(super) fn forbids(&self, directory: &Path) -> Option<String> {
        let path = resolve(directory)?;
        let is_within = |parents: &str| {
            let parents = parents.split([' ', ':']).filter(|it| it.contains('/'));
            let mut parents =
                parents.filter_map(|it| resolve(it.trim_start_matches(['-', '+']).as_ref()));
            parents.any(|it| path.starts_with(it))
        };
        let is_allowed = is_within(self.get("ReadWritePaths")) || is_within(self.get("BindPaths"));
        let remedy = if self.get("ProtectHome") == "yes" && is_within("/home /root") {
            "ProtectHome=false".to_owned()
        } else if self.get("ProtectSystem") == "full" && is_within("/usr /boot /etc") && !is_allowed
        {
            format!("ReadWritePaths={}", path.display())
        } else {
            return None;
        };
        Some(format!(
            "the sandbox of {NAME}.service does not let the server write to {}: choose another directory, or run \
             `systemctl edit {NAME}` and set {remedy}",
            path.display()
        ))
    }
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
        for path in ["/var/lib/zookeeper", "/homestead", "/etcd", "data"] {
            assert!(!forbids(packaged, path), "{path}");
        }
    }
}
