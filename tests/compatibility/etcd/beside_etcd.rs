//! etcd and Quorate are asked the same, and have to answer the same.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use quorate_ports::reserve_port;
use quorate_tests::ensemble::Ensemble;
use quorate_tests::environment::isolated;
use quorate_tests::prerequisites::{Need, require};
use quorate_tests::process::Process;
use quorate_tests::this_test::{assert_has, number as variable};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::members::program;
use quorate_tests::etcd::{Gateway, base64, ensemble, revision, started};

pub(crate) struct Both {
    pub(crate) etcd: Gateway,
    pub(crate) quorate: Gateway,
    pub(crate) servers: (Process, Ensemble),
}

impl Both {
    pub(crate) fn start() -> Self {
        require(&[Need::Etcd]);
        Self::with(isolated("etcd"), ensemble(1))
    }

    /// `command` runs some version of etcd, and `ours` has not been started.
    pub(crate) fn with(mut command: Command, ours: Ensemble) -> Self {
        let ours = started(ours);
        let address = || SocketAddr::from((Ipv4Addr::LOCALHOST, reserve_port()));
        let (clients, peers, folder) = (address(), address(), ours.folder(1));
        let flags = format!(
            "--data-dir=etcd --listen-client-urls=http://{clients} --advertise-client-urls=http://{clients} \
             --listen-peer-urls=http://{peers} --initial-advertise-peer-urls=http://{peers} \
             --initial-cluster=default=http://{peers} --bcrypt-cost=4"
        );
        command.args(flags.split(' ')).current_dir(&folder);
        let process = Process::start("etcd", command, &folder.join("etcd.log")).expect("it starts");
        let etcd = Gateway::at(clients);
        etcd.until_healthy();
        Self {
            etcd,
            quorate: Gateway::of(&ours, 1),
            servers: (process, ours),
        }
    }

    #[track_caller]
    pub(crate) fn call(&self, call: &str, request: &Value) -> Value {
        let [theirs, ours] = [&self.etcd, &self.quorate].map(|server| {
            let mut response = comparable(server.call(call, request));
            // etcd 3.6 has dropped this copy of the message, which older clients read.
            if response.get("message").is_some() {
                response["error"] = response["message"].clone();
            }
            response
        });
        assert_eq!(ours, theirs, "{call} {request}");
        ours
    }
}

/// Without what names the server.
fn comparable(mut value: Value) -> Value {
    match &mut value {
        Value::Object(fields) => {
            fields.retain(|name, _| {
                !["cluster_id", "member_id", "raft_term", "details"].contains(&name.as_str())
            });
            // Of a nested transaction, etcd leaves it empty.
            if let Some(Value::Object(nested)) = fields.get_mut("response_txn") {
                nested.remove("header");
            }
            fields
                .values_mut()
                .for_each(|field| *field = comparable(field.take()));
        }
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| *item = comparable(item.take())),
        _ => {}
    }
    value
}

struct Draw {
    random: SmallRng,
    revision: i64,
    keys_only: bool,
}

impl Draw {
    fn of<T: Copy>(&mut self, values: &[T]) -> T {
        *values.choose(&mut self.random).expect("there are some")
    }

    fn rarely(&mut self) -> bool {
        self.random.random_ratio(1, 6)
    }

    fn key(&mut self) -> String {
        base64(self.of(&["a", "a/", "a/1", "a/2", "b", "b\0", "c", "d"]))
    }

    fn end(&mut self) -> String {
        base64(self.of(&["", "", "", "\0", "a0", "c"]))
    }

    /// In a transaction etcd takes a negative one for compacted, and elsewhere for now.
    fn revision(&mut self) -> i64 {
        (self.revision + self.of(&[-9, -3, -2, -1, 0, 1])).max(1)
    }

    /// etcd 3.4 filters, or sorts by anything but the key, only after the limit, unless it is given an order.
    fn range(&mut self) -> Value {
        let mut range = json!({ "key": self.key(), "range_end": self.end(), "limit": self.of(&[0, 0, 1, 2]),
            "keys_only": self.rarely() && self.keys_only, "count_only": self.rarely() });
        if self.rarely() {
            range["revision"] = self.revision().into();
        }
        if self.rarely() {
            let filter = self.of(&[
                "min_mod_revision",
                "max_mod_revision",
                "min_create_revision",
                "max_create_revision",
            ]);
            range[filter] = self.revision().into();
        }
        if self.rarely() {
            range["sort_order"] = self.of(&["ASCEND", "DESCEND"]).into();
            range["sort_target"] = self
                .of(&["KEY", "VERSION", "CREATE", "MOD", "VALUE"])
                .into();
        }
        range
    }

