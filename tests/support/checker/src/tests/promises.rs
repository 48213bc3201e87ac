//! For each guarantee, at least one history that violates it, made by corrupting a valid history.
//!
//! [`every_promise_is_here`] ensures that no guarantee is left out.

use quorate_protocol::{AclEntry, Id, Perms};

use crate::history::{
    CreateKind, Data, EventKind, Fault, Grant, GuardedWrite, History, LogCommand, LogEntry, Moment,
    Outcome, PartResult, Reply, Request, SessionRecord, SessionStep, WatchEvent, WatchList,
};
use crate::judge::ROOM_NOTICED_IN;
use crate::oracle::REJECTED_PATH;
use crate::{Promise, check};

use super::world::{STEP, World};
use super::{
    add_watch, assert_broken, assert_clean, create, create_kind, create_with, delete, get, refuse,
    reply_of, set, stat_of, sync, watch, zxid_of,
};

type Spoiler = fn(&mut History);

/// A valid history with a mix of operations. The trailing comments are the operations' indexes.
fn good() -> History {
    let (mut world, one, two) = two_clients();
    world.ask(one, create("/a")); // 0
    world.ask(one, set("/a", "first")); // 1
    world.ask(two, sync()); // 2
    world.ask(two, watch("/a")); // 3
    world.ask(two, add_watch("/a", false)); // 4
    world.ask(one, set("/a", "second")); // 5
    world.ask(two, sync()); // 6
    world.ask(two, get("/a")); // 7
    world.ask(one, create_kind("/a/n-", CreateKind::PersistentSequential)); // 8
    world.ask(one, create_kind("/a/n-", CreateKind::PersistentSequential)); // 9
    world.ask(one, create_kind("/mine", CreateKind::Ephemeral)); // 10
    world.ask(two, sync()); // 11
    world.ask(two, get("/mine")); // 12
    world.ask(one, Request::Multi(vec![set("/a", "third"), create("/b")])); // 13
    world.ask(two, sync()); // 14
    world.ask(two, get("/b")); // 15
    world.ask(two, get("/a")); // 16
    world.ask(one, delete("/b", 7)); // 17: refused
    world.ask(one, Request::Ping); // 18
    world.ask(one, Request::CloseSession); // 19
    world.ask(two, sync()); // 20
    world.ask(two, get("/mine")); // 21: refused
    world.ask(two, Request::Ping); // 22
    world.finish()
}

