//! Losses that the books of a life with operators notice, and what is none.

use std::sync::Arc;

use quorate_checker::history::{Outcome, Reply};
use quorate_protocol::{ErrorCode, SessionId, Zxid, request};
use quorate_server::replica::Witness;
use quorate_sim::operators::books::{Acknowledged, Books, Change};
use quorate_sim::trace::Trace;
use quorate_state::{Action, Command, Origin, Rules, State, Write};

/// Where one history begins, and one that was founded later.
const FIRST: i64 = 1_000;
const LATER: i64 = 2_000;

/// One server's program, which applies entries that create a znode each.
struct Program {
    witness: Arc<dyn Witness>,
    state: State,
}

impl Program {
    fn on(books: &Books, disk: usize) -> Self {
        Self {
            witness: books.witness(1, disk),
            state: State::new(),
        }
    }

    fn apply(&mut self, zxids: impl IntoIterator<Item = i64>) {
        for zxid in zxids {
            let create = request::Create {
                path: path(zxid),
                data: None,
                acl: Vec::new(),
                flags: 0,
            };
            let command = Command {
                time_ms: 0,
                origin: Origin::default(),
                rules: Rules::default(),
                action: Action::Write {
                    session: SessionId::new(1).expect("it is not 0"),
                    identities: Vec::new().into(),
                    write: Write::Create(create),
                    advances_enabled: false,
                },
            };
            self.state.skip(Zxid(zxid));
            self.witness
                .on_apply(Zxid(zxid), 1, Some(command), None, &self.state);
        }
    }
}

fn path(zxid: i64) -> String {
    format!("/{zxid}")
}

/// Books in which a server has applied three entries, and clients were told so.
fn three_entries() -> Books {
    let books = Books::new(Trace::new(false));
    Program::on(&books, 1).apply(FIRST..FIRST + 3);
    for zxid in FIRST..FIRST + 3 {
        books.acknowledge(Acknowledged {
            client: 1,
            site: 0,
            change: Change::Create,
            path: path(zxid),
            server: 1,
            at_ms: 0,
        });
    }
    books
}

#[tokio::test]
async fn a_new_ensemble_follows_all_that_is_on_the_disk_and_not_what_was_read_last() {
    let books = three_entries();
    let mut program = Program::on(&books, 1);
    // So much it knows to be committed; the rest of its log goes into the new ensemble, too.
    program.apply([FIRST]);
    program.apply([LATER]);
    assert_eq!(books.judge(1), Vec::<String>::new());
}

#[tokio::test]
async fn who_goes_on_with_a_history_that_lacks_what_clients_were_told_is_noticed() {
    let books = three_entries();
    let mut program = Program::on(&books, 1);
    program.witness.on_replace(&State::new());
    program.apply([LATER]);
    assert_eq!(books.judge(1).len(), 1);
}

#[tokio::test]
async fn what_the_operator_has_given_up_may_be_missing() {
    let books = three_entries();
    // That one is empty.
    books.go_on_from(2);
    let mut program = Program::on(&books, 1);
    program.witness.on_replace(&State::new());
    program.apply([LATER]);
    assert_eq!(books.judge(1), Vec::<String>::new());
}

/// Whether the first acknowledged create has to be visible after a delete of its znode with this outcome.
fn is_owed_after_delete(outcome: &Outcome) -> bool {
    let (books, path) = (three_entries(), path(FIRST));
    books.expect_delete(&path);
    books.settle_delete(&path, outcome);
    books.owed(&[0]).iter().any(|write| write.path == path)
}

#[tokio::test]
async fn only_a_delete_that_may_have_been_applied_excuses_a_missing_znode() {
    let (zxid, reply) = (FIRST + 3, Reply::Nothing);
    assert!(!is_owed_after_delete(&Outcome::Done { zxid, reply }));
    assert!(!is_owed_after_delete(&Outcome::Unknown));
    // A server that has lost the create responds like this.
    let code = ErrorCode::NoNode.code();
    assert!(is_owed_after_delete(&Outcome::Refused { zxid, code }));
    assert!(is_owed_after_delete(&Outcome::NotSent));
}

#[tokio::test]
async fn a_recovered_history_is_one_even_if_an_empty_server_applies_it_first() {
    let books = three_entries();
    books.expect_successor(1);
    Program::on(&books, 2).apply([LATER]);
    Program::on(&books, 1).apply([LATER]);
    assert_eq!(books.held(1), books.held(2));
}

#[tokio::test]
async fn a_restored_server_that_starts_from_a_peers_snapshot_is_in_the_peers_history() {
    let books = three_entries();
    books.copy(books.held(1), 2);
    Program::on(&books, 1).apply(LATER..LATER + 3);
    Program::on(&books, 2).apply([LATER + 2]);
    assert_eq!(books.held(1), books.held(2));
}

#[tokio::test]
async fn a_server_that_starts_from_a_peers_snapshot_may_be_the_first_to_apply_the_next_entry() {
    for is_restored in [false, true] {
        let books = three_entries();
        if is_restored {
            books.copy(books.held(1), 2);
        }
        let mut peer = Program::on(&books, 1);
        peer.apply(LATER..LATER + 3);
        Program::on(&books, 2).apply([LATER + 3]);
        peer.apply([LATER + 3]);
        assert_eq!(books.held(1), books.held(2), "restored: {is_restored}");
    }
}

#[tokio::test]
async fn a_server_that_starts_from_a_peers_snapshot_and_diverges_is_noticed() {
    let books = three_entries();
    let acknowledge = |server, zxid| {
        books.acknowledge(Acknowledged {
            client: 1,
            site: 0,
            change: Change::Create,
            path: path(zxid),
            server,
            at_ms: 0,
        });
    };
    let (mut peer, mut late) = (Program::on(&books, 1), Program::on(&books, 2));
    late.apply([FIRST + 3, FIRST + 4]);
    peer.apply([LATER]);
    acknowledge(2, FIRST + 3);
    acknowledge(1, LATER);
    acknowledge(2, FIRST + 4);
    assert_eq!(books.judge(1).len(), 1);
}
