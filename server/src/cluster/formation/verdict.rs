//! Decides how a server without data starts, from the answers of the others.
//!
//! Nothing here waits or asks: the same answers give the same verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::missed::Missed;
use super::standalone::StandaloneServers;
use super::{Answers, NewServer, TWO_ENSEMBLES, describe_server};
use crate::cluster::rules::voting::{self, Entry};
use crate::cluster::server_lines::ServerLines;
use crate::consensus::timings::{MISSING_PATIENCE, PROPOSAL_PATIENCE};
use crate::peers::wire::{Founding, ServerStatus, Standing};

/// The next step, as it follows from the answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Propose an ensemble, as nobody else has.
    Propose,
    /// Show this proposal to the others from now on.
    Support(Founding),
    /// Found this ensemble, which a majority supports.
    Found(Founding),
    /// Go on from what ZooKeeper has left here. No server has followed a leader of a later epoch.
    TakeOver { epoch: i64 },
    /// Join an ensemble that does not know this server, or knows it with these data.
    Join { cluster: u64 },
    /// Ask an ensemble that knows this server with other data to take it in again.
    Known { cluster: u64, incarnation: u64 },
    /// Another process runs with this server's id, at its address.
    SameId,
    /// Wait, for this reason.
    Wait(String),
}

/// What was learnt in earlier rounds.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// Since when a majority has been without data.
    majority_since: Option<Instant>,
    pub(super) standalone: StandaloneServers,
    missed: Missed,
}

impl Progress {
    /// The next step after a round of answers.
    pub(super) fn next(
        &mut self,
        new_server: &NewServer<'_>,
        answers: &Answers,
        now: Instant,
    ) -> Verdict {
        self.missed.update(new_server, answers);
        self.majority_since = new_server
            .is_majority_new(answers)
            .then(|| self.majority_since.unwrap_or(now));
        let waited = self.majority_since.map_or(Duration::ZERO, |at| now - at);
        let supported = new_server.peer_admission.founding();
        let verdict = new_server.judge(answers, supported.as_ref(), waited);
        let is_due = match verdict {
            Verdict::Propose
            | Verdict::Support(_)
            | Verdict::Found(_)
            | Verdict::TakeOver { .. } => true,
            // Where ZooKeeper runs there is nothing else to wait for yet.
            Verdict::Wait(_) => self.standalone.includes_zookeeper(),
            Verdict::Join { .. } | Verdict::Known { .. } | Verdict::SameId => false,
        };
        let reason = self.standalone.reason().or_else(|| self.missed.reason());
        let reason = reason.or_else(|| new_server.founds_nothing.clone());
        match reason.filter(|_| is_due) {
            Some(reason) => Verdict::Wait(reason),
            None => verdict,
        }
    }
}

