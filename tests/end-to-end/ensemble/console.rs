//! The console without a browser: who may see and do what. `tests/end-to-end/browser/run.py` has a browser.

use std::net::SocketAddr;

use quorate_protocol::{AclEntry, Id, Perms};
use quorate_tests::client::{Connection, authenticate, create, get_data, set_acl};
use quorate_tests::http::{self, Answer};
use quorate_tests::this_test::{assert_has, until};

use crate::ensemble::health::{admin_address, with_admin_ports};

fn between<'a>(text: &'a str, before: &str, after: char) -> &'a str {
    let (_, rest) = text
        .split_once(before)
        .unwrap_or_else(|| panic!("no {before} in {text}"));
    rest.split(after).next().unwrap()
}

struct Browser {
    address: SocketAddr,
    head: String,
}

impl Browser {
    fn get(&self, view: &str) -> Answer {
        http::ask(self.address, &format!("/console/{view}"), &self.head, None).unwrap()
    }

    fn post(&self, view: &str, form: &str) -> Answer {
        http::ask(
            self.address,
            &format!("/console/{view}"),
            &self.head,
            Some(form),
        )
        .unwrap()
    }

    fn log_in(&mut self, form: &str) {
        let cookie = self.post("login", form);
        self.head = format!("Cookie: {}\r\n", between(&cookie.head, "set-cookie: ", ';'));
    }

    /// Sends the form of an action.
    fn act(&self, action: &str, fields: &str) -> Answer {
        let token = between(&self.get("").body, "name=\"token\" value=\"", '"').to_owned();
        self.post(
            &format!("act?do={action}"),
            &format!("token={token}&{fields}"),
        )
    }

    fn sees(&self, view: &str, text: &str) {
        until(|| {
            Some(self.get(view).body)
                .filter(|body| !body.contains(text))
                .map_or(Ok(()), Err)
        });
    }
}

#[test]
fn the_console_shows_zones_round_trips_and_the_drain_of_another_server() {
    let Some(ensemble) = with_admin_ports(3) else {
        return;
    };
    let mut ensemble = ensemble.with("quorate.zone", "2:far-west");
    ensemble.start().unwrap();
    let browser = Browser {
        address: admin_address(&ensemble, 1),
        head: String::new(),
    };
    browser.sees("", "far-west");
    browser.sees("", "to 3: ");
    assert!(!browser.get("").body.contains("drained"));
    assert!(ensemble.quorate(2, "drain", &[]).unwrap().success);
    browser.sees("", "follower, drained");
}

