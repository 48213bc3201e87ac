//! Servers that had data when last reached, and cannot be reached now.
//!
//! New servers may be a majority without them. But they must not found an ensemble while another
//! one's data still exist, only because its server is restarting or cut off for a while.

use std::collections::BTreeMap;

use super::verdict::is_new;
use super::{Answers, NewServer, describe_server};

/// Servers that had data, and their descriptions. Kept only in memory: new servers forget it when
/// they are restarted.
#[derive(Debug, Default)]
pub(super) struct Missed {
    had_data: BTreeMap<u64, String>,
    gone: Vec<u64>,
}

impl Missed {
    /// Notes who has data, who has none any more, and who does not answer.
    pub(super) fn update(&mut self, new_server: &NewServer<'_>, answers: &Answers) {
        let founding = new_server.peer_admission.founding();
        for status in new_server.answering(answers) {
            // A server that has founded the ensemble that this one supports is not missed.
            let is_ours = founding.as_ref().map(|it| it.cluster) == Some(status.cluster);
            match is_new(status) || is_ours || new_server.is_outdated_by_zookeeper(status) {
                true => self.had_data.remove(&status.server),
                false => self.had_data.insert(status.server, describe_server(status)),
            };
        }
        let answers = |server: &u64| new_server.answering(answers).any(|it| it.server == *server);
        let gone = self.had_data.keys().copied();
        self.gone = gone.filter(|server| !answers(server)).collect();
    }

    /// Why no ensemble may be founded now, if so.
    pub(super) fn reason(&self) -> Option<String> {
        let first = self.gone.first()?;
        Some(format!(
            "server {first} is no longer reachable, and last reported: {}; if its data is \
             permanently lost, restart the new servers",
            self.had_data[first]
        ))
    }
}
