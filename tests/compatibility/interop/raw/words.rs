//! Four-letter words: the shape of their answers, not the values.

use quorate_tests::server::four_letter_word;

use super::conversation;
use crate::interop::wire::*;

fn ask(talk: &Conversation, word: &str) -> String {
    four_letter_word(talk.address, word.as_bytes()).unwrap()
}

fn without_numbers(line: &str) -> String {
    let mut shown = String::new();
    for part in line.chars() {
        match part {
            '0'..='9' if shown.ends_with('#') => {}
            '0'..='9' => shown.push('#'),
            _ => shown.push(part),
        }
    }
    shown.replace("#.#", "#")
}

/// The line with its values removed: what a parser keys on.
fn shape(word: &str, line: &str) -> String {
    let separator = match word {
        "conf" => "=",
        "srvr" | "stat" if !line.starts_with(' ') => ": ",
        _ => return without_numbers(line),
    };
    let key = line.split_inclusive(separator).next();
    key.unwrap_or_default().to_owned()
}

#[test]
fn the_answers_to_four_letter_words_have_the_same_shape() {
    conversation(|talk, a| {
        a.have(&["/w"]);
        a.quietly(create("/w/e", 1));
        a.quietly(get_data("/w", true));
        a.quietly(add_watch("/w", 1));
        for word in [
            "ruok", "isro", "srvr", "stat", "conf", "crst", "srst", "dirs", "wchs", "gtmk",
        ] {
            for line in ask(talk, word).split('\n') {
                talk.note(format!("{word}: {}", shape(word, line)));
            }
        }
        for asked in ["ruok\n", "ruok\r\n", "ruok and much more"] {
            talk.note(format!("{asked:?}: {:?}", ask(talk, asked)));
        }
        for unknown in ["none", "RUOK"] {
            let answer = four_letter_word(talk.address, unknown.as_bytes());
            talk.note(format!("{unknown}: {:?}", answer.unwrap_or_default()));
        }
    });
}

#[test]
fn the_keys_that_dashboards_use_are_there() {
    conversation(|talk, _| {
        let answer = ask(talk, "mntr");
        let lines = answer.lines();
        let pair = |line: &'_ str| {
            let (key, value) = line.strip_prefix("zk_")?.split_once('\t')?;
            (!key.is_empty() && !value.is_empty()).then(|| key.to_owned())
        };
        let keys: Vec<String> = lines.clone().filter_map(pair).collect();
        // Gauges of the compatibility reference, 8.2, on a standalone server.
        for key in [
            "version",
            "server_state",
            "avg_latency",
            "max_latency",
            "min_latency",
            "packets_received",
            "packets_sent",
            "num_alive_connections",
            "outstanding_requests",
            "uptime",
            "znode_count",
            "ephemerals_count",
            "watch_count",
            "approximate_data_size",
            "global_sessions",
            "local_sessions",
            "open_file_descriptor_count",
            "max_file_descriptor_count",
            "connection_drop_probability",
            "auth_failed_count",
            "last_client_response_size",
            "max_client_response_size",
            "min_client_response_size",
            "commit_count",
            "connection_request_count",
            "connection_rejected",
            "bytes_received_count",
            "stale_sessions_expired",
        ] {
            let is_there = keys.iter().any(|known| known == key);
            talk.note(format!("{key} is there: {is_there}"));
        }
        let odd = lines.count() - keys.len();
        talk.note(format!("lines of another form: {odd}"));
        let envi = ask(talk, "envi");
        talk.note(format!("envi starts: {:?}", envi.lines().next()));
        let has_version = envi.contains("\nzookeeper.version=3.");
        talk.note(format!("envi has a version: {has_version}"));
    });
}

#[test]
fn lists_of_watches_and_sessions_have_the_same_shape() {
    conversation(|talk, a| {
        a.have(&["/w"]);
        a.quietly(create("/w/e", 1));
        a.quietly(get_data("/w", true));
        for word in ["wchc", "wchp", "cons", "dump"] {
            let shown = |line: &str| match line.split_once("0x") {
                _ if word == "cons" => keys_of_connection(line),
                Some((before, id)) => {
                    let after = id.trim_start_matches(|c: char| c.is_ascii_hexdigit());
                    format!("{}0x..{after}", without_numbers(before))
                }
                None if line.contains(" Sets (") => without_numbers(line),
                None => line.to_owned(),
            };
            let answer = ask(talk, word);
            let lines = answer.lines().filter(|line| !line.contains(" expire at "));
            let mut lines: Vec<String> = lines.map(shown).collect();
            lines.sort();
            for line in lines {
                talk.note(format!("{word}: {line:?}"));
            }
        }
    });
}

/// ` /127.0.0.1:48246[0](queued=0,recved=1)` without its numbers.
fn keys_of_connection(line: &str) -> String {
    let Some((_, inside)) = line.split_once("](") else {
        return line.to_owned();
    };
    let keys = inside.split(',').map(|pair| pair.split('=').next());
    let keys: Vec<&str> = keys.map(Option::unwrap_or_default).collect();
    format!("{} {}", line.starts_with(" /127.0.0.1:"), keys.join(","))
}
