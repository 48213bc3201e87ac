//! Where Quorate is meant to differ from Apache ZooKeeper 3.8.0, line by line, with the reason.
//!
//! The list is checked in both directions: the reference has to print its line, Quorate its own.

use std::slice::from_ref;

use quorate_tests::transcript::Difference;

/// The script; why; the lines of the reference, each with what Quorate prints instead.
type Row = (&'static str, &'static str, &'static [[&'static str; 2]]);

/// Those between as many servers of each.
pub(crate) fn listed(servers: u64) -> Vec<Difference> {
    let of_ensembles = if servers == 1 { &[] } else { OF_ENSEMBLES };
    let mut differences = Vec::new();
    for (script, reason, lines) in LISTED.iter().chain(of_ensembles) {
        differences.extend(lines.iter().map(|[reference, quorate]| Difference {
            script,
            reference,
            quorate: from_ref(quorate),
            reason,
        }));
    }
    differences
}

const INITIAL_CONFIG: &str = "the initial configuration has the ensemble's first zxid as its version, which adds 12 \
    digits, and no mtime; in ZooKeeper, the version is 0 and the mtime is each server's start time";

/// Replaces the version of the initial configuration by ZooKeeper's 0, both in its text and as a zxid. It is derived
/// from the clock, so it cannot be listed, and it would shift the rank of every other zxid.
pub(crate) fn zero_config_version(output: &str) -> String {
    let version = output.lines().find_map(|line| {
        let digits = line.strip_prefix("version=")?.trim_end_matches('\'');
        i64::from_str_radix(digits, 16).ok()
    });
    let Some(version) = version else {
        return output.to_owned();
    };
    output
        .replace(&format!("\nversion={version:x}"), "\nversion=0")
        .replace(&format!("{{zxid:{version}}}"), "{zxid:0}")
        .replace(&format!("{{zxid:{version:#x}}}"), "{zxid:0}")
}

const OF_ENSEMBLES: &[Row] = &[
    (
        "a_session_of_the_command_line_client_reads_the_same",
        INITIAL_CONFIG,
        &[["dataLength = 150", "dataLength = 162"]],
    ),
    (
        "every_operation_of_the_java_client_has_the_same_outcome",
        INITIAL_CONFIG,
        &[[
            "config stat: [c=0 m=0 p=0 v=-1,0,-1 owner=0 length=150 children=0 times=0/now]",
            "config stat: [c=0 m=0 p=0 v=-1,0,-1 owner=0 length=162 children=0 times=0/0]",
        ]],
    ),
    (
        "every_operation_changes_the_stat_fields_it_should_and_no_other",
        INITIAL_CONFIG,
        &[[
            "a exists /zookeeper/config: ok [c=0 m=0 p=0 times=0/now v=-1,0,-1 length=150 children=0]",
            "a exists /zookeeper/config: ok [c=0 m=old p=0 times=0/0 v=-1,0,-1 length=162 children=0]",
        ]],
    ),
    (
        "the_built_in_znodes_cannot_be_deleted_or_created",
        INITIAL_CONFIG,
        &[
            [
                "a get /zookeeper/config: ok 150 bytes \
                 [c=0 m=0 p=0 times=0/now v=-1,0,-1 length=150 children=0]",
                "a get /zookeeper/config: ok 162 bytes \
                 [c=0 m=old p=0 times=0/0 v=-1,0,-1 length=162 children=0]",
            ],
            [
                "a get acl /zookeeper/config: ok [\"1:world:anyone\"] \
                 [c=0 m=0 p=0 times=0/now v=-1,0,-1 length=150 children=0]",
                "a get acl /zookeeper/config: ok [\"1:world:anyone\"] \
                 [c=0 m=old p=0 times=0/0 v=-1,0,-1 length=162 children=0]",
            ],
        ],
    ),
];