impl NewServer<'_> {
    /// Servers that answer at their own address.
    pub(super) fn answering<'a>(
        &self,
        answers: &'a Answers,
    ) -> impl Iterator<Item = &'a ServerStatus> {
        let own = self.server;
        answers
            .iter()
            .filter(move |(server, _)| **server != own)
            .filter_map(|(server, answer)| Some((server, answer.as_ref().ok()?)))
            .filter(|(server, status)| status.server == **server)
            .map(|(_, status)| status)
    }

    /// Servers without data and with the same lines.
    pub(super) fn new_ones<'a>(
        &self,
        answers: &'a Answers,
    ) -> impl Iterator<Item = &'a ServerStatus> {
        self.answering(answers)
            .filter(|status| matches!(status.standing, Standing::New | Standing::Founding))
            .filter(|status| self.has_our_lines(status))
    }

    fn has_our_lines(&self, status: &ServerStatus) -> bool {
        let lines = status.lines.as_deref().and_then(ServerLines::parse);
        lines.is_some_and(|lines| lines.is_equivalent_to(self.lines))
    }

    /// Whether a server has data that count, but no majority of its ensemble.
    fn has_data(&self, status: &ServerStatus) -> bool {
        status.standing == Standing::Unsettled && !self.is_outdated_by_zookeeper(status)
    }

    /// Whether enough servers could found an ensemble, this one included. Not if one of them has
    /// data: it may restart at any moment, and is waited for from then on.
    pub(super) fn is_majority_new(&self, answers: &Answers) -> bool {
        if self.answering(answers).any(|it| self.has_data(it)) {
            return false;
        }
        let voters = self.lines.voters();
        let new = self.new_ones(answers);
        let new = new.filter(|status| voters.contains(&status.server)).count();
        voters.contains(&self.server) && new + 1 > voters.len() / 2
    }

    /// Judges the answers. One server with data outweighs any number without. `supported` is the
    /// proposal that this server shows the others, and `waited` is how long there has been a
    /// majority without data.
    pub(super) fn judge(
        &self,
        answers: &Answers,
        supported: Option<&Founding>,
        waited: Duration,
    ) -> Verdict {
        // Without an answer there is no conflict: a server may be unable to reach itself by the
        // others' address.
        if let Some(Ok(status)) = answers.get(&self.server)
            && status.server == self.server
            && status.run != self.run
        {
            return Verdict::SameId;
        }
        if let Some(verdict) = self.judge_settled(answers) {
            return verdict;
        }
        let mut reasons = self.reasons_to_wait(answers);
        if self.answering(answers).any(|it| self.has_data(it)) {
            return Verdict::Wait(reasons.join("; "));
        }
        let voters = self.lines.voters();
        if !voters.contains(&self.server) {
            reasons.push("an observer cannot bootstrap an ensemble".to_owned());
            return Verdict::Wait(reasons.join("; "));
        }
        if let Some(verdict) = self.judge_zookeeper(answers, waited) {
            return verdict;
        }
        if let Some(verdict) = self.judge_foundings(answers, supported) {
            return verdict;
        }
        if !self.is_majority_new(answers) {
            return Verdict::Wait(reasons.join("; "));
        }
        let new: BTreeSet<u64> = self.new_ones(answers).map(|status| status.server).collect();
        let missing = |server: &&u64| **server != self.server && !new.contains(server);
        if voters.iter().any(|server| missing(&server)) && waited < MISSING_PATIENCE {
            reasons.push(
                "the missing servers may have data, so bootstrap is delayed by a few seconds"
                    .to_owned(),
            );
            return Verdict::Wait(reasons.join("; "));
        }
        let before = new
            .iter()
            .filter(|server| voters.contains(server) && **server < self.server)
            .count();
        let patience = PROPOSAL_PATIENCE * u32::try_from(before).unwrap_or(u32::MAX);
        // The lower ids have the same time whether or not a server was missing.
        let since = match voters.iter().any(|server| missing(&server)) {
            true => waited.saturating_sub(MISSING_PATIENCE),
            false => waited,
        };
        match since >= patience {
            true => Verdict::Propose,
            false => Verdict::Wait(
                "a server with a lower id is expected to bootstrap the ensemble".into(),
            ),
        }
    }

    /// Judges servers that are up to date with their ensemble, if there are any.
    fn judge_settled(&self, answers: &Answers) -> Option<Verdict> {
        let settled = || {
            let answering = self.answering(answers);
            answering.filter(|status| status.standing == Standing::Settled)
        };
        let counts_on_us = |status: &ServerStatus| status.member || status.known.is_some();
        // An ensemble that counts on this server outweighs one that does not know it.
        let is_counted_on = settled().any(counts_on_us);
        let relevant = || settled().filter(|status| !is_counted_on || counts_on_us(status));
        let status = relevant().max_by_key(|status| status.known)?;
        if relevant().any(|other| other.cluster != status.cluster) {
            let whose = relevant()
                .map(describe_server)
                .collect::<Vec<_>>()
                .join("; ");
            return Some(Verdict::Wait(format!(
                "peers have data of several ensembles, and this server can join only one: {whose}; \
                 {TWO_ENSEMBLES}"
            )));
        }
        if let Some(reason) = self.is_foreign_to_zookeeper(status) {
            return Some(Verdict::Wait(reason));
        }
        let cluster = status.cluster;
        let own = self.identity.filter(|own| own.cluster == cluster);
        let (is_voter, own) = (
            status.voters.contains(&self.server),
            own.map(|own| own.incarnation),
        );
        Some(match voting::entry(status.known, is_voter, own) {
            Entry::Join => Verdict::Join { cluster },
            Entry::Replace(incarnation) => Verdict::Known {
                cluster,
                incarnation,
            },
        })
    }

    /// Judges the proposals. The lowest id wins, so that all servers choose the same one.
    fn judge_foundings(&self, answers: &Answers, supported: Option<&Founding>) -> Option<Verdict> {
        let shown = || {
            let new = self.new_ones(answers);
            new.filter_map(|status| Some((status, status.founding.as_ref()?)))
        };
        let ours = |founding: &&Founding| {
            let lines = ServerLines::parse(&founding.lines);
            lines.is_some_and(|lines| lines.is_equivalent_to(self.lines))
        };
        let proposals = shown().map(|(_, founding)| founding).chain(supported);
        let best = proposals
            .filter(ours)
            .min_by_key(|founding| (founding.by, founding.cluster))?;
        if supported != Some(best) {
            return Some(Verdict::Support(best.clone()));
        }
        let voters = self.lines.voters();
        let supporters = shown()
            .filter(|(status, founding)| {
                founding.cluster == best.cluster && voters.contains(&status.server)
            })
            .count();
        Some(match supporters + 1 > voters.len() / 2 {
            true => Verdict::Found(best.clone()),
            false => Verdict::Wait("a quorum has not agreed on the new ensemble yet; with db.autocreate=false, each server needs \
                 `quorate bootstrap`".to_owned()),
        })
    }

    /// Why each of the other servers does not help yet.
    pub(super) fn reasons_to_wait(&self, answers: &Answers) -> Vec<String> {
        let others = answers.iter().filter(|(server, _)| **server != self.server);
        others
            .filter_map(|(server, answer)| {
                let status = match answer {
                    Ok(status) => status,
                    Err(error) => return Some(error.to_string()),
                };
                if status.server != *server {
                    return Some(format!(
                        "server {} responded at the address of server {server}: check the addresses",
                        status.server
                    ));
                }
                match status.standing {
                    Standing::Unsettled => Some(format!(
                        "{}, and has not yet reached a quorum of its ensemble",
                        describe_server(status)
                    )),
                    Standing::New | Standing::Founding if status.lines.is_none() => Some(format!(
                        "server {server} runs an older release, which cannot bootstrap an ensemble \
                         with this server: upgrade it"
                    )),
                    Standing::New | Standing::Founding if !self.has_our_lines(status) => {
                        Some(format!(
                            "server {server} has different server.N lines from this server: make \
                             them identical"
                        ))
                    }
                    _ => None,
                }
            })
            .collect()
    }

    /// This server's proposal, with each member's most common name.
    pub(super) fn propose(&self, answers: &Answers) -> Founding {
        let (cluster, first_zxid) = self.proposal;
        let files: BTreeMap<u64, ServerLines> = self
            .new_ones(answers)
            .filter_map(|status| Some((status.server, ServerLines::parse(status.lines.as_ref()?)?)))
            .collect();
        Founding {
            by: self.server,
            cluster,
            first_zxid,
            lines: self.lines.with_common_names(&files).to_texts(),
        }
    }
}

/// Whether a server has no data yet.
pub(super) fn is_new(status: &ServerStatus) -> bool {
    matches!(status.standing, Standing::New | Standing::Founding)
}
