//! Long lists of children and what happens between their turns, commands that take long, and clients that do not read.

use std::sync::Arc;

use bytes::{Buf as _, BytesMut};
use quorate_protocol::extension::{ExtendedWrite, Subtree};
use quorate_protocol::multi::{MultiOp, ReadOp};
use quorate_protocol::request::{Create, Delete, SetAcl, Watched};
use quorate_protocol::{
    AclEntry, ErrorCode, OpCode, Password, Perms, ReplyHeader, Response, SessionId, Xid, Zxid, jute,
};
use quorate_state::{Action, Command, Connection, Origin, Query, Rules, State, WatchKind, Write};

use super::budget::SendBudget;
use super::listing::LISTINGS_MAX;
use super::outbox::{LocalReply, LocalRequest, OpenSession, Outbox, PendingReply};
use super::session_tracker::SessionTracker;
use super::{CommittedEntry, Outcome, Replica};
use crate::metrics::Metrics;
use crate::system::clock::SystemClock;

/// More than one turn takes, with assertions and without.
const CHILDREN: usize = 5_000;

/// A replica with the children of `/p`, and the session that has made them on another server.
struct Scene {
    replica: Replica,
    session: SessionId,
    sequence: u64,
}

fn name(number: usize) -> String {
    format!("child-{number:06}")
}

fn create(path: String) -> Write {
    let acl = vec![AclEntry::new(Perms::ALL, "world", "anyone")];
    Write::Create(Create {
        path,
        data: None,
        acl,
        flags: 0,
    })
}

impl Scene {
    fn new() -> Self {
        let (sessions, metrics) = (Arc::new(SessionTracker::new(1)), Arc::new(Metrics::new(1)));
        let clock = Arc::new(SystemClock::new());
        let mut scene = Self {
            replica: Replica::new(1, 0, false, State::new(), sessions, metrics, clock, None),
            session: SessionId::new(1).unwrap(),
            sequence: 0,
        };
        scene.apply(Action::OpenSession {
            timeout_ms: 10_000,
            password: Password::default(),
        });
        scene.session = scene
            .replica
            .inspect(|state| state.sessions().next().unwrap().0);
        scene.write(create("/p".to_owned()));
        for number in 0..CHILDREN {
            scene.write(create(format!("/p/{}", name(number))));
        }
        scene
    }

    fn apply(&mut self, action: Action) {
        let connection = Connection {
            server: 2,
            number: 1,
        };
        let origin = Origin {
            connection,
            sequence: self.sequence,
        };
        self.sequence += 1;
        let command = Command {
            time_ms: 0,
            origin,
            rules: Rules::default(),
            action,
        };
        let zxid = Zxid(self.replica.last_zxid().0 + 1);
        let entry = CommittedEntry {
            zxid,
            term: 1,
            command: Some(command),
            configuration: None,
        };
        self.replica.apply_entries([entry], &mut Outcome::default());
    }

    fn write(&mut self, write: Write) {
        let (session, identities) = (self.session, Arc::from([]));
        self.apply(Action::Write {
            session,
            identities,
            write,
            advances_enabled: false,
        });
    }

    fn connect(&self, budget: &Arc<SendBudget>) -> Arc<Outbox> {
        let number = self.replica.connection_count() as u64 + 1;
        let outbox = Arc::new(Outbox::new(
            number,
            ([127, 0, 0, 1], 1).into(),
            usize::MAX,
            Arc::clone(budget),
            0,
        ));
        outbox.lock().set_session(OpenSession {
            id: self.session,
            timeout_ms: 10_000,
        });
        self.replica.register(Arc::clone(&outbox));
        outbox
    }

    /// A new connection asks for the children with a watch, and has its first turn.
    fn ask(&self) -> Arc<Outbox> {
        let outbox = self.connect(&Arc::new(SendBudget::new(usize::MAX)));
        let query = Query::GetChildren2 {
            path: "/p".to_owned(),
        };
        let request = local(LocalRequest::Read { query, watch: true });
        self.replica.answer(&outbox, &mut vec![request]);
        outbox
    }