/// Corruptions of the valid history, each with the guarantee that it violates. The flag is true if
/// the violation must also be detected without the log.
const SPOILERS: &[(Promise, bool, Spoiler)] = &[
    // A write that is missing from the log.
    (Promise::AcknowledgedWritesSurvive, false, |history| {
        let zxid = *zxid_of(history, 5);
        let entries = &mut history.log.as_mut().unwrap().entries;
        entries.retain(|entry| entry.zxid != zxid);
    }),
    // A write that is missing from the final tree.
    (Promise::AcknowledgedWritesSurvive, true, |history| {
        for tree in &mut history.trees {
            tree.znodes.get_mut("/b").unwrap().data = Data::from("old");
        }
    }),
    // Two writes with one entry.
    (Promise::NothingIsDoneTwice, true, |history| {
        *zxid_of(history, 9) = *zxid_of(history, 8);
    }),
    // An entry that no client requested.
    (Promise::NothingIsDoneTwice, false, |history| {
        history.operations[8].outcome = Outcome::NotSent;
        history.operations[8].returned = None;
    }),
    // A znode that should not be there.
    (Promise::NothingIsDoneTwice, false, |history| {
        for tree in &mut history.trees {
            tree.znodes.insert("/ghost".into(), Default::default());
        }
    }),
    (Promise::OneOrder, false, |history| {
        history.log.as_mut().unwrap().entries.swap(3, 4);
    }),
    (Promise::OneOrder, false, |history| {
        history.log.as_mut().unwrap().entries[4].term = 0;
    }),
    // Half of a multi.
    (Promise::MultiIsAtomic, false, |history| {
        let Reply::Results(results) = reply_of(history, 13) else {
            panic!("no multi");
        };
        results[1] = PartResult::Failed(-110);
    }),
    (Promise::MultiIsAtomic, false, |history| {
        *reply_of(history, 16) = reply_of(history, 7).clone();
    }),
    // A write ordered before a response that arrived before the write was sent.
    (Promise::WritesAreLinearizable, true, |history| {
        *zxid_of(history, 7) = *zxid_of(history, 16) + 1;
        history.operations[7].returned = Some(history.operations[7].invoked + 1);
    }),
    // An impossible version, detectable from the responses alone.
    (Promise::WritesAreLinearizable, true, |history| {
        stat_of(history, 5).version = 1;
    }),
    // A stale read after a sync.
    (Promise::SyncIsABarrier, true, |history| {
        *zxid_of(history, 11) -= 1;
    }),
    (Promise::SyncIsABarrier, true, |history| {
        *reply_of(history, 7) = reply_of(history, 3).clone();
    }),
    (Promise::WritesAnswerTruly, false, |history| {
        stat_of(history, 5).num_children += 1;
    }),
    // A rejection with the wrong error, and a rejection of a valid write.
    (Promise::WritesAnswerTruly, false, |history| {
        refuse(history, 17, -101);
    }),
    (Promise::WritesAnswerTruly, false, |history| {
        refuse(history, 5, -103);
    }),
    (Promise::ReadsShowTheirZxid, false, |history| {
        stat_of(history, 7).pzxid.0 += 1;
    }),
    // A version reported with a different zxid than other clients saw.
    (Promise::ReadsShowTheirZxid, true, |history| {
        stat_of(history, 7).mzxid.0 -= 1;
    }),
    // An old state, with the zxid of a newer one.
    (Promise::ReadsShowTheirZxid, true, |history| {
        *reply_of(history, 7) = reply_of(history, 3).clone();
    }),
    // A state that was never committed.
    (Promise::ReadsShowTheirZxid, false, |history| {
        *zxid_of(history, 21) += 1_000;
        *zxid_of(history, 22) += 1_000;
    }),
    // Responses out of order, and a skipped response.
    (Promise::SessionOrder, true, |history| {
        let [first, second, ..] = &mut history.operations[..] else {
            panic!("too few operations");
        };
        std::mem::swap(&mut first.arrival, &mut second.arrival);
    }),
    (Promise::SessionOrder, true, |history| {
        history.operations[7].outcome = Outcome::Unknown;
        history.operations[7].returned = None;
    }),
    (Promise::NoGoingBack, true, |history| {
        *zxid_of(history, 7) = 1;
    }),
    (Promise::NumbersNeverRepeat, true, |history| {
        *reply_of(history, 9) = reply_of(history, 8).clone();
    }),
    // An ephemeral that disappears too early, and one that outlives its session.
    (Promise::EphemeralsLiveWithTheirSession, true, |history| {
        refuse(history, 12, -101);
    }),
    (Promise::EphemeralsLiveWithTheirSession, true, |history| {
        let zxid = *zxid_of(history, 21);
        history.operations[21].outcome = history.operations[12].outcome.clone();
        *zxid_of(history, 21) = zxid;
    }),
    (Promise::EphemeralsLiveWithTheirSession, true, |history| {
        let stat = *stat_of(history, 12);
        for tree in &mut history.trees {
            tree.znodes.entry("/mine".into()).or_default().stat = stat;
        }
    }),
    (Promise::IdsAreUnique, true, |history| {
        let step = history.sessions[0].step.clone();
        tell(history, 0, step).connection = 77;
    }),
    // A resume without a log entry.
    (Promise::IdsAreUnique, false, |history| {
        tell(history, 1, RESUMED).connection = 77;
    }),
    // A successful ping after an acknowledged close.
    (Promise::EndedIsEnded, false, |history| {
        let mut ping = history.operations[18].clone();
        let last = history.operations[22].clone();
        (ping.invoked, ping.returned) = (last.invoked, last.returned);
        ping.sequence = 1_000;
        ping.arrival = 1_000;
        ping.outcome = last.outcome;
        history.operations.push(ping);
    }),
    (Promise::TokensIncrease, true, |history| {
        history.grants.extend([grant(1, 5, 1), grant(2, 5, 2)]);
    }),
    (Promise::TokensIncrease, true, |history| {
        history.grants.extend([grant(1, 5, 1), grant(1, 4, 2)]);
    }),
    (Promise::OldTokensAreRefused, true, |history| {
        let write = |token, zxid| GuardedWrite {
            lock: "/lock".to_owned(),
            token,
            zxid,
            done: true,
        };
        history.guarded.extend([write(7, 10), write(5, 11)]);
    }),
    // Lost events: one, then all.
    (Promise::EventsComeFirst, false, |history| {
        history.events.remove(0);
    }),
    (Promise::EventsComeFirst, true, |history| {
        history.events.clear();
    }),
    // An event that arrives late.
    (Promise::EventsComeFirst, false, |history| {
        let answer = &mut history.operations[6];
        let event = &mut history.events[0];
        std::mem::swap(&mut answer.arrival, &mut event.arrival);
    }),
    (Promise::EventsInOrder, false, |history| {
        let [first, .., last] = &mut history.events[..] else {
            panic!("too few events");
        };
        std::mem::swap(&mut first.arrival, &mut last.arrival);
    }),
    (Promise::NoFalseEvents, true, |history| {
        history.events[0].kind = EventKind::Deleted;
        history.events[0].path = "/elsewhere".into();
    }),
    // A duplicate event.
    (Promise::NoFalseEvents, false, |history| {
        let mut again = history.events[0].clone();
        again.arrival = 1_000;
        history.events.push(again);
    }),
    (Promise::ReplicasAgree, true, |history| {
        history.trees[1].znodes.remove("/b");
    }),
    (Promise::ReplicasAgree, true, |history| {
        history.digests.last_mut().unwrap().digest ^= 1;
    }),
    (Promise::ReplicasAgree, true, |history| {
        *history.trees[0].digest.as_mut().unwrap() ^= 1;
    }),
    (Promise::SurvivorsKeepTheirClients, true, |history| {
        tell(history, 1, SessionStep::Lost);
        history.faults.push(fault("kill", 3, 0, None));
    }),
    (Promise::AnswersMakeSense, true, |history| {
        let what = "xid 7 was not asked for".to_owned();
        tell(history, 1, SessionStep::Broken { what });
    }),
];

