//! Checks that all replicas have the same state.
//!
//! Every server records the digest of its state at the same zxids ([`Checkpoints`]). The leader
//! collects and compares the digests at every checkpoint, and after a period without writes. A
//! server whose digest differs from that of a majority of the voters stops serving, even if it is
//! the leader. It keeps its files, writes no more snapshots, does not stand for election, and logs
//! the reason. If voters differ and no digest has a majority, the faulty server cannot be
//! identified, so all of them stop serving. Each resumes once a majority confirms its digest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::join_all;
use quorate_protocol::Zxid;

use super::Health;
use crate::peers::{PeerRequest, PeerResponse};
use crate::raft::candidacy::Abstention;
use crate::raft::timings::{ANSWER_PATIENCE, DIGEST_INTERVAL};
use crate::replica::checkpoints::{Checkpoints, Digests};
use crate::replica::outbox::OutOfService;
use crate::system::log_limit::log_retry;
use crate::system::ticks::tick;

/// The number of checks without a write after which the latest states are compared.
const IDLE_CHECKS: u32 = 2;

/// The result of a comparison.
#[derive(Debug, Default, PartialEq, Eq)]
struct Verdict {
    /// Servers that differ from a majority: the first zxid, and the majority's digest there.
    wrong: BTreeMap<u64, (Zxid, u64)>,
    /// A zxid at which no digest has a majority.
    open: Option<Zxid>,
    /// The last zxid at which each server agreed with the majority.
    right: BTreeMap<u64, Zxid>,
}

/// Compares digests at common zxids.
fn compare(voters: &BTreeSet<u64>, servers: &BTreeMap<u64, Digests>) -> Verdict {
    let mut verdict = Verdict::default();
    // An empty state and one with only the log's first entry both have zxid 0 and different
    // digests. The first server to apply that entry would be outvoted by those that have not.
    let zxids: BTreeSet<Zxid> = servers
        .values()
        .flat_map(BTreeMap::keys)
        .copied()
        .filter(|zxid| *zxid != Zxid::ZERO)
        .collect();
    for zxid in zxids {
        let found: BTreeMap<u64, u64> = servers
            .iter()
            .filter_map(|(server, digests)| Some((*server, *digests.get(&zxid)?)))
            .collect();
        let mut votes: BTreeMap<u64, usize> = BTreeMap::new();
        for (server, digest) in &found {
            *votes.entry(*digest).or_default() += usize::from(voters.contains(server));
        }
        let majority = votes
            .iter()
            .find(|(_, votes)| **votes > voters.len() / 2)
            .map(|(digest, _)| *digest);
        let Some(majority) = majority else {
            if votes.len() > 1 {
                verdict.open = Some(zxid);
            }
            continue;
        };
        for (server, digest) in found {
            if digest == majority {
                verdict.right.insert(server, zxid);
            } else {
                // Keep the first zxid that differs, which an investigation needs.
                verdict.wrong.entry(server).or_insert((zxid, majority));
            }
        }
    }
    verdict
}

/// The servers that have to stop because no digest has a majority, each with a digest that contradicts its own. Decided at
/// the last zxid that all `witnesses`, the voters in contact, have a digest for.
fn disputed(
    voters: &BTreeSet<u64>,
    witnesses: &BTreeSet<u64>,
    servers: &BTreeMap<u64, Digests>,
) -> BTreeMap<u64, (Zxid, u64)> {
    let digest = |id: &u64, zxid: &Zxid| servers.get(id)?.get(zxid).copied();
    let is_common = |zxid: &&Zxid| {
        **zxid != Zxid::ZERO && witnesses.iter().all(|id| digest(id, zxid).is_some())
    };
    let Some(zxid) = servers
        .values()
        .flat_map(BTreeMap::keys)
        .filter(is_common)
        .max()
    else {
        return BTreeMap::new();
    };
    let found: Vec<u64> = witnesses.iter().filter_map(|id| digest(id, zxid)).collect();
    let holders = |one: &u64| found.iter().filter(|other| *other == one).count();
    if found
        .iter()
        .any(|one| holders(one) == found.len() || holders(one) > voters.len() / 2)
    {
        return BTreeMap::new();
    }
    let contradict = |id: &u64| {
        let own = digest(id, zxid)?;
        Some((*id, (*zxid, *found.iter().find(|other| **other != own)?)))
    };
    servers.keys().filter_map(contradict).collect()
}

/// Why this server's state is in doubt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dissent {
    /// Another voter has a different digest at this zxid.
    Disputed(Zxid),
    /// A majority has a different digest. This is final until the next startup.
    Outvoted,
}

/// The leader's findings so far.
#[derive(Default)]
struct Findings {
    last: Zxid,
    looks: u32,
    /// The last zxid at which each server agreed.
    right: BTreeMap<u64, Zxid>,
    /// The last logged zxid at which no digest had a majority.
    open: Option<Zxid>,
    wrong: BTreeMap<u64, (Zxid, u64)>,
    /// Servers that a majority has contradicted: they cast no doubt on others.
    outvoted: BTreeSet<u64>,
}