    fn put(&mut self) -> Value {
        json!({ "key": self.key(), "value": base64(self.of(&["", "x", "y"])), "lease": self.of(&[0, 0, 0, 1, 2]),
            "prev_kv": self.rarely(), "ignore_value": self.rarely() && self.rarely(), "ignore_lease": self.rarely() })
    }

    fn delete(&mut self) -> Value {
        // etcd 3.4 finds no duplicate in a put after a delete that has no end.
        json!({ "key": self.key(), "range_end": base64(self.of(&["", "", "a0", "c"])), "prev_kv": self.rarely() })
    }

    fn compare(&mut self) -> Value {
        let (target, field, value): (_, _, Value) = match self.random.random_range(0..5) {
            0 => ("VERSION", "version", self.of(&[0, 1, 2]).into()),
            1 => (
                "CREATE",
                "create_revision",
                (self.of(&[0, 1]) * self.revision()).into(),
            ),
            2 => ("MOD", "mod_revision", self.revision().into()),
            3 => ("VALUE", "value", base64(self.of(&["", "x", "y"])).into()),
            _ => ("LEASE", "lease", self.of(&[0, 1]).into()),
        };
        json!({ "key": self.key(), "range_end": self.end(), "target": target, field: value,
            "result": self.of(&["EQUAL", "GREATER", "LESS", "NOT_EQUAL"]) })
    }

    /// With one kind of fault at most, as the order in which they are found is nobody's rule.
    fn txn(&mut self, may_nest: bool) -> Value {
        let ops = |draw: &mut Self| -> Vec<Value> {
            let count = draw.of(&[0, 1, 2, 3]);
            let op = |_| match draw.random.random_range(0..4) {
                0 => {
                    json!({ "request_put": { "key": draw.key(), "value": base64("t"), "prev_kv": draw.rarely() } })
                }
                1 => json!({ "request_delete_range": draw.delete() }),
                _ => json!({ "request_range": draw.range() }),
            };
            let ops = (0..count).map(op).collect();
            match may_nest && draw.rarely() {
                true => vec![
                    json!({ "request_txn": draw.txn(false) }),
                    json!({ "request_range": draw.range() }),
                ],
                false => ops,
            }
        };
        let compare: Vec<Value> = (0..self.of(&[0, 1, 1, 2]))
            .map(|_| self.compare())
            .collect();
        json!({ "compare": compare, "success": ops(self), "failure": ops(self) })
    }
}

/// `QUORATE_REQUESTS` makes it longer, and `QUORATE_SEED` draws others.
#[test]
fn requests_drawn_by_chance_get_the_same_answers_and_make_the_same_events() {
    compare_random_requests(&Both::start(), true);
}

/// Without `keys_only`, for which etcd 3.7 omits the lease, unlike earlier releases and Quorate.
#[test]
fn random_requests_get_the_responses_and_events_of_etcd_3_7() {
    compare_random_requests(&Both::with(program("etcd"), ensemble(1)), false);
}

fn compare_random_requests(both: &Both, keys_only: bool) {
    let everything = json!({ "key": base64("\0"), "range_end": base64("\0"), "prev_kv": true });
    let mut draw = Draw {
        random: SmallRng::seed_from_u64(variable("QUORATE_SEED").unwrap_or(1)),
        revision: 1,
        keys_only,
    };
    for _ in 0..variable("QUORATE_REQUESTS").unwrap_or(1_000) / 100 {
        let mut watches = [&both.etcd, &both.quorate].map(|server| server.watch(&everything));
        for _ in 0..100 {
            let (call, request) = match draw.random.random_range(0..20) {
                0..5 => ("kv/put", draw.put()),
                5..9 => ("kv/range", draw.range()),
                9 => ("kv/deleterange", draw.delete()),
                10 => ("lease/grant", json!({ "ID": draw.of(&[1, 2]), "TTL": 600 })),
                11 => ("lease/revoke", json!({ "ID": draw.of(&[1, 2]) })),
                _ => ("kv/txn", draw.txn(true)),
            };
            draw.revision = draw.revision.max(revision(&both.call(call, &request)));
        }
        let last = revision(&both.call("kv/put", &json!({ "key": base64("last") })));
        let [theirs, ours] = watches.each_mut().map(|watch| watch.events_up_to(last));
        assert_eq!(ours, theirs);
        both.call("kv/compaction", &json!({ "revision": draw.revision() }));
    }
}

