//! Unix users. They are looked up with `id`, because a static binary cannot load the modules for LDAP and similar sources.

use std::process::Command;

/// A user and the groups that it logs in with.
#[derive(Clone, Debug)]
pub(crate) struct User {
    pub(crate) uid: u32,
    /// The primary group comes first.
    pub(crate) groups: Vec<u32>,
}

impl User {
    /// Parses `NAME`, `UID` or `UID:GID`. A numeric ID needs no account.
    pub(crate) fn find(name: &str) -> Result<Self, String> {
        let account = || {
            let groups = id("-G", name)?;
            let groups = groups.split(' ').map(|it| it.parse().ok());
            Some((
                id("-u", name)?.parse().ok()?,
                groups.collect::<Option<_>>()?,
            ))
        };
        let numeric = || {
            let (uid, gid) = name.split_once(':').unwrap_or((name, name));
            // The highest value means "no change" to the kernel.
            let number = |text: &str| text.parse().ok().filter(|it| *it != u32::MAX);
            Some((number(uid)?, vec![number(gid)?]))
        };
        let (uid, groups) = account()
            .or_else(numeric)
            .ok_or("no such user: pass an account's name, or UID:GID")?;
        Ok(Self { uid, groups })
    }
}

/// Returns a user's name, or the number if it has no account.
pub(crate) fn name_of(uid: u32) -> String {
    id("-un", &uid.to_string()).unwrap_or_else(|| uid.to_string())
}

fn id(option: &str, user: &str) -> Option<String> {
    output_of("id", &[option, "--", user])
}

/// Returns a program's trimmed output, if it runs and succeeds.
pub(crate) fn output_of(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    output.status.success().then(|| text.trim().to_owned())
}
