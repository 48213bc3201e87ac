//! The write that raises a znode's versions and counter, and the sender's trailer of a stored command.

use std::net::IpAddr;
use std::sync::Arc;

use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::{Create, Delete, SetData};
use quorate_protocol::{Acl, AclEntry, Id, Password, Perms, SessionId, Zxid};
use quorate_state::kv::{self, Op, Request};
use quorate_state::{
    Action, Applied, Command, Connection, Numbers, OpError, Origin, Reply, Rules, State,
    StateBuilder, StoredCreate, Write, ZnodeKind,
};

fn command(sequence: u64, action: Action) -> Command {
    let connection = Connection {
        server: 1,
        number: 1,
    };
    Command {
        time_ms: 1,
        origin: Origin {
            connection,
            sequence,
        },
        rules: Rules::default(),
        action,
    }
}

struct Scene {
    state: State,
    session: SessionId,
    sequence: u64,
}

impl Scene {
    fn new() -> Self {
        Self::of(State::new())
    }

    fn of(mut state: State) -> Self {
        let zxid = Zxid(state.last_zxid().0 + 1);
        let open = Action::OpenSession {
            timeout_ms: 1000,
            password: Password::default(),
        };
        let Reply::Session(Some(grant)) = state.apply(zxid, command(0, open)).reply else {
            panic!("a session opens");
        };
        Self {
            state,
            session: grant.session,
            sequence: 0,
        }
    }

    /// The command as a server proposes it that does, or does not, enable advances.
    fn propose(&mut self, write: Write, is_enabled: bool) -> Command {
        let mut action = Action::Write {
            session: self.session,
            identities: Arc::new([]),
            write,
            advances_enabled: false,
        };
        if is_enabled {
            action.enable_advances();
        }
        self.sequence += 1;
        command(self.sequence, action)
    }

    fn apply(&mut self, command: Command) -> Applied {
        let zxid = Zxid(self.state.last_zxid().0 + 1);
        let applied = self.state.apply(zxid, command);
        assert!(self.state.audit(1).is_empty());
        applied
    }

    fn write(&mut self, write: Write) -> Applied {
        let command = self.propose(write, true);
        self.apply(command)
    }

    fn numbers(&self, path: &str) -> Option<Numbers> {
        let view = self.state.view();
        let found = view.for_each_znode_below(path, |_, it, _| {
            Err(Numbers::new(it.version, it.aversion, it.children_created))
        });
        found.err()
    }
}

fn create(path: &str, perms: Perms, flags: i32) -> Create {
    Create {
        path: path.to_owned(),
        data: Some("data".into()),
        acl: vec![AclEntry::new(perms, "world", "anyone")],
        flags,
    }
}

fn created_with(path: &str, perms: Perms, numbers: Numbers) -> Write {
    let create = MultiOp::Create(create(path, perms, 0));
    Write::Multi(vec![create, MultiOp::SetData(numbers.request(path))])
}

#[test]
fn one_write_raises_numbers_of_any_size_and_never_lowers_one() {
    let mut scene = Scene::new();
    let high = Numbers::new(2_000_000_000, 7, 9_000_000_000);
    scene.write(created_with("/q", Perms::ALL, high));
    let applied = scene.write(Write::SetData(Numbers::new(1, 8, 1).request("/q")));
    assert_eq!(applied.changes, []);
    assert_eq!(scene.numbers("/q"), Some(high.max(Numbers::new(0, 8, 0))));
    let applied = scene.write(Write::Create(create("/q/job-", Perms::ALL, 2)));
    assert_eq!(&*applied.changes[0].path, "/q/job-9000000000");
    let applied = scene.write(Write::SetData(Numbers::new(i32::MIN, 0, 0).request("/q")));
    assert_eq!(&*applied.changes[0].path, "/q");

    let mut snapshot = Vec::new();
    scene.state.view().write(&mut snapshot).unwrap();
    let loaded = State::load(&mut &snapshot[..]).unwrap();
    assert_eq!((snapshot[0], loaded.digest()), (1, scene.state.digest()));
}

#[test]
fn a_failed_transaction_takes_its_advances_back() {
    let mut scene = Scene::new();
    scene.write(Write::CreateContainer(create("/empty", Perms::ALL, 4)));
    scene.write(created_with("/used", Perms::ALL, Numbers::new(1, 1, 1)));
    let before = ["/empty", "/used"].map(|path| scene.state.stat(path));
    let raise = |path| MultiOp::SetData(Numbers::new(5, 5, 5).request(path));
    let (path, version) = ("/missing".to_owned(), -1);
    scene.write(Write::Multi(vec![
        raise("/empty"),
        MultiOp::Create(create("/empty/child", Perms::ALL, 0)),
        raise("/used"),
        MultiOp::Delete(Delete { path, version }),
    ]));
    assert_eq!(["/empty", "/used"].map(|it| scene.state.stat(it)), before);
    assert_eq!(scene.state.reapable(1, 0, 10), [""; 0]);
}

