//! The help of a flag is derived from its row in `keys.rs`.

use super::*;
use crate::config::keys;
use crate::config::kind::Kind;

fn help(key: &str) -> String {
    Flag::all().find(|(flag, _)| flag.key == key).unwrap().1
}

#[test]
fn help_shows_the_defaults_that_the_server_uses() {
    let help = help("maxClientCnxns");
    for lines in ["", "etcdPort=2379\n"] {
        let (config, _) = Files::with(lines).load().unwrap();
        let limit = config.connections_per_address_max.unwrap();
        assert!(help.contains(&format!(" {limit}")), "{limit} in {help}");
    }
    assert!(help.contains("--etcd-port"), "{help}");
}

#[test]
fn help_keeps_the_text_of_a_link_and_drops_its_target() {
    let help = help("etcdPort");
    assert!(help.contains(" etcd API "), "{help}");
    assert!(!help.contains("etcd.md"), "{help}");
}

#[test]
fn each_flag_sets_one_key_and_only_switches_lack_a_value() {
    for (flag, _) in Flag::all() {
        let row = keys::find(flag.key).unwrap();
        let is_switch = matches!(row.kind, Kind::Switch);
        assert_eq!(flag.value_name.is_empty(), is_switch, "{}", flag.key);
    }
}