const RESUMED: SessionStep = SessionStep::Resumed {
    timeout_ms: 4_000,
    seen: 0,
};

/// Appends a copy of session record `other` with a different step.
fn tell(history: &mut History, other: usize, step: SessionStep) -> &mut SessionRecord {
    let other = history.sessions[other].clone();
    history.sessions.push(SessionRecord { step, ..other });
    history.sessions.last_mut().unwrap()
}

fn grant(client: u32, token: i64, from: Moment) -> Grant {
    Grant {
        lock: "/lock".to_owned(),
        client,
        session: 1,
        token,
        from,
        to: None,
    }
}

fn fault(what: &str, server: u64, from: Moment, to: Option<Moment>) -> Fault {
    Fault {
        what: what.to_owned(),
        servers: vec![server],
        from,
        to,
    }
}

fn without_log(history: History) -> History {
    History {
        log: None,
        ..history
    }
}

fn one_client() -> (World, u32) {
    let mut world = World::new();
    let one = world.open(1, 1);
    (world, one)
}

/// Opens two clients on different servers.
fn two_clients() -> (World, u32, u32) {
    let (mut world, one) = one_client();
    let two = world.open(2, 2);
    (world, one, two)
}

/// Guarantees that need a dedicated history, covered by the tests below.
const ELSEWHERE: &[Promise] = &[
    Promise::NoEarlyExpiry,
    Promise::NoImmortals,
    Promise::WatchesFire,
    Promise::EventsRespectAcls,
    Promise::WatchesSurviveReconnects,
];