    /// Takes the turns that are left. The answer has to be of this moment.
    fn answer(&self, outbox: &Outbox) -> Result<Vec<String>, i32> {
        while outbox.lock().has_ready_reply() {
            self.replica.answer(outbox, &mut Vec::new());
        }
        let mut sent = BytesMut::new();
        outbox.take(&mut sent);
        assert_eq!(sent.get_u32() as usize, sent.len(), "one frame");
        let mut body = &sent[..];
        let header: ReplyHeader = jute::decode_next(&mut body).unwrap();
        assert_eq!(header.zxid, self.replica.last_zxid());
        let Ok(Response::Children { children, stat }) =
            Response::decode(OpCode::GetChildren2, body)
        else {
            return Err(header.err);
        };
        assert_eq!(Some(stat), self.replica.inspect(|state| state.stat("/p")));
        Ok(children.into_iter().map(Into::into).collect())
    }

    fn watches(&self) -> usize {
        self.replica
            .inspect_watches(quorate_state::WatchTable::watch_count)
    }
}

fn local(request: LocalRequest) -> LocalReply {
    LocalReply {
        xid: Xid(1),
        op: Some(OpCode::GetChildren2),
        since_us: 0,
        bytes: 0,
        is_heavy: request.is_heavy(),
        identities: Arc::from([]),
        request,
    }
}

fn pending_write() -> PendingReply {
    PendingReply::Write {
        xid: Xid(2),
        op: OpCode::Create,
        since_us: 0,
    }
}

fn waits(outbox: &Outbox) -> bool {
    outbox.lock().has_ready_reply()
}

#[test]
fn writes_are_applied_between_the_turns_of_a_long_list_and_its_watch_begins_with_the_answer() {
    let mut scene = Scene::new();
    let outbox = scene.ask();
    assert!(waits(&outbox));
    assert_eq!(scene.watches(), 0);
    scene.write(create("/other".to_owned()));
    assert_eq!(scene.answer(&outbox), Ok((0..CHILDREN).map(name).collect()));
    assert_eq!(scene.watches(), 1);
}

#[test]
fn a_long_list_shows_children_that_came_and_went_between_its_turns() {
    let mut scene = Scene::new();
    let outbox = scene.ask();
    let path = format!("/p/{}", name(0));
    scene.write(Write::Delete(Delete { path, version: -1 }));
    scene.write(create(format!("/p/{}", name(CHILDREN))));
    assert_eq!(
        scene.answer(&outbox),
        Ok((1..=CHILDREN).map(name).collect())
    );
}

#[test]
fn a_long_list_is_refused_if_the_right_to_read_it_has_gone_between_its_turns() {
    let mut scene = Scene::new();
    let outbox = scene.ask();
    let (path, acl) = (
        "/p".to_owned(),
        vec![AclEntry::new(Perms::ADMIN, "world", "anyone")],
    );
    scene.write(Write::SetAcl(SetAcl {
        path,
        acl,
        version: -1,
    }));
    assert_eq!(scene.answer(&outbox), Err(ErrorCode::NoAuth.code()));
    assert_eq!(scene.watches(), 0);
}

#[test]
fn a_write_behind_a_long_list_waits_for_one_more_turn_at_most() {
    let scene = Scene::new();
    let outbox = scene.ask();
    outbox.lock().pending.push(pending_write());
    assert!(
        outbox.lock().pending.holds_writes(),
        "the list would show it"
    );
    scene.replica.answer(&outbox, &mut Vec::new());
    assert!(!outbox.lock().pending.holds_writes());
}

#[test]
fn only_a_few_long_lists_are_kept_half_made() {
    let scene = Scene::new();
    let begun: Vec<_> = (0..LISTINGS_MAX).map(|_| scene.ask()).collect();
    assert!(begun.iter().all(|outbox| waits(outbox)));
    assert!(!waits(&scene.ask()), "it is made in one turn");
    assert!(scene.answer(&begun[0]).is_ok());
    assert!(waits(&scene.ask()));
}

