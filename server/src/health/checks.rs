//! The liveness and readiness checks behind the probes.
//!
//! A server that is not alive is restarted, so liveness fails only for what a restart can cure: not for quorum loss, a full
//! disk or load. A server that is not ready gets no new clients, and a rolling restart waits for it.

use std::time::Duration;

/// A write that has not completed after this time is assumed to be lost by the kernel or the storage.
const DISK_LOST: Duration = Duration::from_secs(60);
/// A write that takes this long delays all clients.
const DISK_SLOW: Duration = Duration::from_secs(5);
/// The Raft library does a step in microseconds. After this time without one, it is assumed to hang.
const LIBRARY_LOST: Duration = Duration::from_secs(30);
/// The reason that a server with a full log disk reports.
pub(crate) const FULL: &str = "the log disk is full";

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    /// Whether to let it run.
    Alive,
    /// Whether to send clients to it.
    Ready,
    /// The same, and whether to go on with the next server, for whoever restarts one after the other.
    Voting,
    /// Whether to go on with the next server, for whoever gives one after the other new `server.N` lines. That has to
    /// wait until this one votes, but not for one that only waits for the others to be told of it.
    RolledOut,
}

/// One thing that has to be so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    pub name: &'static str,
    /// Why it is not so.
    pub problem: Option<String>,
}

/// The answer, with reasons.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report(pub Vec<Check>);

/// What is known of a server at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    /// How long the disk has been busy with one write.
    pub writing_for: Option<Duration>,
    /// How long the Raft library has not answered.
    pub library_silent_for: Option<Duration>,
    /// Whether the log has room.
    pub has_space: bool,
    /// Whether all that was committed before the start is applied.
    pub is_settled: bool,
    /// Whether a leader that has a majority was heard a moment ago.
    pub has_leader: bool,
    /// Why clients are not served, as administrators are told.
    pub not_serving: Option<String>,
    pub is_draining: bool,
    /// Whether it is new, and no member's lines have it.
    pub awaits_listing: bool,
    /// Whether it is to vote, and does not yet.
    pub awaits_vote: bool,
}

impl Report {
    /// Of a server that has none of the parts yet, or no longer.
    pub(crate) fn without_services(question: Question, why: &str) -> Self {
        let problem = match question {
            Question::Alive => None,
            Question::Ready | Question::Voting | Question::RolledOut => Some(why.to_owned()),
        };
        Self(vec![Check {
            name: "serving",
            problem,
        }])
    }

    pub(crate) fn is_good(&self) -> bool {
        self.0.iter().all(|check| check.problem.is_none())
    }
}

impl Facts {
    /// The answer to `question`.
    pub(crate) fn judge(&self, question: Question) -> Report {
        let (disk_limit, library_limit) = match question {
            Question::Alive => (DISK_LOST, LIBRARY_LOST),
            Question::Ready | Question::Voting | Question::RolledOut => (DISK_SLOW, Duration::ZERO),
        };
        let longer_than = |time: Option<Duration>, limit| time.filter(|time| *time >= limit);
        let disk = longer_than(self.writing_for, disk_limit);
        let library = longer_than(self.library_silent_for, library_limit);
        let mut checks = vec![
            check("disk", disk.is_some(), || {
                format!(
                    "a log write has been stalled for {:.0?}",
                    disk.unwrap_or_default()
                )
            }),
            check("engine", library.is_some(), || {
                format!(
                    "the Raft engine has not responded for {:.1?}",
                    library.unwrap_or_default()
                )
            }),
        ];
        let is_rollout = question == Question::RolledOut;
        if !is_rollout && question != Question::Alive || is_rollout && !self.awaits_listing {
            checks.extend([
                check("space", !self.has_space, || {
                    format!("{FULL}: free some space; the server resumes automatically")
                }),
                check("data", !self.is_settled, || {
                    "the server has not caught up with the writes committed before it started"
                        .to_owned()
                }),
                check("leader", !self.has_leader, || {
                    "no contact with a leader that has a quorum".to_owned()
                }),
                Check {
                    name: "serving",
                    problem: self.not_serving.clone(),
                },
                check("drain", self.is_draining, || {
                    "the server is draining: its clients are moving to other servers".to_owned()
                }),
            ]);
        }
        if is_rollout || question == Question::Voting {
            checks.push(check("vote", self.awaits_vote, || {
                "the server is not a voter yet: it is catching up with its peers".to_owned()
            }));
        }
        Report(checks)
    }
}

