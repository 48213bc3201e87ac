//! The ZooKeeper port: operations and four-letter words.

use std::fs;

use quorate_protocol::extension::{self, ExtendedRead, ExtendedWrite, Subtree};
use quorate_protocol::multi::{MultiOp, MultiResult, ReadOp};
use quorate_protocol::request::{self, PathOnly, SetWatches, Watched, WatchesOfType};
use quorate_protocol::{AclEntry, ErrorCode, OpCode, Perms, Request, Response, Stat, Xid, Zxid};
use quorate_state::Numbers;
use quorate_tests::client::{
    Connection, PERSISTENT, Reply, add_watch, authenticate, check, create, create_record,
    create_ttl, delete, delete_record, exists, get_data, request_frame, set_acl, set_data,
    set_record, sync,
};
use quorate_tests::http;
use quorate_tests::this_test::{assert_names, until};

use super::{Site, Who, rows};

const NO_AUTH: i32 = ErrorCode::NoAuth as i32;
const NO_LOGIN: i32 = ErrorCode::SessionClosedRequireSaslAuth as i32;
const LARGE: [u8; 8 << 10] = [b'x'; 8 << 10];

fn op_of(name: &str) -> OpCode {
    OpCode::every()
        .find(|op| format!("{op:?}") == name)
        .unwrap()
}

/// A znode that requests are about.
#[derive(Default)]
struct Subject {
    path: String,
    /// From before it was created.
    since: i64,
    stat: Stat,
    member_line: String,
}

fn request(op: OpCode, subject: &Subject) -> Request {
    let (name, path) = (&*subject.path, subject.path.clone());
    let sibling = format!("{name}-new");
    let record = create_record(&sibling, b"", PERSISTENT);
    let watched = Watched {
        path: path.clone(),
        watch: false,
    };
    let watches = SetWatches {
        relative_zxid: Zxid::ZERO,
        data: Vec::new(),
        exist: vec![sibling.clone()],
        child: Vec::new(),
    };
    let (read, write) = (Request::ExtendedRead, Request::ExtendedWrite);
    let (watch, limit, version) = (false, 10, -1);
    match op {
        OpCode::Create => Request::Create(record),
        OpCode::Create2 => Request::Create2(record),
        OpCode::CreateContainer => Request::CreateContainer(create_record(&sibling, b"", 4)),
        OpCode::CreateTtl => Request::CreateTtl(create_ttl(&sibling, b"", 5)),
        OpCode::CreateIfNotExists => write(ExtendedWrite::CreateIfNotExists(record)),
        OpCode::Delete => delete(name, version),
        OpCode::TryRemove => write(ExtendedWrite::TryRemove(delete_record(name, version))),
        OpCode::RemoveRecursive => write(ExtendedWrite::RemoveRecursive(Subtree { path, limit })),
        OpCode::SetData => set_data(name, b"", version),
        OpCode::SetAcl => set_acl(name, Who::ZooKeeperUser.acl(Perms::ALL)),
        OpCode::Check => Request::Multi(vec![check(name, version)]),
        OpCode::CheckNotExists => write(ExtendedWrite::CheckNotExists(request::Check {
            path,
            version: 7,
        })),
        OpCode::CheckStat => write(ExtendedWrite::CheckStat(extension::CheckStat {
            path,
            version,
            stat: subject.stat,
        })),
        OpCode::Multi => Request::Multi(vec![MultiOp::SetData(set_record(name, b"", version))]),
        OpCode::MultiRead => Request::MultiRead(vec![ReadOp::GetData(watched)]),
        OpCode::Exists => Request::Exists(watched),
        OpCode::GetData => Request::GetData(watched),
        OpCode::GetChildren => Request::GetChildren(watched),
        OpCode::GetChildren2 => Request::GetChildren2(watched),
        OpCode::GetAcl => Request::GetAcl(PathOnly { path }),
        OpCode::GetAllChildrenNumber => Request::GetAllChildrenNumber(PathOnly { path }),
        OpCode::GetChildrenPaginated => read(ExtendedRead::GetChildrenPaginated(
            extension::GetChildrenPaginated {
                path,
                limit,
                from: (Zxid::ZERO, 0),
                watch,
            },
        )),
        OpCode::GetChildrenAfter => read(ExtendedRead::GetChildrenAfter(
            extension::GetChildrenAfter {
                path,
                after: String::new(),
                limit,
                watch,
            },
        )),
        OpCode::FilteredList => read(ExtendedRead::FilteredList(extension::FilteredList {
            path,
            watch,
            kind: 0,
        })),
        OpCode::FilteredListWithStatsAndData => read(ExtendedRead::FilteredListWithStatsAndData(
            extension::ListWithData {
                path,
                watch,
                kind: 0,
                with_stats: true,
                with_data: true,
            },
        )),
        OpCode::ListRecursive => read(ExtendedRead::ListRecursive(Subtree { path, limit })),
        OpCode::GetChanges => read(ExtendedRead::GetChanges(extension::GetChanges {
            path,
            since: Zxid(subject.since),
            recursive: false,
            with_data: true,
        })),
        OpCode::GetEphemerals => Request::GetEphemerals(request::GetEphemerals { prefix: None }),
        // It changes nothing: the server is a member already.
        OpCode::Reconfig => Request::Reconfig(request::Reconfig {
            joining: Some(subject.member_line.clone()),
            leaving: None,
            new_members: None,
            config_version: -1,
        }),
        OpCode::AddWatch => add_watch(name, false),
        OpCode::CheckWatches => Request::CheckWatches(WatchesOfType {
            path,
            watcher_type: 3,
        }),
        OpCode::RemoveWatches => Request::RemoveWatches(WatchesOfType {
            path,
            watcher_type: 3,
        }),
        OpCode::SetWatches => Request::SetWatches(watches),
        OpCode::SetWatches2 => Request::SetWatches2(watches.into()),
        OpCode::Sync => sync(name),
        OpCode::Ping => Request::Ping,
        OpCode::WhoAmI => Request::WhoAmI,
        OpCode::Auth => authenticate("other:pw"),
        OpCode::Sasl => Request::Sasl(request::Sasl { token: None }),
        OpCode::CloseSession => Request::CloseSession,
    }
}

