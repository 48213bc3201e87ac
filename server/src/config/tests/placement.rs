//! Zones and leader priorities.

use super::*;

fn placement(lines: &str, server: u8) -> (Option<String>, u8) {
    let (config, _) = Files::with(lines).load().unwrap();
    let placement = config.placements.of(server);
    (placement.zone, placement.leader_priority)
}

#[test]
fn a_server_takes_its_own_value_or_its_entry_of_a_list() {
    let zone = |name: &str| Some(name.to_owned());
    assert_eq!(placement("", 2), (None, 1));
    assert_eq!(placement("quorate.zone=\n", 2), (None, 1));
    let own = "quorate.zone=eu-west-1a\nquorate.leaderPriority=100\n";
    assert_eq!(placement(own, 2), (zone("eu-west-1a"), 100));
    let lists = "quorate.zone=1:east, 3:west\nquorate.leaderPriority=1:2,3:0\n";
    assert_eq!(placement(lists, 1), (zone("east"), 2));
    assert_eq!(placement(lists, 2), (None, 1));
    assert_eq!(placement(lists, 3), (zone("west"), 0));
}

#[test]
fn an_invalid_zone_or_priority_is_rejected_with_its_key() {
    let long = "z".repeat(64);
    let zones = [
        "a b", "a,b", "1:a,1:b", "1:", "x:a", "256:a", "1:a,b", &long,
    ];
    let zones = zones.map(|value| ("quorate.zone", value));
    let priorities = ["101", "-1", "high", "2,1", "east:2"];
    let priorities = priorities.map(|value| ("quorate.leaderPriority", value));
    for (key, value) in zones.into_iter().chain(priorities) {
        let error = Files::with(&format!("{key}={value}\n")).load().unwrap_err();
        assert!(error.to_string().contains(key), "{value}: {error}");
    }
}
