//! The fuzz target for a server's responses to four-letter words, and for its list of members.

use super::connections::{connections, sessions, watches};
use super::member::{Member, members};
use super::words::{Answer, Said};

/// Reads `text` as the response to each word that the CLI parses, and returns true if a field was found in it.
///
/// # Panics
///
/// If a member changes when its line is written and read again.
pub fn server_output(text: &str) -> bool {
    let words = ["srvr", "mntr", "conf", "peer", "hash"];
    let said = Said(words.map(|it| (it, Answer::of(text.to_owned()))).into());
    let (members, _) = members(text);
    for member in &members {
        let line = format!("server.{}={}", member.id, member.text);
        assert_eq!(Member::parse(&line).as_ref(), Some(member));
        drop([false, true].map(|with_tls| member.client_address(with_tls)));
    }
    let _ = (said.serves(), said.etcd_traffic(), said.commit());
    [
        !members.is_empty(),
        connections(text).iter().any(|it| !it.machine().is_empty()),
        !sessions(text).is_empty(),
        watches(text).iter().any(|(_, count)| *count > 0),
        said.zxid().is_some(),
        said.latency_ms().is_some(),
        said.version().is_some(),
        said.mntr("server_state").is_some(),
        said.conf("serverId").is_some(),
        said.server_id().is_some(),
        said.stuck_change().is_some(),
        said.diagnosis().is_some(),
        !said.states().is_empty(),
        !said.conditions().is_empty(),
        !said.digests().is_empty(),
    ]
    .contains(&true)
}