/// Periodically compares the servers' digests while this server leads, and tries to settle any
/// dispute about its own state.
pub(crate) async fn run(health: Arc<Health>) {
    let mut found = Findings::default();
    loop {
        tick(DIGEST_INTERVAL).await;
        check_digests(&health, &mut found).await;
        settle_dispute(&health).await;
    }
}

/// Handles a report that another server has `digest` at `zxid`. This server stops serving if its
/// own digest there differs.
pub(crate) fn on_contradiction(health: &Health, zxid: Zxid, digest: u64) {
    let own = health.replica.digests().get(&zxid).copied();
    let Some(own) = own.filter(|own| *own != digest) else {
        return;
    };
    let mut dissent = health.dissent.lock();
    if dissent.is_none() {
        *dissent = Some(Dissent::Disputed(zxid));
        health
            .readiness
            .service
            .send_replace(Some(OutOfService::Differs));
        health.metrics.digest_mismatches.fetch_add(1, Relaxed);
        tracing::error!(
            %zxid,
            own = %format_args!("{own:#018x}"),
            other = %format_args!("{digest:#018x}"),
            "no majority has this server's state: it stops serving; start any voters that are down, so that a \
             majority can decide which state is right"
        );
        health.candidacy.abstain(Abstention::Differs, true);
    }
}

pub(crate) fn is_outvoted(health: &Health) -> bool {
    *health.dissent.lock() == Some(Dissent::Outvoted)
}

/// Rechecks a disputed state. The affected server queries its peers itself, so that no leader has
/// to remember the dispute.
async fn settle_dispute(health: &Health) {
    let Some(Dissent::Disputed(since)) = *health.dissent.lock() else {
        return;
    };
    let now = health.raft.view();
    let mut servers = ask_for_digests(health, &now.others()).await;
    servers.insert(health.server, health.replica.digests());
    let verdict = compare(&now.voters(), &servers);
    if let Some((zxid, _)) = verdict.wrong.get(&health.server) {
        *health.dissent.lock() = Some(Dissent::Outvoted);
        tracing::error!(
            %zxid,
            "this server's state differs from that of the majority: stop it, move its data aside with \
             `quorate set-aside`, and start it again"
        );
    } else if verdict.right.get(&health.server) >= Some(&since) {
        let mut dissent = health.dissent.lock();
        *dissent = None;
        health.readiness.service.send_replace(None);
        health.candidacy.abstain(Abstention::Differs, false);
        tracing::info!("a majority has confirmed this server's state: it serves again");
    }
}

async fn check_digests(health: &Health, found: &mut Findings) {
    if !health.raft.leads() {
        *found = Findings::default();
        return;
    }
    let own = health.replica.digests();
    let Some((&last, _)) = own.last_key_value() else {
        return;
    };
    found.looks = if found.last == last {
        found.looks + 1
    } else {
        0
    };
    found.last = last;
    let is_quiet = found.looks >= IDLE_CHECKS;
    let now = health.raft.view();
    let mut heard = now.others();
    heard.retain(|server| health.readiness.hears(*server, &now));
    // A server that was out of contact may return with different data.
    found.right.retain(|server, _| heard.contains(server));
    let newest = if is_quiet {
        Some(last)
    } else {
        own.keys()
            .rev()
            .find(|zxid| Checkpoints::is_one(**zxid))
            .copied()
    };
    let is_compared = |server: &u64| found.right.get(server).copied() >= newest;
    if newest.is_none() || heard.iter().all(is_compared) {
        return;
    }
    // Query all servers in contact: a single response that differs from the leader's digest would
    // leave no majority.
    let mut servers = ask_for_digests(health, &heard).await;
    servers.insert(health.server, own);
    let mut verdict = compare(&now.voters(), &servers);
    found
        .outvoted
        .retain(|server| !verdict.right.contains_key(server));
    found.outvoted.extend(verdict.wrong.keys());
    let mut witnesses = now.voters();
    witnesses
        .retain(|server| health.readiness.hears(*server, &now) && !found.outvoted.contains(server));
    for (server, contradiction) in disputed(&now.voters(), &witnesses, &servers) {
        verdict.wrong.entry(server).or_insert(contradiction);
    }
    tell_of_digests(health, &verdict, found).await;
    found.right.extend(verdict.right);
}

async fn ask_for_digests(health: &Health, asked: &BTreeSet<u64>) -> BTreeMap<u64, Digests> {
    let answers = asked.iter().map(|server| async {
        let asked = health
            .peers
            .ask(*server, PeerRequest::Digests, ANSWER_PATIENCE);
        match asked.await {
            Ok(PeerResponse::Digests { at }) => {
                let digests = at.into_iter().map(|(zxid, digest)| (Zxid(zxid), digest));
                Some((*server, digests.collect()))
            }
            _ => None,
        }
    });
    join_all(answers).await.into_iter().flatten().collect()
}