const LISTED: &[Row] = &[
    (
        "a_resumed_session_keeps_its_identity_and_a_wrong_one_is_refused",
        "a resume never lowers the timeout: the client may not receive the response",
        &[[
            "another timeout: version=0 timeout=8000 session=s2 password=16 readonly=None length=36",
            "another timeout: version=0 timeout=30000 session=s2 password=16 readonly=None length=36",
        ]],
    ),
    (
        "a_multi_that_succeeds_shows_each_state_in_turn",
        "before 3.8.4 the result of a create2 in a multi was that of a create",
        &[[
            "a multi (create2 /m/two): ok | 1 /m/two",
            "a multi (create2 /m/two): ok | 15 /m/two \
             [c=z11 m=z11 p=z11 times=now/now v=0,0,0 length=1 children=0]",
        ]],
    ),
    (
        "a_watch_can_be_looked_for_and_removed",
        "3.8 finds a watch of any connection where 3.9 looks for one of the asking one",
        &[[
            "c check watches of kind 3 on /k: ok",
            "c check watches of kind 3 on /k: error -121",
        ]],
    ),
    (
        "an_address_in_the_list_is_matched_against_the_peer",
        "3.9 knows addresses of IPv6, 3.8 does not",
        &[
            ["a create /ip7: error -114", "a create /ip7: ok /ip7"],
            ["a get /ip7: error -101", "a get /ip7: error -102"],
            ["a create /ip8: error -114", "a create /ip8: ok /ip8"],
            ["a get /ip8: error -101", "a get /ip8: error -102"],
        ],
    ),
    (
        "lists_are_completed_and_freed_of_duplicates",
        "ZooKeeper drops duplicates before it expands `auth`, Quorate after as well",
        &[
            [
                "a get acl /u8: ok [\"31:digest:u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=\", \
                 \"31:digest:u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=\"] \
                 [c=z52 m=z52 p=z52 times=now/now v=0,0,1 length=0 children=0]",
                "a get acl /u8: ok [\"31:digest:u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=\"] \
                 [c=z52 m=z52 p=z52 times=now/now v=0,0,1 length=0 children=0]",
            ],
            [
                "a get acl /uv8: ok [\"31:digest:u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=\", \
                 \"31:digest:u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=\", \
                 \"31:digest:v:RylFHZNG40p+EX2Hf0QUdmqEStY=\"] \
                 [c=z79 m=z79 p=z79 times=now/now v=0,0,1 length=0 children=0]",
                "a get acl /uv8: ok [\"31:digest:u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=\", \
                 \"31:digest:v:RylFHZNG40p+EX2Hf0QUdmqEStY=\"] \
                 [c=z79 m=z79 p=z79 times=now/now v=0,0,1 length=0 children=0]",
            ],
        ],
    ),
    (
        "lengths_that_cannot_be_are_a_decoding_error",
        "the request can be decoded, and its ACL is invalid or a null list an empty one; \
         ZooKeeper trips over the null",
        &[
            [
                "a create /, null acl id: error -5",
                "a create /, null acl id: error -114",
            ],
            [
                "a set watches [[], [], []], a list of -1: error -5",
                "a set watches [[], [], []], a list of -1: ok",
            ],
        ],
    ),
    (
        "descendants_and_own_ephemerals_are_found",
        "under its second name the root is one of its own descendants in ZooKeeper",
        &[["a descendants: ok 10", "a descendants: ok 9"]],
    ),
    (
        "small_operations_answer_what_they_should",
        "no path is not a path, here as in every other read",
        &[["a sync, null: ok null", "a sync, null: error -5"]],
    ),
    (
        "a_path_is_checked_where_something_is_written",
        "ZooKeeper answers in surrogates, which are no UTF-8",
        &[[
            "a sync /\\u{1f600}: ok /\u{fffd}\u{fffd}\u{fffd}\u{fffd}\u{fffd}\u{fffd}",
            "a sync /\\u{1f600}: ok /\u{1f600}",
        ]],
    ),
    (
        "each_create_takes_the_modes_it_knows",
        "one operation is wrong, not the encoding of all; alone it is -8 for both",
        &[[
            "a multi (create /m/g): error -5",
            "a multi (create /m/g): ok | -1 error -8 -8",
        ]],
    ),
];