#[test]
fn every_promise_is_here() {
    for promise in &Promise::ALL {
        let is_spoilt = SPOILERS.iter().any(|(spoilt, ..)| spoilt == promise);
        assert!(is_spoilt ^ ELSEWHERE.contains(promise), "{promise}");
    }
}

#[test]
fn the_good_history_is_clean() {
    assert_clean(&good());
    assert_clean(&without_log(good()));
}

#[test]
fn every_corrupted_history_is_detected() {
    for (index, (promise, without_log, spoil)) in SPOILERS.iter().enumerate() {
        let mut history = good();
        spoil(&mut history);
        for has_log in [true, false] {
            if !has_log {
                history.log = None;
            }
            if has_log || *without_log {
                let report = check(&history);
                assert!(
                    report.broken.contains_key(promise),
                    "spoiler {index}, log: {has_log}: {promise} is not noticed; only:\n{}",
                    super::show(&report)
                );
            }
        }
    }
}

#[test]
fn a_rejected_write_that_was_applied_is_detected() {
    let (mut world, one) = one_client();
    let at = world.ask(one, create("/a"));
    let mut history = world.finish();
    refuse(&mut history, at, -110);
    assert_broken(&history, Promise::WritesAnswerTruly);
}

#[test]
fn an_unanswered_write_is_applied_at_most_once() {
    for is_done in [true, false] {
        let (mut world, one) = one_client();
        world.ask(one, create("/a"));
        world.ask_in_vain(one, set("/a", "perhaps"), is_done);
        let one = world.resume(one, 2).unwrap();
        world.ask(one, get("/a"));
        let history = world.finish();
        assert_clean(&history);
        if is_done {
            // Duplicate the entry, as a retry would.
            let mut twice = history;
            let log = twice.log.as_mut().unwrap();
            let is_it = |entry: &LogEntry| match &entry.command {
                LogCommand::Write { write, .. } => matches!(write, Request::SetData { .. }),
                _ => false,
            };
            let at = log.entries.iter().position(is_it).unwrap();
            for entry in &mut log.entries[at + 1..] {
                entry.zxid += 1;
            }
            let mut entry = log.entries[at].clone();
            entry.origin.sequence += 1;
            entry.zxid += 1;
            log.entries.insert(at + 1, entry);
            assert_broken(&twice, Promise::NothingIsDoneTwice);
        }
    }
}

#[test]
fn a_write_applied_after_a_skipped_write_is_detected() {
    let mut world = World::new();
    world.now += 2 * ROOM_NOTICED_IN;
    let one = world.open(1, 1);
    world.ask(one, create("/a"));
    world.ask_in_vain(one, set("/a", "first"), false);
    world.ask_in_vain(one, set("/a", "second"), true);
    world.resume(one, 2).unwrap();
    let mut history = world.finish();
    assert_broken(&history, Promise::SessionOrder);
    // The server may have rejected the earlier write on a full disk, and then regained space.
    let sent = history.operations[1].invoked;
    let full = |server, to| fault(Fault::DISK_FULL, server, 0, Some(to));
    let too_early = sent - ROOM_NOTICED_IN - 1;
    for elsewhere in [full(2, sent), full(1, too_early)] {
        history.faults = vec![elsewhere];
        assert_broken(&history, Promise::SessionOrder);
    }
    history.faults = vec![full(1, too_early + 1)];
    assert_clean(&history);
}

#[test]
fn an_unanswered_extended_write_may_be_skipped() {
    let (mut world, one) = one_client();
    world.ask(one, create("/a"));
    let inherited = Request::SetAcl {
        path: "/a".into(),
        acl: vec![AclEntry::open().inherited()],
        version: -1,
    };
    world.ask_in_vain(one, inherited, false);
    world.ask_in_vain(one, set("/a", "second"), true);
    world.resume(one, 2).unwrap();
    assert_clean(&world.finish());
}

