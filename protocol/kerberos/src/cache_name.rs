//! The name of the default credential cache, which must be the one that `kinit` writes to.

use std::env;
use std::path::PathBuf;

use crate::krb5_conf::Krb5Conf;
use crate::platform;

/// Returns `KRB5CCNAME`, or else `default_ccache_name`. As in MIT Kerberos, only the latter has parameters.
pub(crate) fn default_cache(conf: &Krb5Conf) -> PathBuf {
    if let Some(name) = env::var_os("KRB5CCNAME").filter(|name| !name.is_empty()) {
        return name.into();
    }
    let name = conf.default_cache().unwrap_or("/tmp/krb5cc_%{uid}");
    expand(name, value_of).into()
}

/// Replaces each `%{parameter}`. One without a value is kept, so the error about the missing file shows it.
fn expand(name: &str, value_of: impl Fn(&str) -> Option<String>) -> String {
    let mut parts = name.split("%{");
    let start = parts.next().unwrap_or_default().to_owned();
    parts.fold(start, |expanded, part| {
        let split = part.split_once('}');
        let replaced = split.and_then(|(parameter, rest)| Some(value_of(parameter)? + rest));
        expanded + &replaced.unwrap_or_else(|| format!("%{{{part}"))
    })
}

fn value_of(parameter: &str) -> Option<String> {
    match parameter {
        "uid" | "USERID" => Some(platform::user_id()?.to_string()),
        "euid" => Some(platform::effective_user_id()?.to_string()),
        "username" => {
            let passwd = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
            // Accounts from a directory service are not in the file.
            user_name(&passwd, &value_of("euid")?).or_else(|| env::var("USER").ok())
        }
        "TEMP" => Some(env::var("TMPDIR").unwrap_or_else(|_| "/tmp".to_owned())),
        "null" => Some(String::new()),
        _ => None,
    }
}

fn user_name(passwd: &str, uid: &str) -> Option<String> {
    passwd.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)? == uid).then(|| name.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_expanded_once_and_unknown_ones_are_kept() {
        let value_of = |parameter: &str| (parameter == "a").then(|| "%{a}1".to_owned());
        let expanded = expand("/%{a}/%{b}/%{a}.%{a", value_of);
        assert_eq!(expanded, "/%{a}1/%{b}/%{a}1.%{a");
    }

    #[test]
    fn a_user_is_found_by_user_id_and_not_by_group_id() {
        let passwd = "# users\nalice:x:7:8::/:\nbob:x:8:7::/:";
        assert_eq!(user_name(passwd, "8").as_deref(), Some("bob"));
        assert_eq!(user_name(passwd, "9"), None);
    }
}