#[test]
fn the_console_shows_the_whole_ensemble_and_changes_it_only_for_who_may() {
    let Some(mut ensemble) = with_admin_ports(3) else {
        return;
    };
    let leader = ensemble.start().unwrap();
    let others = ensemble.others(leader);
    let mut browser = Browser {
        address: admin_address(&ensemble, others[0]),
        head: String::new(),
    };
    let mut ann = Connection::open(ensemble.address(others[1]), 30_000).unwrap();
    let anns = AclEntry::new(
        Perms::ALL,
        "digest",
        &Id::digest("ann:sécret".as_bytes()).id,
    );
    let carls = AclEntry::new(Perms::ALL, "digest", &Id::digest(b"carl:pw").id);
    for request in [
        authenticate("ann:sécret"),
        create("/<i>", b"</pre><script>", 0),
        create("/lock", b"", 0),
        create("/lock/a__lock__", b"first", 3),
        create("/lock/b__lock__", b"second", 3),
        create("/closed", b"confidential", 0),
        set_acl("/closed", vec![anns.clone()]),
        create("/hidden", b"", 0),
        create("/hidden/a__lock__", b"", 3),
        set_acl("/hidden", vec![anns.clone()]),
        set_acl(
            "/",
            vec![anns, carls, AclEntry::new(Perms::READ, "world", "anyone")],
        ),
    ] {
        assert_eq!(ann.ask(&request).code(), 0);
    }

    browser.sees("", "all servers responding");
    browser.sees("sessions", &ann.session().id.to_string());
    // This visitor is on loopback, like any that comes through a local proxy.
    for view in [
        "tree",
        "outline",
        "search?text=a",
        "locks",
        "lock?path=/lock",
        "lock-history",
        "keys",
        "changes",
        "ensembles",
    ] {
        assert_eq!(browser.get(view).status, 403, "{view}");
    }
    assert!(!browser.get("sessions").body.contains("digest:ann"));
    for action in ["act?do=delete&path=/lock", "export"] {
        assert_has(&browser.get(action).head, "location: login?next=");
    }
    assert_has(
        &browser.post("act?do=delete&path=/lock", "znodes=9").head,
        "location: login",
    );
    assert_eq!(browser.post("login", "user=bob&password=any").status, 403);

    // ACLs apply to an administrator too.
    browser.log_in("user=carl&password=pw");
    browser.sees("sessions", "digest:ann<");
    browser.sees("locks", "<b><bdi>first</bdi></b>");
    // Whether a guess is right or not.
    for guess in ["hid", "hit"] {
        browser.sees(&format!("locks?text={guess}"), "permission to read 1 more");
    }
    browser.sees("lock-history", "first");
    assert!(!browser.get("lock-history").body.contains("/hidden"));
    assert_has(&browser.get("outline?path=/").body, "outline?path=/lock");
    let markup = browser.get("tree?path=/%3Ci%3E");
    assert_has(&markup.body, "&lt;/pre&gt;&lt;script&gt;");
    assert_has(&markup.head, "default-src 'none'");
    assert!(!markup.body.contains("<i>"), "{}", markup.body);
    assert_eq!(browser.get("tree?path=/closed").status, 403);
    let unknown = browser.get("lokcs");
    assert_eq!(unknown.status, 404);
    assert_has(&unknown.body, "<nav");
    assert_has(
        &browser.get("search?text=confidential&data").body,
        "0 found",
    );
    assert!(
        !browser
            .get("changes?kind=changed")
            .body
            .contains("confidential")
    );

    browser.log_in("user=ann&password=s%C3%A9cret");
    assert_has(&browser.get("tree?path=/closed").body, "confidential");
    assert_eq!(
        browser
            .post("act?do=edit&path=/closed", "token=&version=0&data=x")
            .status,
        403
    );
    assert_eq!(
        browser
            .act("edit&path=/closed", "version=0&data=new")
            .status,
        303
    );
    assert_eq!(
        browser
            .act("edit&path=/closed", "version=0&data=late")
            .status,
        409
    );
    assert_eq!(browser.act("delete&path=/lock", "znodes=2").status, 409);
    assert_has(
        &browser.get("act?do=delete&path=/lock").body,
        "lock?path=/lock",
    );
    let revoke = browser.act("revoke&path=/lock&holder=/lock/a__lock__0000000000", "");
    assert_eq!(revoke.status, 409, "kazoo does not read requests");
    browser.sees("lock?path=/lock", "do=end_session");
    for (form, status) in [("data={1", 400), ("data={1&unchecked", 303)] {
        assert_eq!(
            browser
                .act("edit&path=/lock", &format!("version=0&{form}"))
                .status,
            status,
            "{form}"
        );
    }
    for (acl, status) in [
        ("world:anyone", 400),
        ("world:anyone:cdrwa%0D%0Aip:10.0.0.0/8:r", 303),
        ("world:anyone:r", 409),
    ] {
        assert_eq!(
            browser
                .act("acl&path=/lock", &format!("version=0&acl={acl}"))
                .status,
            status,
            "{acl}"
        );
    }
    browser.sees("tree?path=/lock", "ip:10.0.0.0/8");
    for (form, status) in [("znodes=9", 409), ("znodes=9&break_locks", 303)] {
        assert_eq!(
            browser.act("delete&path=/lock", form).status,
            status,
            "{form}"
        );
    }
    let exported = browser.get("export?path=/closed");
    assert_has(&exported.body, r#""text":"new""#);
    assert_has(&exported.head, "tree-closed.jsonl");
    // A server that stands still for a moment misses its turn.
    until(|| {
        let moved = browser.act(&format!("move_leader&to={}", others[1]), "");
        let page = browser.get("").body;
        let is_so =
            moved.status == 303 && page.contains(&format!("Server {} is the leader", others[1]));
        is_so.then_some(()).ok_or(moved.body + &page)
    });

    // The login ends with the right that it rested on.
    assert_eq!(ann.ask(&set_acl("/", vec![AclEntry::open()])).code(), 0);
    browser.sees("", "Your login has expired");
    assert_eq!(
        ann.ask(&get_data("/closed", false)).data(),
        Some(&b"new"[..])
    );
    ensemble.kill(leader);
    browser.sees("", "2 of 3 servers responding");
}

#[test]
fn where_clients_have_to_log_in_so_have_visitors_and_the_key_will_do() {
    let Some(ensemble) = with_admin_ports(1) else {
        return;
    };
    let mut ensemble = ensemble
        .with("enforce.auth.enabled", "true")
        .with("enforce.auth.schemes", "digest");
    ensemble.start().unwrap();
    let mut browser = Browser {
        address: admin_address(&ensemble, 1),
        head: String::new(),
    };
    let key = until(|| std::fs::read_to_string(ensemble.data_dir(1).join("admin-access")));
    assert_eq!(browser.get("tree").status, 403);
    let refused = browser.get("login?key=wrong");
    assert!(refused.status == 403 && !refused.head.contains("set-cookie"));
    browser.log_in(&format!("password={}", key.trim().replace(' ', "+")));
    assert_eq!(
        browser.act("create&path=/", "name=a&data=00+ff&hex").status,
        303
    );
    assert_has(&browser.get("tree?path=/a").body, "000000  00 ff");

    ensemble.stop(1).unwrap();
    ensemble.set("quorate.console", "false");
    ensemble.start().unwrap();
    assert_eq!(browser.get("").status, 404);
}