#[test]
fn only_an_extended_write_may_be_replaced_by_a_failed_create() {
    let (mut world, one) = one_client();
    world.ask(one, create("/a"));
    let replacement = Request::Create {
        path: REJECTED_PATH.into(),
        data: Data::default(),
        kind: CreateKind::Persistent,
        acl: Some(Vec::new()),
        with_stat: true,
    };
    world.ask_in_vain(one, replacement, true);
    let mut history = world.finish();
    history.operations[1].request = Request::SetAcl {
        path: "/a".into(),
        acl: vec![AclEntry::open().inherited()],
        version: -1,
    };
    assert_clean(&history);
    history.operations[1].request = set("/a", "plain");
    assert_broken(&history, Promise::NothingIsDoneTwice);
}

#[test]
fn identical_requests_are_matched_to_entries_by_connection() {
    let (mut world, one) = one_client();
    world.ask(one, create("/a"));
    world.ask_in_vain(one, set("/a", "again"), false);
    let two = world.resume(one, 2).unwrap();
    world.ask_in_vain(two, set("/a", "again"), true);
    world.ask_in_vain(two, set("/a", "then"), true);
    assert_clean(&world.finish());
}

#[test]
fn without_a_log_sequential_znodes_are_matched_to_creates_by_data() {
    let numbered = |data| create_with("/q/n-", CreateKind::PersistentSequential, data);
    let in_the_end = |are_done: [bool; 2]| {
        let (mut world, one) = one_client();
        world.ask(one, create("/q"));
        world.ask(one, numbered("first"));
        for (data, is_done) in ["second", "third"].into_iter().zip(are_done) {
            world.ask_in_vain(one, numbered(data), is_done);
        }
        world.resume(one, 2).unwrap();
        without_log(world.finish())
    };
    assert_clean(&in_the_end([true, true]));
    assert_clean(&in_the_end([true, false]));
    assert_clean(&in_the_end([false, false]));
    assert_broken(&in_the_end([false, true]), Promise::SessionOrder);
    let path = |number: u32| format!("/q/n-{number:010}").into();
    // A duplicate create, and one that no client sent.
    for data in ["second", "ghost"] {
        let mut history = in_the_end([true, true]);
        for tree in &mut history.trees {
            let mut again = tree.znodes[&path(1)].clone();
            again.data = Data::from(data);
            tree.znodes.insert(path(3), again);
        }
        assert_broken(&history, Promise::NothingIsDoneTwice);
    }
    // A rejected create that was applied.
    let mut history = in_the_end([true, true]);
    let zxid = 100;
    history.operations[3].outcome = Outcome::Refused { zxid, code: -4 };
    assert_broken(&history, Promise::NothingIsDoneTwice);
}

#[test]
fn without_a_log_a_missing_ephemeral_of_a_live_session_is_detected() {
    let (mut world, one) = one_client();
    world.ask(one, create_kind("/mine", CreateKind::Ephemeral));
    world.ask(one, Request::Ping);
    let mut history = without_log(world.finish());
    assert_clean(&history);
    let mut gone = history.clone();
    for tree in &mut gone.trees {
        tree.znodes.remove("/mine");
    }
    assert_broken(&gone, Promise::EphemeralsLiveWithTheirSession);
    // An ephemeral that its owner never requested.
    for tree in &mut history.trees {
        let mine = tree.znodes["/mine"].clone();
        tree.znodes.insert("/another".into(), mine);
    }
    assert_broken(&history, Promise::EphemeralsLiveWithTheirSession);
}

#[test]
fn a_session_may_end_between_or_after_the_final_tree_reads() {
    let before = |expires: bool| {
        let (mut world, one) = one_client();
        world.ask(one, create_kind("/mine", CreateKind::Ephemeral));
        if expires {
            world.expire(one);
        }
        world.finish()
    };
    let (alive, over) = (before(false), before(true));
    // The log includes the expiry, but the first tree, or all trees, were read before it.
    for early in [1, 3] {
        let mut history = over.clone();
        history.trees[..early].clone_from_slice(&alive.trees[..early]);
        // Only a tree that did not change while it was read can predate the expiry.
        for tree in &mut history.trees {
            tree.exact = true;
        }
        assert_clean(&history);
    }
}

