//! Reads the users of SASL from the file that `java.security.auth.login.config` names.

use std::path::Path;

use super::error::{ConfigError, Place, quotable};
use super::properties::{malformed, read_text};
use super::secret::Secret;
use crate::config::jaas::{self, JaasError};

/// An option `user_bob="secret"` lets `bob` in.
const USER: &str = "user_";

/// Who may log in.
#[derive(Default)]
pub(super) struct Users {
    /// Names and passwords. `None` without the section: ZooKeeper then serves no SASL.
    pub(super) passwords: Option<Vec<(String, Secret)>>,
    /// Remarks about the file.
    pub(super) notes: Vec<String>,
    /// Why there is nobody.
    pub(super) lack: Option<String>,
}

/// The users of one section.
pub(super) fn users(path: &Path, place: &Place, section: &str) -> Result<Users, ConfigError> {
    let sections = jaas::parse(&read_text(path)?)
        .map_err(|JaasError { line, reason }| malformed(path, line, reason))?;
    let mut users = Users {
        notes: readable_by_all(path).into_iter().collect(),
        ..Users::default()
    };
    let names: Vec<String> = sections.iter().map(|found| quotable(&found.name)).collect();
    let found = sections.into_iter().find(|found| found.name == section);
    let section = quotable(section);
    let Some(found) = found else {
        let others = match names.join(", ") {
            names if names.is_empty() => names,
            names => format!(
                ", only {names}: rename the section that defines the users, or select it with sasl.serverconfig"
            ),
        };
        users.lack = Some(format!("the file has no section {section}{others}"));
        return Ok(users);
    };
    let mut modules = found.modules.iter();
    if modules.any(|module| module.class.ends_with("Krb5LoginModule")) {
        return Err(place.invalid(format!(
            "section {section} configures Kerberos, which is not supported: use \
             org.apache.zookeeper.server.auth.DigestLoginModule with a user_NAME=\"password\" option for each \
             user, or use client certificates"
        )));
    }
    let mut passwords: Vec<(String, Secret)> = Vec::new();
    for (key, password) in found.modules.into_iter().flat_map(|module| module.options) {
        match key.strip_prefix(USER) {
            Some(name) => {
                // Of a user who is there twice the last password counts, as in ZooKeeper.
                passwords.retain(|(known, _)| known != name);
                passwords.push((name.to_owned(), Secret::new(password)));
            }
            None => users.notes.push(format!(
                "option {} in section {section} has no effect: define users as user_NAME=\"password\"",
                quotable(&key)
            )),
        }
    }
    if passwords.is_empty() {
        users.lack = Some(format!(
            "section {section} defines no users: add user_NAME=\"password\""
        ));
    }
    users.passwords = Some(passwords);
    Ok(users)
}

fn readable_by_all(path: &Path) -> Option<String> {
    use std::os::unix::fs::PermissionsExt as _;
    const OTHERS_READ: u32 = 0o004;
    let mode = std::fs::metadata(path).ok()?.permissions().mode();
    (mode & OTHERS_READ != 0).then(|| {
        format!(
            "the passwords in {} are world-readable: restrict the file (chmod o-r)",
            path.display()
        )
    })
}
