//! The admin port under `quorate etcd`.
//!
//! etcd's operators do not expect an open port. Unless they set `admin.enableServer`, it serves only local commands such as
//! `quorate limits`, which find it through the data directory. `quorate.adminKeyOnly=false` admits other local programs too.

use quorate_server::config::Override;

/// A fixed port could be in use.
const PRIVATE_DEFAULTS: [(&str, &str); 3] = [
    ("admin.serverPort", "0"),
    ("quorate.adminKeyOnly", "true"),
    ("quorate.console", "false"),
];

/// Makes the port private unless `overrides`, which must be all of the operator's settings, set `admin.enableServer`.
/// Returns a warning if that overrides their address.
pub(super) fn restrict(overrides: &mut Vec<Override>) -> Option<String> {
    if find(overrides, "admin.enableServer").is_some() {
        return None;
    }
    let warning = find(overrides, "admin.serverAddress").map(|address| {
        format!(
            "{} has no effect: add --set admin.enableServer=true to open the admin port",
            address.name
        )
    });
    overrides.splice(0..0, PRIVATE_DEFAULTS.map(setting));
    overrides.push(setting(("admin.serverAddress", "127.0.0.1")));
    warning
}

fn find<'a>(overrides: &'a [Override], key: &str) -> Option<&'a Override> {
    let has_key = |it: &&Override| it.key.strip_prefix("zookeeper.").unwrap_or(it.key) == key;
    overrides.iter().rfind(has_key)
}

fn setting((key, value): (&'static str, &str)) -> Override {
    Override {
        key,
        value: value.to_owned(),
        name: "quorate etcd".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use quorate_server::config::FullConfig;

    use super::*;

    /// Returns the port's address, whether it needs the key, and whether there was a warning.
    fn outcome(given: &[(&'static str, &str)]) -> (Option<String>, bool, bool) {
        let mut overrides: Vec<Override> = given.iter().copied().map(setting).collect();
        let warning = restrict(&mut overrides);
        let needs_key =
            find(&overrides, "quorate.adminKeyOnly").is_some_and(|it| it.value == "true");
        let (full, _) = FullConfig::load(None, &overrides).unwrap();
        let address = full.config.admin.address.map(|it| it.to_string());
        (address, needs_key, warning.is_some())
    }

    #[test]
    fn an_address_alone_leaves_the_port_private() {
        let private = Some("127.0.0.1:0".to_owned());
        assert_eq!(outcome(&[]), (private.clone(), true, false));
        for key in ["admin.serverAddress", "zookeeper.admin.serverAddress"] {
            assert_eq!(outcome(&[(key, "0.0.0.0")]), (private.clone(), true, true));
        }
    }

    #[test]
    fn either_spelling_of_the_switch_opens_or_closes_the_usual_port() {
        for key in ["admin.enableServer", "zookeeper.admin.enableServer"] {
            let open = |address: &str| (Some(address.to_owned()), false, false);
            assert_eq!(outcome(&[(key, "true")]), open("127.0.0.1:8080"));
            let everywhere = [(key, "true"), ("admin.serverAddress", "0.0.0.0")];
            assert_eq!(outcome(&everywhere), open("0.0.0.0:8080"));
            assert_eq!(outcome(&[(key, "false")]), (None, false, false));
        }
    }
}