#[test]
fn an_advance_is_refused_without_the_marker_the_permission_or_valid_numbers() {
    let mut scene = Scene::new();
    let (low, high) = (Numbers::new(1, 1, 1), Numbers::new(2, 2, 2));
    scene.write(created_with("/read-only", Perms::READ, low));
    scene.write(created_with("/open", Perms::ALL, low));
    scene.write(Write::Create(create("/ephemeral", Perms::ALL, 1)));
    let with_data = |data: &'static str| SetData {
        data: Some(data.into()),
        ..high.request("/open")
    };
    for (request, is_enabled, error) in [
        (high.request("/open"), false, OpError::NoNode),
        (high.request("/missing"), true, OpError::NoNode),
        (high.request("/read-only"), true, OpError::NoAuth),
        (high.request("/ephemeral"), true, OpError::BadArguments),
        (
            high.request("/zookeeper/quota"),
            true,
            OpError::BadArguments,
        ),
        (with_data("2 2"), true, OpError::BadArguments),
        (with_data("4294967295 2 2"), true, OpError::BadArguments),
        (
            with_data("2 2 18446744073709551615"),
            true,
            OpError::BadArguments,
        ),
    ] {
        let command = scene.propose(Write::SetData(request), is_enabled);
        assert_eq!(
            command.encode(0).unwrap()[0],
            if is_enabled { 5 } else { 1 }
        );
        assert_eq!(scene.apply(command).reply, Reply::Write(Err(error)));
    }
    assert_eq!(
        ["/read-only", "/open"].map(|it| scene.numbers(it)),
        [Some(low); 2]
    );
    let ordinary = scene.propose(Write::Create(create("/a", Perms::ALL, 0)), true);
    assert_eq!(ordinary.encode(0).unwrap()[0], 1);
}

#[test]
fn a_stored_marker_enables_advances_in_any_position_and_format_version() {
    let (low, high) = (Numbers::new(1, 1, 1), Numbers::new(2, 2, 2));
    let (marker, user) = (|id| Id::new("advance", id), || Id::new("sasl", "advance"));
    for (identities, version, expected) in [
        (vec![user(), marker("")], 1, high),
        (vec![marker("other"), user()], 5, high),
        (vec![user()], 5, low),
    ] {
        let mut scene = Scene::new();
        scene.write(created_with("/q", Perms::ALL, low));
        let action = Action::Write {
            session: scene.session,
            identities: identities.into(),
            write: Write::SetData(high.request("/q")),
            advances_enabled: false,
        };
        let mut stored = command(2, action).encode(0).unwrap().to_vec();
        stored[0] = version;
        scene.apply(Command::decode(&stored).unwrap());
        assert_eq!(scene.numbers("/q"), Some(expected));
    }
}

#[test]
fn the_stored_marker_still_matches_an_imported_acl() {
    let mut builder = StateBuilder::new();
    let imported = StoredCreate {
        path: "/q",
        data: None,
        acl: vec![Acl::accepted_elsewhere(Perms::ALL, Id::new("advance", ""))],
        kind: ZnodeKind::Persistent,
        zxid: Zxid(1),
        time_ms: 0,
        siblings_created: None,
    };
    builder.create(imported).unwrap();
    let (mut scene, numbers) = (Scene::of(builder.finish(Zxid(1))), Numbers::new(2, 2, 2));
    let command = scene.propose(Write::SetData(numbers.request("/q")), true);
    scene.apply(Command::decode(&command.encode(0).unwrap()).unwrap());
    assert_eq!(scene.numbers("/q"), Some(numbers));
}

#[test]
fn the_fifth_version_of_a_command_stays_as_it_is() {
    let (mut scene, numbers) = (Scene::new(), Numbers::new(451, 2, 9));
    let command = scene.propose(created_with("/q", Perms::ALL, numbers), true);
    let stored = include_bytes!("../formats/command-5.bin");
    assert_eq!(
        (stored[0], command.encode(0).unwrap()),
        (5, stored[..].into())
    );
    scene.apply(Command::decode(stored).unwrap());
    assert_eq!(scene.numbers("/q"), Some(numbers));
}

#[test]
fn the_sender_follows_a_command_without_changing_it() {
    let delete = Op::Delete(kv::Delete {
        keys: kv::Keys::with_prefix("/svc/".into()),
        wants_previous: false,
    });
    let command = command(1, Action::Kv(kv::Command::of_server(Request::Op(delete))));
    let sender = (IpAddr::from([192, 0, 2, 7]), 17);
    let stored = include_bytes!("../formats/command-2-sender.bin");
    assert_eq!(command.encode_from(0, Some(sender)).unwrap(), &stored[..]);
    let plain = command.encode(0).unwrap();
    assert!(stored.starts_with(&plain));
    assert_eq!(Command::decode(stored).unwrap(), command);
    assert_eq!(
        [&stored[..], &plain].map(Command::sender_of),
        [Some(sender), None]
    );
}