#[test]
fn stale_reads_are_allowed_but_must_be_monotonic_per_session() {
    let (mut world, one) = one_client();
    world.ask(one, create("/a"));
    let two = world.open(2, 2);
    world.ask(one, set("/a", "new"));
    let old = world.ask(two, get("/a"));
    let mut history = world.finish();
    assert_clean(&history);
    // The same stale read, on a session that has seen the new state.
    let seen = history.operations[old].clone();
    let mut moved = history.operations[1].clone();
    moved.sequence += 1;
    moved.arrival += 1;
    (moved.request, moved.outcome) = (seen.request, seen.outcome);
    (moved.invoked, moved.returned) = (seen.invoked, seen.returned);
    history.operations.push(moved);
    assert_broken(&history, Promise::NoGoingBack);
}

#[test]
fn expiry_within_the_session_timeout_is_detected() {
    let expired_after = |silence: u64| {
        let (mut world, one, two) = two_clients();
        world.ask(one, create_kind("/mine", CreateKind::Ephemeral));
        world.ask(one, Request::Ping);
        world.now += silence;
        world.expire(one);
        world.ask(two, sync());
        assert_eq!(world.resume(one, 2), None);
        world.finish()
    };
    assert_clean(&expired_after(4_000 * STEP));
    assert_broken(&expired_after(3_000 * STEP), Promise::NoEarlyExpiry);
    let history = without_log(expired_after(3_000 * STEP));
    assert_broken(&history, Promise::NoEarlyExpiry);
    // A resume that is rejected while the session is alive.
    let (mut world, one) = one_client();
    world.ask(one, create("/a"));
    let mut history = world.finish();
    let wrong_password = false;
    let record = tell(&mut history, 0, SessionStep::Refused { wrong_password });
    (record.connection, record.at) = (9, 100_000 * STEP);
    assert_broken(&history, Promise::NoEarlyExpiry);
}

#[test]
fn expiry_after_a_recent_read_is_detected_in_the_absence_of_faults() {
    let read_after = |silence: u64, from: Option<u64>| {
        let (mut world, one, two) = two_clients();
        let begun = world.now;
        world.now += silence;
        world.ask(one, get("/"));
        world.now += 1_000 * STEP;
        world.expire(one);
        world.ask(two, sync());
        let mut history = world.finish();
        let parted = |from| fault("partition", 1, begun + from, Some(begun + from + STEP));
        history.faults.extend(from.map(parted));
        history
    };
    assert_broken(&read_after(3_500 * STEP, None), Promise::NoEarlyExpiry);
    // The leader learns of the read too late.
    assert_clean(&read_after(3_950 * STEP, None));
    // During a partition, the leader may never learn of the read.
    assert_clean(&read_after(3_500 * STEP, Some(3_490 * STEP)));
    assert_broken(
        &read_after(3_500 * STEP, Some(1_000 * STEP)),
        Promise::NoEarlyExpiry,
    );
}

#[test]
fn a_session_that_never_expires_is_detected() {
    let abandoned = |expires: bool, quiet: u64| {
        let (mut world, one, two) = two_clients();
        world.ask(one, create_kind("/mine", CreateKind::Ephemeral));
        tell(&mut world.history, 0, SessionStep::Abandoned).at = world.now;
        world.now += quiet;
        if expires {
            world.expire(one);
        }
        world.ask(two, sync());
        world.finish()
    };
    assert_clean(&abandoned(true, 5_000 * STEP));
    assert_clean(&abandoned(false, 3_000 * STEP));
    assert_broken(&abandoned(false, 5_000 * STEP), Promise::NoImmortals);
    let history = without_log(abandoned(false, 5_000 * STEP));
    assert_broken(&history, Promise::NoImmortals);
    // No violation is reported while a fault is active.
    let mut disturbed = abandoned(false, 5_000 * STEP);
    disturbed.faults.push(fault("partition", 1, 0, None));
    assert_clean(&disturbed);
}