/// Returns false for a refusal. Any other failure means that the request has not reached its permission check.
#[track_caller]
fn is_served(reply: &Reply) -> bool {
    match &reply.result {
        Err(NO_AUTH) => false,
        Ok(Response::Multi(results)) => match results[0] {
            MultiResult::Error(error) => {
                assert_eq!(error, Some(ErrorCode::NoAuth));
                false
            }
            _ => true,
        },
        Ok(Response::Changes(changes)) => !changes.changes.is_empty(),
        Ok(_) => true,
        Err(code) => {
            assert_eq!(*code, ErrorCode::NoWatcher.code());
            true
        }
    }
}

fn proposals(site: &Site, id: u64) -> String {
    let page = http::get(site.admin(id), "/metrics").unwrap().body;
    let line = page
        .lines()
        .find(|line| line.starts_with("proposal_count "));
    line.unwrap().to_owned()
}

/// Repeats a request that is refused until the server has proposed nothing meanwhile, which includes its own commands.
#[track_caller]
fn refused_without_the_log(
    site: &Site,
    id: u64,
    client: &mut Connection,
    request: &Request,
) -> Reply {
    until(|| {
        let before = proposals(site, id);
        let reply = client.ask(request);
        (proposals(site, id) == before)
            .then_some(reply)
            .ok_or(format!("{:?} was proposed", request.op()))
    })
}

struct Subjects {
    superuser: Connection,
    count: usize,
    member_line: String,
}

impl Subjects {
    /// Creates a znode and its parent, on which only the ZooKeeper user has permissions.
    fn create(&mut self, name: &str, [on_parent, on_znode]: [Perms; 2]) -> Subject {
        self.count += 1;
        let parent = format!("/{}", self.count);
        let path = format!("{parent}/{name}");
        let with = |path: &str, perms| {
            Request::Create2(request::Create {
                acl: Who::ZooKeeperUser.acl(perms),
                ..create_record(path, b"", PERSISTENT)
            })
        };
        let replies = self
            .superuser
            .ask_all(&[with(&parent, on_parent), with(&path, on_znode)]);
        Subject {
            path,
            since: replies[0].zxid,
            stat: replies[1].stat().unwrap(),
            member_line: self.member_line.clone(),
        }
    }
}