#[test]
fn commands_that_visit_a_large_subtree_or_session_take_long() {
    let mut scene = Scene::new();
    let takes_long = |scene: &Scene, action| {
        let command = Command {
            time_ms: 0,
            origin: Origin::default(),
            rules: Rules::default(),
            action,
        };
        let entry = CommittedEntry {
            zxid: Zxid::ZERO,
            term: 1,
            command: Some(command),
            configuration: None,
        };
        scene.replica.takes_long(&[entry], 100)
    };
    let session = scene.session;
    let write = |write| Action::Write {
        session,
        identities: Arc::from([]),
        write,
        advances_enabled: false,
    };
    for (path, is_large) in [("/p", true), ("/p/child-000000", false), ("absent", false)] {
        let (path, limit) = (path.to_owned(), -1);
        let quota = create(format!("/zookeeper/quota{path}/zookeeper_limits"));
        let remove = ExtendedWrite::RemoveRecursive(Subtree { path, limit });
        let multi = Write::Multi(vec![MultiOp::Extended(remove.clone())]);
        for it in [quota, Write::Extended(remove), multi] {
            assert_eq!(takes_long(&scene, write(it)), is_large);
        }
    }
    assert!(!takes_long(&scene, Action::CloseSession { session }));
    for number in 0..=CHILDREN {
        let Write::Create(it) = create(format!("/{}", name(number))) else {
            unreachable!();
        };
        scene.write(Write::Create(Create { flags: 1, ..it }));
    }
    assert!(takes_long(&scene, Action::CloseSession { session }));
}

fn read_children() -> LocalReply {
    let (path, watch) = ("/p".to_owned(), false);
    let query = Query::MultiRead(vec![ReadOp::GetChildren(Watched { path, watch })]);
    local(LocalRequest::Read { query, watch })
}

#[test]
fn a_large_multi_read_before_a_write_waits_for_the_budget_and_is_no_overflow() {
    let scene = Scene::new();
    scene.replica.set_overflow_bytes_max(0);
    let budget = Arc::new(SendBudget::new(1));
    let (first, second) = (scene.connect(&budget), scene.connect(&budget));
    for outbox in [&first, &second] {
        let read = PendingReply::Local(read_children());
        outbox.lock().pending.push(read);
        outbox.lock().pending.push(pending_write());
        scene.replica.answer(outbox, &mut Vec::new());
    }
    assert!(!first.lock().pending.holds_writes());
    assert!(second.lock().pending.holds_writes());
    first.lock().on_sent(usize::MAX);
    scene.replica.answer(&second, &mut Vec::new());
    assert!(!second.lock().pending.holds_writes());
    assert_eq!((first.cut_for(), second.cut_for()), (None, None));
}

#[test]
fn unread_events_disconnect_the_largest_backlogs_and_no_reader() {
    const LIMIT: usize = 500_000;
    let mut scene = Scene::new();
    scene.replica.set_overflow_bytes_max(LIMIT);
    let budget = Arc::new(SendBudget::new(1));
    let watch = |path: &str| {
        let outbox = scene.connect(&budget);
        let (path, kind) = (path.to_owned(), WatchKind::PersistentRecursive);
        let request = local(LocalRequest::AddWatch { path, kind });
        scene.replica.answer(&outbox, &mut vec![request]);
        outbox
    };
    let (reader, quiet, stalled) = (watch("/"), watch("/other"), [(); 5].map(|()| watch("/")));
    for number in 0..30 {
        scene.write(create(format!("/{number}{}", "n".repeat(30_000))));
        scene
            .replica
            .deliver(&mut scene.replica.lock_watches(), usize::MAX);
        assert!(budget.overflow() <= LIMIT);
        reader.take(&mut BytesMut::new());
    }
    assert_eq!((reader.cut_for(), quiet.cut_for()), (None, None));
    for outbox in stalled {
        let mut unsent = BytesMut::new();
        assert!(outbox.take(&mut unsent).is_some() && unsent.is_empty());
    }
}

