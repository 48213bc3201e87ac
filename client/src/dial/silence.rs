//! Decides when to probe the servers, and when to leave a silent one. No clock, no I/O.
//!
//! `sdk/README.md` states the rule, which the libraries for other languages follow too. A heartbeat is sent a sixth of the
//! timeout after the last confirmation, and work is stopped at two thirds. Waiting a quarter leaves another for the move.

use std::time::Duration;

use tokio::time::Instant;

/// The patience doubles at most this often.
const DOUBLINGS_MAX: u32 = 4;

/// The state of the connection since the previous observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    /// Something has arrived, or nothing depends on a response.
    Active,
    /// A handshake has no response. Abandoning it fails no request.
    Handshake,
    /// A heartbeat has no response.
    Silent,
}

/// What the latest round of probes has found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Answers<T> {
    #[default]
    None,
    /// The current server responds, whether or not another one does.
    Current,
    /// Only another server is serving.
    Other(T),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision<T> {
    Wait,
    /// Replace the latest round of probes with a new one.
    Probe,
    Move(T),
}

#[derive(Debug, Default)]
pub(super) struct Silence {
    /// Moves since the last confirmation.
    moves: u32,
    since: Option<Instant>,
    observed_at: Option<Instant>,
    probed_at: Option<Instant>,
    /// When another server's answer was first observed.
    other_at: Option<Instant>,
}

impl Silence {
    /// Ends the back-off.
    pub(super) fn on_confirmed(&mut self) {
        self.moves = 0;
    }

    pub(super) fn has_odd_moves(&self) -> bool {
        self.moves % 2 == 1
    }

    pub(super) fn observe<T>(
        &mut self,
        at: Instant,
        timeout: Duration,
        link: Link,
        answers: Answers<T>,
    ) -> Decision<T> {
        if self
            .observed_at
            .replace(at)
            .is_some_and(|last| at - last > timeout / 16)
        {
            // This process was paused, so the current server's response may be unread.
            self.other_at = None;
        }
        if link == Link::Active {
            (self.since, self.probed_at) = (None, None);
        }
        let silent_for = at - *self.since.get_or_insert(at);
        let first = timeout / if link == Link::Handshake { 16 } else { 4 };
        let patience = first * (1 << (self.moves / 2).min(DOUBLINGS_MAX));
        if silent_for < patience / 2 {
            return Decision::Wait;
        }
        let (Some(_), Answers::Other(other)) = (self.probed_at, answers) else {
            self.other_at = None;
            if self.probed_at.is_some_and(|last| at - last < timeout / 8) {
                return Decision::Wait;
            }
            self.probed_at = Some(at);
            return Decision::Probe;
        };
        // Servers that were paused together do not resume at the same instant.
        let lead = at - *self.other_at.get_or_insert(at);
        if silent_for < patience || lead < patience / 4 {
            return Decision::Wait;
        }
        self.moves = self.moves.saturating_add(1);
        (self.since, self.probed_at) = (Some(at), None);
        Decision::Move(other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vectors::{list, load, millis};

    #[test]
    fn probes_and_moves_match_the_shared_vectors() {
        let start = Instant::now();
        for trace in load("silence") {
            let (mut silence, timeout) = (Silence::default(), millis(&trace["timeout"]));
            let (mut probes, mut moves) = (Vec::new(), Vec::new());
            for span in list(&trace["spans"]) {
                if span["confirmed"] == true {
                    silence.on_confirmed();
                }
                let link = match span["link"].as_str() {
                    Some("active") => Link::Active,
                    Some("handshake") => Link::Handshake,
                    _ => Link::Silent,
                };
                let answers = match span["answers"].as_str() {
                    Some("current") => Answers::Current,
                    Some("other") => Answers::Other(()),
                    _ => Answers::None,
                };
                let [from, until] = ["from", "until"].map(|key| span[key].as_u64().unwrap());
                for ms in (from..until).step_by(100) {
                    match silence.observe(start + Duration::from_millis(ms), timeout, link, answers)
                    {
                        Decision::Wait => {}
                        Decision::Probe => probes.push(ms),
                        Decision::Move(()) => moves.push(ms),
                    }
                }
            }
            assert_eq!(
                trace["probes"],
                serde_json::json!(probes),
                "{}",
                trace["name"]
            );
            assert_eq!(
                trace["moves"],
                serde_json::json!(moves),
                "{}",
                trace["name"]
            );
        }
    }
}
