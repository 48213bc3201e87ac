//! Reads the SASL users and the Kerberos module from the file that `java.security.auth.login.config` names.

use std::path::Path;

use super::error::{ConfigError, quotable};
use super::properties::{malformed, read_text};
use super::raw::RawSettings;
use super::secret::Secret;
use crate::config::jaas::{self, JaasError, Module, Section};

pub(super) const KEY: &str = "java.security.auth.login.config";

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

fn sections(path: &Path) -> Result<Vec<Section>, ConfigError> {
    jaas::parse(&read_text(path)?)
        .map_err(|JaasError { line, reason }| malformed(path, line, reason))
}

fn is_kerberos(module: &Module) -> bool {
    module.class.ends_with("Krb5LoginModule")
}

/// The `Krb5LoginModule` of the server's section.
pub(super) fn kerberos_module(set: &RawSettings) -> Result<Option<Module>, ConfigError> {
    let Some(path) = set.path(KEY) else {
        return Ok(None);
    };
    let name = set.text("sasl.serverconfig");
    let section = sections(&path)?.into_iter().find(|it| it.name == name);
    Ok(section.and_then(|section| section.modules.into_iter().find(is_kerberos)))
}

/// The users of one section.
pub(super) fn users(path: &Path, section: &str) -> Result<Users, ConfigError> {
    let sections = sections(path)?;
    let mut users = Users::default();
    if !sections.iter().flat_map(|it| &it.modules).all(is_kerberos) {
        users.notes.extend(readable_by_all(path, "passwords"));
    }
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
    let has_kerberos = found.modules.iter().any(is_kerberos);
    let mut passwords: Vec<(String, Secret)> = Vec::new();
    let modules = found.modules.into_iter().filter(|it| !is_kerberos(it));
    for (key, password) in modules.flat_map(|module| module.options) {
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
    if passwords.is_empty() && !has_kerberos {
        users.lack = Some(format!(
            "section {section} defines no users: add user_NAME=\"password\""
        ));
    }
    users.passwords = Some(passwords);
    Ok(users)
}

pub(super) fn readable_by_all(path: &Path, secrets: &str) -> Option<String> {
    use std::os::unix::fs::PermissionsExt as _;
    const OTHERS_READ: u32 = 0o004;
    let mode = std::fs::metadata(path).ok()?.permissions().mode();
    (mode & OTHERS_READ != 0).then(|| {
        format!(
            "the {secrets} in {} are world-readable: restrict the file (chmod o-r)",
            path.display()
        )
    })
}