#[test]
fn every_operation_needs_the_permission_in_its_row() {
    let site = Site::start(
        3,
        &[
            ("reconfigEnabled", "true"),
            ("extendedTypesEnabled", "true"),
        ],
    );
    let mut subjects = Subjects {
        superuser: site.connect(1, Who::ZooKeeperSuperuser),
        count: 0,
        member_line: site.0.member_line(1),
    };
    let none = Perms(0);
    let extension = request(OpCode::CheckNotExists, &subjects.create("z", [none; 2]));
    until(|| subjects.superuser.ask(&extension).result.map(drop));
    let mut clients = Who::ALL.map(|who| (who, site.connect(1, who)));
    for row in rows("Operations") {
        let op = op_of(&row[0]);
        let needed = match (&*row[1], op) {
            ("Nothing" | "Session", _) => [none; 2],
            ("READ" | "READ on each result", _) | ("As each operation", OpCode::MultiRead) => {
                [none, Perms::READ]
            }
            ("READ or ADMIN", _) => [none, Perms::READ | Perms::ADMIN],
            ("WRITE" | "WRITE on /zookeeper/config", _) | ("As each operation", OpCode::Multi) => {
                [none, Perms::WRITE]
            }
            ("ADMIN", _) => [none, Perms::ADMIN],
            ("CREATE on the parent", _) => [Perms::CREATE, none],
            ("DELETE on the parent", _) => [Perms::DELETE, none],
            ("DELETE on the parent and the subtree", _) => [Perms::DELETE; 2],
            _ => panic!("{row:?}"),
        };
        let all_others = needed.map(|perms| Perms(Perms::ALL.0 & !perms.0));
        for (is_granted, perms) in [(true, needed), (false, all_others)] {
            if op == OpCode::Reconfig {
                let acl = set_acl("/zookeeper/config", Who::ZooKeeperUser.acl(perms[1]));
                assert_eq!(subjects.superuser.ask(&acl).code(), 0);
            }
            for (who, client) in &mut clients {
                let reply = client.ask(&request(op, &subjects.create("z", perms)));
                let expected = needed == [none; 2]
                    || *who == Who::ZooKeeperSuperuser
                    || *who == Who::ZooKeeperUser && is_granted;
                assert_eq!(
                    is_served(&reply),
                    expected,
                    "{who:?} with {perms:?}: {row:?}"
                );
                if matches!(op, OpCode::CloseSession | OpCode::Sasl) {
                    *client = site.connect(1, *who);
                }
            }
        }
        if needed != [none; 2] {
            // Only a request within the row's size may be replicated.
            let name = "z".repeat(if row[3] == "Nothing" { 1 } else { 4 << 10 });
            let request = request(op, &subjects.create(&name, all_others));
            assert!(
                !is_served(&refused_without_the_log(
                    &site,
                    1,
                    &mut clients[0].1,
                    &request
                )),
                "{row:?}"
            );
        }
    }
}

#[test]
fn where_a_login_is_required_only_logins_are_served_or_read_before_it() {
    let site = Site::start(
        1,
        &[
            ("enforce.auth.enabled", "true"),
            ("enforce.auth.schemes", "digest"),
        ],
    );
    let subject = Subject {
        path: "/z".to_owned(),
        ..Subject::default()
    };
    for row in rows("Operations") {
        let op = op_of(&row[0]);
        let xid = if op == OpCode::Ping { Xid::PING.0 } else { 1 };
        let code_for = |bytes: &[u8]| {
            let mut client = site.connect(1, Who::Anonymous);
            client.expect_reply(xid, op);
            client.send_raw(bytes).unwrap();
            client.reply().code()
        };
        let mut frame = request_frame(xid, &request(op, &subject));
        assert_eq!(code_for(&frame) == NO_LOGIN, row[1] != "Nothing", "{row:?}");
        // The header of a long request, whose body never comes.
        frame[..4].copy_from_slice(&((64_u32 << 10) + 1).to_be_bytes());
        assert_eq!(code_for(&frame[..12]), NO_LOGIN, "{row:?}");
    }
    let mut client = site.connect(1, Who::Anonymous);
    let replies = client.ask_all(&[
        authenticate("tenant:pw"),
        set_data("/", &vec![0; 100_000], -1),
    ]);
    assert_eq!(replies[1].code(), 0);
}