#[test]
fn a_pipeline_of_small_reads_waits_for_its_client_and_is_not_disconnected() {
    const READS: u64 = 2_000;
    let scene = Scene::new();
    scene.replica.set_overflow_bytes_max(50_000);
    let outbox = scene.connect(&Arc::new(SendBudget::new(1)));
    let read = |_| {
        let path = "/p".to_owned();
        let query = Query::Exists { path };
        let watch = false;
        local(LocalRequest::Read { query, watch })
    };
    let mut requests = (0..READS).map(read).collect();
    while outbox.lock().stats().sent < READS {
        scene.replica.answer(&outbox, &mut requests);
        assert_eq!(outbox.take(&mut BytesMut::new()), None);
    }
}

#[test]
fn reads_between_writes_in_flight_count_as_overflow() {
    let scene = Scene::new();
    scene.replica.set_overflow_bytes_max(200_000);
    let budget = Arc::new(SendBudget::new(1));
    let pipeline = |reads: usize| {
        let outbox = scene.connect(&budget);
        // Like a write, this holds back the reads until another task releases them.
        let first = outbox.defer(local(LocalRequest::Known(Response::Empty)));
        for _ in 0..reads {
            let (path, watch) = ("/p".to_owned(), false);
            let query = Query::GetChildren { path };
            let read = local(LocalRequest::Read { query, watch });
            outbox.lock().pending.push(PendingReply::Local(read));
        }
        outbox.lock().pending.push(pending_write());
        scene.replica.confirm(&first);
        outbox
    };
    let outboxes = [2, 1, 1].map(pipeline);
    assert_eq!(
        outboxes.map(|it| it.cut_for().is_some()),
        [true, false, false]
    );
}

#[test]
fn a_write_waits_only_for_reads_whose_responses_may_not_fit() {
    let scene = Scene::new();
    let (peer, budget) = (([127, 0, 0, 1], 1).into(), SendBudget::new(usize::MAX));
    let outbox = Outbox::new(1, peer, 16 << 20, Arc::new(budget), 0);
    outbox.lock().set_session(OpenSession {
        id: scene.session,
        timeout_ms: 10_000,
    });
    // Alternates up to 500 writes and reads, and returns the number of writes that need not wait.
    let in_flight = |write_bytes: usize, query: fn(String) -> Query| {
        while outbox.lock().pending.pop().is_some() {}
        let is_proposed = |_: &usize| {
            scene.replica.plan_write(&outbox, write_bytes);
            let mut inner = outbox.lock();
            inner.pending.push(pending_write());
            let (query, watch) = (query("/p".to_owned()), false);
            let read = local(LocalRequest::Read { query, watch });
            inner.pending.push(PendingReply::Local(read));
            !inner.pending.holds_writes()
        };
        (0..500).take_while(is_proposed).count()
    };
    // Each list takes 80 kB.
    assert!((10..50).contains(&in_flight(100, |path| Query::GetChildren { path })));
    assert!((2..5).contains(&in_flight(1_000_000, |path| Query::GetData { path })));
    assert_eq!(in_flight(1_100, |path| Query::GetData { path }), 500);
    assert_eq!(in_flight(1_000_000, |path| Query::Exists { path }), 500);
}

#[test]
fn the_replica_keeps_contention_statistics() {
    let mut scene = Scene::new();
    for number in 0..2 {
        let Write::Create(it) = create(format!("/p/lock-{number:010}")) else {
            unreachable!();
        };
        scene.write(Write::Create(Create { flags: 1, ..it }));
    }
    let (directories, _) = scene.replica.locks().contention(0);
    assert!(directories.contains_key("/p"), "{directories:?}");
}