#[test]
fn a_disconnect_shortly_after_quorum_loss_is_allowed() {
    // Server 2 is down until `second_until` and server 3 from 1,050 to 2,000. A client of server 1
    // then loses its connection.
    let lost_at_2_050 = |second_until: u64| {
        let (mut world, one) = one_client();
        world.ask(one, create("/a"));
        let record = tell(&mut world.history, 0, SessionStep::Lost);
        (record.from, record.at) = (2_050 * STEP, 2_051 * STEP);
        let down = |server, from, to| fault("kill", server, from * STEP, Some(to * STEP));
        world.history.faults.push(down(2, 0, second_until));
        world.history.faults.push(down(3, 1_050, 2_000));
        world.finish()
    };
    assert_clean(&lost_at_2_050(1_900));
    assert_broken(&lost_at_2_050(1_800), Promise::SurvivorsKeepTheirClients);
}

#[test]
fn a_lost_event_is_detected_when_the_next_one_arrives() {
    let (mut world, one) = one_client();
    world.ask(one, create("/a"));
    world.ask(one, add_watch("/a", true));
    let two = world.open(2, 1);
    world.ask(two, set("/a", "1"));
    world.ask(two, set("/a", "2"));
    let mut history = world.finish();
    assert_clean(&history);
    history.events.remove(0);
    assert_broken(&history, Promise::WatchesFire);
}

#[test]
fn rejected_removal_of_an_existing_watch_is_detected() {
    let (mut world, one) = one_client();
    world.ask(one, create("/a"));
    world.ask(one, watch("/a"));
    let removal = Request::RemoveWatches {
        path: "/a".into(),
        which: WatchList::Any,
    };
    let at = world.ask(one, removal);
    let mut history = world.finish();
    assert_clean(&history);
    refuse(&mut history, at, -121);
    assert_broken(&history, Promise::WatchesFire);
}

#[test]
fn an_event_sent_without_read_permission_is_detected() {
    let (mut world, one) = one_client();
    let two = world.open(2, 1);
    let path = "/secret".into();
    world.ask(two, Request::Exists { path, watch: true });
    let mut secret = create("/secret");
    if let Request::Create { acl, .. } = &mut secret {
        let owner = Id::digest(b"u:p").id;
        *acl = Some(vec![AclEntry::new(Perms::ALL, "digest", &owner)]);
    }
    let at = world.ask(one, secret);
    world.ask(two, Request::Ping);
    let mut history = world.finish();
    assert_clean(&history);
    assert!(history.events.is_empty());
    let zxid = *zxid_of(&mut history, at);
    let ping = &mut history.operations[2];
    history.events.push(WatchEvent {
        client: 2,
        connection: ping.connection,
        server: 1,
        session: ping.session,
        arrival: ping.arrival,
        at: ping.invoked,
        kind: EventKind::Created,
        path: "/secret".into(),
        zxid: Some(zxid),
    });
    ping.arrival += 1;
    assert_broken(&history, Promise::EventsRespectAcls);
}

#[test]
fn a_restored_watch_must_report_missed_changes() {
    let (mut world, one, two) = two_clients();
    world.ask(one, create("/a"));
    world.ask(one, watch("/a"));
    let since = world.seen(one);
    world.ask(two, set("/a", "meanwhile"));
    let one = world.resume(one, 2).unwrap();
    let again = |list: &[&str]| Request::SetWatches {
        since,
        data: list.iter().map(|path| (*path).into()).collect(),
        exist: Vec::new(),
        child: Vec::new(),
        persistent: Vec::new(),
        recursive: Vec::new(),
    };
    world.ask(one, again(&["/a", "/none"]));
    world.ask(one, get("/a"));
    let history = world.finish();
    let report = assert_clean(&history);
    assert_eq!(report.tally.events_checked, 2);
    let mut unheard = without_log(history.clone());
    assert_clean(&unheard);
    unheard.events.clear();
    assert_broken(&unheard, Promise::EventsComeFirst);
    let mut lost = history.clone();
    lost.events.remove(0);
    assert_broken(&lost, Promise::WatchesSurviveReconnects);
    let mut false_alarm = history;
    false_alarm.events[0].kind = EventKind::Deleted;
    assert_broken(&false_alarm, Promise::WatchesSurviveReconnects);
}