#[test]
fn a_large_write_is_refused_like_a_small_one_and_audited() {
    let site = Site::start(1, &[("audit.enable", "true")]);
    let mut client = site.connect(1, Who::ZooKeeperUser);
    let requests = |data: &[u8]| {
        let denied = MultiOp::SetData(set_record("/", data, -1));
        [
            create("/denied", data, PERSISTENT),
            create("/missing/child", data, PERSISTENT),
            create("relative", data, PERSISTENT),
            create("/flags", data, 99),
            Request::Create(request::Create {
                acl: vec![AclEntry::new(Perms::ALL, "unknown", "")],
                ..create_record("/acl", data, PERSISTENT)
            }),
            set_data("/missing", data, -1),
            Request::Multi(vec![check("/", -1), denied.clone(), check("/", 7)]),
            Request::Multi(vec![check("/", 7), denied]),
        ]
    };
    for (small, large) in requests(b"").iter().zip(requests(&LARGE)) {
        let reply = refused_without_the_log(&site, 1, &mut client, &large);
        assert_eq!(reply.result, client.ask(small).result, "{small:?}");
    }
    let record = until(|| {
        let log = fs::read_to_string(site.0.data_dir(1).join("audit/audit.log")).unwrap();
        let mut records = log.lines().filter(|line| line.contains("/denied"));
        records
            .find(|line| !line.contains("zxid"))
            .map(str::to_owned)
            .ok_or(log.clone())
    });
    assert_names(&record, &["ann", "create", "failure"]);
}

#[test]
fn a_large_write_sees_the_writes_before_it_on_its_connection_and_on_other_servers() {
    let mut site = Site::start(3, &[]);
    let (leader, follower) = (site.0.leader().unwrap(), site.0.follower().unwrap());
    let mut client = site.connect(follower, Who::Administrator);
    let (read_only, all) = (
        Who::Administrator.acl(Perms::READ | Perms::ADMIN),
        Who::Administrator.acl(Perms::ALL),
    );
    let (requests, expected): (Vec<_>, Vec<_>) = [
        (create("/a", b"", PERSISTENT), 0),
        (create("/a/b", &LARGE, PERSISTENT), 0),
        (set_acl("/a", read_only.clone()), 0),
        (set_data("/a", &LARGE, -1), NO_AUTH),
        (exists("/a", false), 0),
        (set_data("/a", &LARGE, -1), NO_AUTH),
        (set_acl("/a", all.clone()), 0),
        (set_data("/a", &LARGE, 0), 0),
        (Request::Ping, 0),
        (get_data("/a", false), 0),
    ]
    .into_iter()
    .unzip();
    let replies = client.ask_all(&requests);
    assert_eq!(
        replies.iter().map(Reply::code).collect::<Vec<_>>(),
        expected
    );
    assert!(replies.is_sorted_by_key(|reply| reply.zxid));

    // An advance names a znode that does not exist.
    let advance = MultiOp::SetData(Numbers::new(9, 0, 0).request("/a"));
    let multi = Request::Multi(vec![advance, MultiOp::SetData(set_record("/a", &LARGE, 9))]);
    until(|| match client.ask(&multi).result {
        Ok(Response::Multi(results)) if matches!(results[1], MultiResult::SetData(_)) => Ok(()),
        other => Err(format!("{other:?}")),
    });

    let mut other = site.connect(leader, Who::Administrator);
    for _ in 0..10 {
        assert_eq!(client.ask(&set_acl("/a", read_only.clone())).code(), 0);
        site.0.freeze(follower).unwrap();
        assert_eq!(other.ask(&set_acl("/a", all.clone())).code(), 0);
        client.send(&set_data("/a", &LARGE, -1)).unwrap();
        site.0.thaw(follower).unwrap();
        assert_eq!(client.reply().code(), 0);
    }
}

#[test]
fn a_four_letter_word_needs_the_whitelist_unless_its_row_says_otherwise() {
    for whitelist in ["srvr", "*"] {
        let site = Site::start(1, &[("4lw.commands.whitelist", whitelist)]);
        for row in rows("Four-letter words") {
            // Only `stmk` reads the eight bytes of its mask.
            let mask = if row[0] == "stmk" { "12345678" } else { "" };
            let response = site.0.word(1, &format!("{}{mask}", row[0])).unwrap();
            let is_served = !response.contains("not in the whitelist");
            assert_eq!(
                is_served,
                whitelist == "*" || row[1] == "Nothing",
                "{row:?}: {response}"
            );
        }
    }
}