async fn tell_of_digests(health: &Health, verdict: &Verdict, found: &mut Findings) {
    if verdict.open.is_some() && verdict.open != found.open {
        tracing::error!(
            zxid = %verdict.open.unwrap_or_default(),
            "the servers' states differ, and there is no majority for any of them"
        );
    }
    found.open = verdict.open;
    for (&server, &(zxid, digest)) in &verdict.wrong {
        if found.wrong.insert(server, (zxid, digest)) != Some((zxid, digest)) {
            tracing::error!(server, %zxid, "no majority has this server's state");
        }
        if server == health.server {
            on_contradiction(health, zxid, digest);
        } else {
            let request = PeerRequest::MajorityDigest {
                zxid: zxid.0,
                digest,
            };
            if let Err(error) = health.peers.ask(server, request, ANSWER_PATIENCE).await {
                log_retry!(warn, server, %error, "cannot notify the server that its state differs; will retry");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use quorate_protocol::Zxid;

    use super::{Digests, Verdict, compare, disputed};

    fn servers(servers: &[(u64, &[(i64, u64)])]) -> BTreeMap<u64, Digests> {
        servers
            .iter()
            .map(|(server, at)| {
                let digests = at.iter().map(|(zxid, digest)| (Zxid(*zxid), *digest));
                (*server, digests.collect())
            })
            .collect()
    }

    fn of_three(found: &[(u64, &[(i64, u64)])]) -> Verdict {
        compare(&BTreeSet::from([1, 2, 3]), &servers(found))
    }

    #[test]
    fn agreeing_servers_are_confirmed_up_to_their_last_common_zxid() {
        let verdict = of_three(&[
            (1, &[(10, 7), (20, 8)]),
            (2, &[(10, 7), (20, 8)]),
            (3, &[(10, 7)]),
            (9, &[(20, 8)]),
        ]);
        assert!(verdict.wrong.is_empty());
        assert_eq!(verdict.open, None);
        let right = [(1, 20), (2, 20), (3, 10), (9, 20)];
        assert_eq!(verdict.right, right.map(|(s, z)| (s, Zxid(z))).into());
    }

    #[test]
    fn outvoted_server_is_reported_at_its_first_differing_zxid() {
        let verdict = of_three(&[
            (1, &[(10, 7), (20, 8), (30, 9)]),
            (2, &[(10, 7), (20, 0), (30, 0)]),
            (3, &[(10, 7), (20, 8), (30, 9)]),
        ]);
        assert_eq!(verdict.wrong, BTreeMap::from([(2, (Zxid(20), 8))]));
        assert_eq!(verdict.right[&2], Zxid(10));
    }

    #[test]
    fn observer_can_be_outvoted_but_does_not_count_towards_a_majority() {
        let verdict = of_three(&[(1, &[(10, 7)]), (2, &[(10, 7)]), (9, &[(10, 6)])]);
        assert_eq!(verdict.wrong, BTreeMap::from([(9, (Zxid(10), 7))]));
        let verdict = of_three(&[(1, &[(10, 7)]), (8, &[(10, 6)]), (9, &[(10, 6)])]);
        assert_eq!(verdict.wrong, BTreeMap::new());
        assert_eq!(verdict.open, Some(Zxid(10)));
    }

    #[test]
    fn one_against_one_of_three_voters_is_undecided() {
        let verdict = of_three(&[(1, &[(10, 7)]), (2, &[(10, 6)])]);
        assert_eq!(verdict.wrong, BTreeMap::new());
        assert_eq!(verdict.open, Some(Zxid(10)));
        assert!(verdict.right.is_empty(), "nobody is right yet");
    }

    #[test]
    fn voters_without_a_majority_all_stop_unless_one_in_contact_may_still_decide() {
        let stopped = |witnesses: &[u64], third: &[(i64, u64)]| {
            let found = servers(&[(1, &[(5, 1), (10, 7)]), (2, &[(5, 1), (10, 6)]), (3, third)]);
            let witnesses = witnesses.iter().copied().collect();
            Vec::from_iter(disputed(&[1, 2, 3].into(), &witnesses, &found))
        };
        assert_eq!(
            stopped(&[1, 2], &[]),
            [(1, (Zxid(10), 6)), (2, (Zxid(10), 7))]
        );
        for third in [&[][..], &[(5, 1)], &[(5, 1), (11, 9)], &[(10, 7)]] {
            assert_eq!(stopped(&[1, 2, 3], third), [], "{third:?}");
        }
        // Server 2 is an observer or outvoted here, and cannot stop a voter.
        assert_eq!(stopped(&[1], &[]), []);
    }

    #[test]
    fn the_first_server_to_apply_the_first_entry_is_not_outvoted_by_empty_ones() {
        let verdict = of_three(&[(1, &[(0, 7)]), (2, &[(0, 7)]), (3, &[(0, 8)])]);
        assert_eq!(verdict, Verdict::default());
    }

    #[test]
    fn digests_at_different_zxids_yield_no_verdict() {
        let verdict = of_three(&[(1, &[(10, 7)]), (2, &[(11, 6)])]);
        assert_eq!(verdict, Verdict::default());
    }
}