#[test]
fn resuming_an_ended_session_is_detected() {
    let (mut world, one, two) = two_clients();
    world.ask(one, Request::CloseSession);
    world.ask(two, sync());
    let mut history = world.finish();
    let record = tell(&mut history, 0, RESUMED);
    record.connection = 9;
    (record.from, record.at) = (100_000 * STEP, 100_001 * STEP);
    assert_broken(&history, Promise::EndedIsEnded);
}

#[test]
fn a_log_with_an_unknown_command_is_undecided() {
    let mut history = good();
    history.log.as_mut().unwrap().entries[3].command = LogCommand::Unknown {
        what: "new".to_owned(),
    };
    let report = check(&history);
    assert!(!report.is_clean());
    assert!(!report.undecided.is_empty());
}

#[test]
fn a_log_without_its_first_entry_is_undecided() {
    let mut history = good();
    history.log.as_mut().unwrap().entries.remove(0);
    assert!(!check(&history).undecided.is_empty());
}

#[test]
fn writes_by_unrecorded_clients_cause_no_violation() {
    let (mut world, one, two) = two_clients();
    world.ask(one, create("/a"));
    world.ask(two, create("/theirs"));
    world.ask(two, set("/a", "theirs"));
    world.ask(one, create_kind("/mine", CreateKind::Ephemeral));
    world.ask(one, sync());
    world.ask(one, get("/a"));
    let children = Request::GetChildren {
        path: "/".into(),
        watch: false,
    };
    world.ask(one, children);
    let mut history = world.finish();
    assert_clean(&history);
    history.operations.retain(|it| it.client == 1);
    history.sessions.retain(|it| it.client == 1);
    assert_clean(&history);
}

#[test]
fn an_unanswered_sequential_create_may_be_visible() {
    let (mut world, one, two) = two_clients();
    world.ask(one, create("/q"));
    let numbered = create_kind("/q/n-", CreateKind::PersistentSequential);
    world.ask_in_vain(one, numbered, true);
    world.ask(two, sync());
    world.ask(two, get("/q/n-0000000000"));
    let history = world.finish();
    assert_clean(&history);
    assert_clean(&without_log(history));
}

#[test]
fn a_delete_rejected_as_not_empty_is_checked_with_its_children() {
    let (mut world, one) = one_client();
    world.ask(one, create("/a"));
    world.ask(one, create("/a/x"));
    world.ask(one, delete("/a", -1));
    let history = world.finish();
    assert_clean(&history);
    let mut lost = without_log(history);
    lost.operations.remove(1);
    assert_broken(&lost, Promise::WritesAreLinearizable);
}

#[test]
fn a_rejection_without_a_log_entry_is_allowed() {
    let (mut world, one) = one_client();
    world.ask(one, create("/a"));
    let at = world.ask(one, set("/a", "1"));
    world.ask(one, Request::Ping);
    let mut history = world.finish();
    // The server has become read-only: the rejection carries the zxid of the last, identical write.
    let done = history.operations[at].clone();
    let zxid = done.outcome.zxid().unwrap();
    history.operations[at + 1].request = done.request;
    history.operations[at + 1].outcome = Outcome::Refused { zxid, code: -119 };
    assert_clean(&history);
}

#[test]
fn all_violations_are_counted_but_only_a_few_are_described() {
    let mut history = good();
    for digest in &mut history.digests {
        digest.digest ^= digest.server;
    }
    let report = check(&history);
    assert!(report.broken[&Promise::ReplicasAgree] > 8);
    assert_eq!(report.violations.len(), 8);
}
