//! Any bytes give no panic, and messages of one line.

use proptest::prelude::*;

use super::*;
use crate::config::keys;

/// Lines that resemble a configuration, with everything that makes the format hard.
fn lines() -> impl Strategy<Value = Vec<u8>> {
    let key = prop_oneof![
        "(tickTime|clientPort|dataDir|server\\.[0-9]{1,3}|autopurge\\.purgeInterval)",
        "(4lw\\.commands\\.whitelist|jute\\.maxbuffer|snapCount|minSessionTimeout|group\\.1)",
        "\\PC{0,8}",
    ];
    let value = prop_oneof![
        "[-+0-9a-fx]{0,20}",
        "[a-c:;|\\[\\]0-9]{0,24}",
        "(.|\\\\|\\\\u00|\r|\n){0,12}",
    ];
    let line = (key, "( |=|:| = |\t)", value, "(\n|\r\n|\r|\\\\\n)")
        .prop_map(|(key, separator, value, end)| format!("{key}{separator}{value}{end}"));
    prop_oneof![
        4 => proptest::collection::vec(line, 0..8).prop_map(|lines| lines.concat().into_bytes()),
        1 => proptest::collection::vec(any::<u8>(), 0..200),
    ]
}

#[test]
fn a_path_with_control_characters_is_escaped_in_every_message() {
    // In a properties file, this Windows path contains a newline and a tab.
    let line = |key: &str| format!("{key}=C:\\new\\tree\n");
    let error = Files::with(&line("dynamicConfigFile")).error();
    has(&error, r"C:\new\tree");
    for key in keys::known() {
        let files = Files::with(&line(key));
        let messages = match files.load() {
            Ok((_, warnings)) => texts(&files, &warnings),
            Err(error) => vec![error.to_string()],
        };
        for message in messages {
            assert!(!message.contains(char::is_control), "{key}: {message:?}");
        }
    }
}

#[test]
fn the_hint_about_a_txt_file_escapes_control_characters() {
    let files = Files::with("");
    files.write("new\nline.txt", b"");
    let error = Config::load(Some(&files.path("new\nline")), &[]).unwrap_err();
    has(&error.to_string(), r"new\nline.txt");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]

    #[test]
    fn no_file_makes_it_panic_and_every_message_is_one_line(bytes in lines()) {
        let messages = match Files::raw(&bytes).load() {
            Ok((config, warnings)) => {
                prop_assert!(config.session_timeout_min_ms <= config.session_timeout_max_ms);
                prop_assert!(config.outbox_bytes_max >= u64::from(config.frame_bytes_max));
                warnings.iter().map(ToString::to_string).collect()
            }
            Err(error) => vec![error.to_string()],
        };
        for message in messages {
            prop_assert!(!message.chars().any(char::is_control), "{message:?}");
            prop_assert!(message.len() < 2000, "{} bytes", message.len());
        }
    }

    #[test]
    fn numbers_outside_their_bounds_are_refused_and_all_others_kept(number in any::<i64>()) {
        let files = Files::with(&format!("globalOutstandingLimit={number}\n"));
        match u32::try_from(number).ok().filter(|n| (1..=i32::MAX as u32).contains(n)) {
            Some(number) => prop_assert_eq!(files.config().requests_outstanding_max, number),
            None => prop_assert!(files.load().is_err()),
        }
    }

    #[test]
    fn a_member_reads_back_as_it_is_written(
        id in 0..=254u8, host in "[a-z][a-z0-9.-]{0,20}", quorum in 1..=u16::MAX,
        election in 1..=u16::MAX, client in proptest::option::of(1..=u16::MAX), observer: bool,
    ) {
        let member = Member {
            id,
            role: if observer { Role::Observer } else { Role::Participant },
            addresses: vec![PeerAddress {
                host: host.clone(), quorum_port: quorum, election_port: election,
            }],
            client: client.map(|port| ClientAddress { host: Some(host), port }),
        };
        let written = member.to_string();
        let value = written.split_once('=').unwrap().1;
        prop_assert_eq!(Member::parse(id, value), Ok(member));
    }
}