fn check(name: &'static str, is_bad: bool, problem: impl FnOnce() -> String) -> Check {
    Check {
        name,
        problem: is_bad.then(problem),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn well() -> Facts {
        Facts {
            has_space: true,
            is_settled: true,
            has_leader: true,
            ..Facts::default()
        }
    }

    fn problems(facts: &Facts, question: Question) -> Vec<&'static str> {
        let report = facts.judge(question);
        let bad: Vec<&str> = report
            .0
            .iter()
            .filter(|check| check.problem.is_some())
            .map(|check| check.name)
            .collect();
        assert_eq!(report.is_good(), bad.is_empty());
        bad
    }

    #[test]
    fn only_what_a_restart_can_cure_makes_a_server_dead() {
        let seconds = |seconds| Some(Duration::from_secs(seconds));
        type Case = (Facts, &'static [&'static str], &'static [&'static str]);
        let cases: [Case; 11] = [
            (well(), &[], &[]),
            (
                Facts {
                    has_leader: false,
                    ..well()
                },
                &[],
                &["leader"],
            ),
            (
                Facts {
                    has_space: false,
                    ..well()
                },
                &[],
                &["space"],
            ),
            (
                Facts {
                    is_settled: false,
                    ..well()
                },
                &[],
                &["data"],
            ),
            (
                Facts {
                    is_draining: true,
                    ..well()
                },
                &[],
                &["drain"],
            ),
            (
                Facts {
                    not_serving: Some("removed".to_owned()),
                    ..well()
                },
                &[],
                &["serving"],
            ),
            (
                Facts {
                    writing_for: seconds(4),
                    ..well()
                },
                &[],
                &[],
            ),
            (
                Facts {
                    writing_for: seconds(5),
                    ..well()
                },
                &[],
                &["disk"],
            ),
            (
                Facts {
                    writing_for: seconds(60),
                    ..well()
                },
                &["disk"],
                &["disk"],
            ),
            (
                Facts {
                    library_silent_for: seconds(1),
                    ..well()
                },
                &[],
                &["engine"],
            ),
            (
                Facts {
                    library_silent_for: seconds(30),
                    ..well()
                },
                &["engine"],
                &["engine"],
            ),
        ];
        for (facts, dead, not_ready) in cases {
            assert_eq!(problems(&facts, Question::Alive), dead, "{facts:?}");
            assert_eq!(problems(&facts, Question::Ready), not_ready, "{facts:?}");
        }
    }

    #[test]
    fn a_rollout_waits_for_votes_but_not_for_what_it_has_to_do_itself() {
        let new = Facts {
            awaits_listing: true,
            has_space: true,
            ..Facts::default()
        };
        assert!(!problems(&new, Question::Ready).is_empty());
        assert!(problems(&new, Question::RolledOut).is_empty());
        let emptied = Facts {
            awaits_vote: true,
            ..well()
        };
        assert!(problems(&emptied, Question::Ready).is_empty());
        for question in [Question::RolledOut, Question::Voting] {
            assert_eq!(problems(&emptied, question), ["vote"]);
        }
        // Whoever sends clients there as well needs one that serves.
        assert_eq!(
            problems(&new, Question::Voting),
            problems(&new, Question::Ready)
        );
        let alone = Facts {
            has_leader: false,
            ..well()
        };
        assert_eq!(problems(&alone, Question::RolledOut), ["leader"]);
    }

    #[test]
    fn a_server_that_starts_or_stops_is_alive_and_not_ready() {
        assert!(Report::without_services(Question::Alive, "starting").is_good());
        let report = Report::without_services(Question::Ready, "starting");
        assert_eq!(report.0[0].problem.as_deref(), Some("starting"));
    }
}