/// Words for `etcdctl`, and after `<` its input with `|` for the ends of lines.
const SCRIPT: &str = "\
put a 1
put a 2 --prev-kv
put a/b 3
put c --ignore-value
put c 4 --lease=7b
get a --prefix
get a --rev=2
get a --rev=99
get a --from-key --order=DESCEND --limit=1
get a z --keys-only --consistency=s
txn<value(\"a\") = \"2\"||put b 5|get b||del a||
txn<mod(\"a\") > \"9\"||put b 6||put b 7|put b 8||
del a --prefix --prev-kv
compaction 3
compaction 3
get a --rev=2
get a --rev=3
watch a --rev=2
lease revoke 7b
lease timetolive 7b
lease keep-alive --once 7b
lease list
lock door echo in
get door --prefix
alarm list
auth enable
user add root:secret
role add root
user add root:again
user grant-role root root
user add bob:word
role add app
role add app
role grant-permission app readwrite app/ --prefix
role grant-permission app read b
role grant-permission none read b
user grant-role bob none
user grant-role bob app
user get bob --detail
role get app
user list
role list
auth enable
get b
get b --user=bob:wrong
get b --user=bob:word
get b --from-key --user=bob:word
put b 9 --user=bob:word
put app/x 9 --user=bob:word
txn --user=bob:word<||get app/x||del b||
user get bob --user=bob:word
user get root --user=bob:word
role get app --user=bob:word
user list --user=bob:word
user delete root --user=root:secret
user revoke-role root root --user=root:secret
role revoke-permission app c --user=root:secret
role revoke-permission app b --user=root:secret
get b --user=bob:word
user passwd bob --interactive=false --user=root:secret<new|
get app/x --user=bob:word
get app/x --user=bob:new
user revoke-role bob app --user=root:secret
user revoke-role bob app --user=root:secret
role delete app --user=root:secret
user delete bob --user=root:secret
auth disable --user=root:secret
get app/x";

#[test]
fn etcdctl_prints_the_same() {
    let both = Both::start();
    for line in SCRIPT.lines() {
        let (words, input) = line.split_once('<').unwrap_or((line, ""));
        let [theirs, ours] = [&both.etcd, &both.quorate].map(|server| {
            let done = server.etcdctl(words, &input.replace('|', "\n"));
            // Its library logs each failure with a time and an address.
            let said: Vec<&str> = done
                .stderr
                .lines()
                .filter(|line| !line.starts_with('{'))
                .collect();
            (done.code, done.stdout, said.join("\n"))
        });
        assert_eq!(ours, theirs, "{line}");
    }
    assert!(both.quorate.get("app/x").is_some(), "bob was let in");
    for (words, expected) in [
        ("endpoint health --cluster", "is healthy"),
        ("endpoint status", "3.7.4"),
        ("endpoint hashkv", ":2379, "),
        ("member list", "1, started, server.1, "),
        ("defrag", "Finished"),
        ("lease grant 1", "granted with TTL(2s)"),
        ("member remove 1", "etcd.reconfigEnabled"),
    ] {
        let done = both.quorate.etcdctl(words, "");
        assert_has(&(done.stdout + &done.stderr), expected);
    }
}

#[test]
fn locks_and_elections_of_the_server_have_the_same_keys_and_answers() {
    let both = Both::start();
    let name = base64("post");
    for id in [26, 27] {
        both.call("lease/grant", &json!({ "ID": id, "TTL": 600 }));
    }
    both.call("election/leader", &json!({ "name": name }));
    both.call("election/campaign", &json!({ "name": name, "lease": 99 }));
    let won = both.call(
        "election/campaign",
        &json!({ "name": name, "lease": 26, "value": base64("one") }),
    );
    let proclaim = json!({ "leader": won["leader"], "value": base64("two") });
    for (call, request) in [
        ("proclaim", &proclaim),
        ("leader", &json!({ "name": name })),
        ("resign", &json!({ "leader": won["leader"] })),
        ("proclaim", &proclaim),
        ("proclaim", &json!({})),
    ] {
        both.call(&format!("election/{call}"), request);
    }
    let held = both.call("lock/lock", &json!({ "name": name, "lease": 27 }));
    both.call("lock/unlock", &json!({ "key": held["key"] }));
}

#[test]
fn watches_that_cannot_be_are_refused_alike() {
    let both = Both::start();
    let create = |request: Value| json!({ "create_request": request }).to_string();
    let requests = [
        create(json!({ "key": base64("b"), "range_end": base64("a") })),
        create(json!({ "key": base64("a"), "watch_id": 1 })),
        create(json!({ "key": base64("a"), "watch_id": 1 })),
        create(json!({ "key": base64("a") })),
        create(json!({ "key": base64("a") })),
        json!({ "cancel_request": { "watch_id": 7 } }).to_string(),
        json!({ "cancel_request": { "watch_id": 1 } }).to_string(),
    ];
    let [theirs, ours] = [&both.etcd, &both.quorate].map(|server| {
        let mut lines = server
            .begin("watch", &requests.concat())
            .expect("a connection");
        [(); 6].map(|()| comparable(lines.next()))
    });
    assert_eq!(ours, theirs);
}
