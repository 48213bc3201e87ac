//! Listings and metrics name only the paths that their reader may read.

use std::net::SocketAddr;

use quorate_protocol::Perms;
use quorate_tests::client::{Connection, EPHEMERAL, SEQUENTIAL, create, delete, exists, set_acl};
use quorate_tests::etcd::base64;
use quorate_tests::http;
use quorate_tests::this_test::{assert_has, until};
use serde_json::json;

use super::{Site, Who, header};

const PAGES: [&str; 6] = [
    "/commands/dump",
    "/commands/watches",
    "/commands/watches_by_path",
    "/commands/monitor",
    "/commands/limits",
    "/metrics",
];
const WORDS: [&str; 4] = ["dump", "wchc", "wchp", "mntr"];
/// The names of Curator and kazoo, whose holders do not wait for each other.
const CONTENDERS: [&str; 2] = ["_c_0b9a3c55-7c4b-4e0e-8c8a-111111111111-lock-", "a__lock__"];

fn site(settings: &[(&str, &str)]) -> Site {
    let mut all = vec![("4lw.commands.whitelist", "*")];
    all.extend(settings);
    Site::start(1, &all)
}

fn page(site: &Site, who: Who, path: &str) -> String {
    let head = header(site.authorization(who).as_deref());
    let response = http::ask(site.admin(1), path, &head, None).unwrap();
    assert_eq!(response.status, 200, "{path}");
    response.body
}

/// Returns the labels and values of the series of a metric.
fn series<'a>(page: &'a str, name: &str) -> Vec<&'a str> {
    let lines = page.lines();
    lines
        .filter_map(|line| line.strip_prefix(name)?.strip_prefix('{'))
        .collect()
}

/// Creates a contended and watched lock with open ACLs below `/public` and `/private`. Only one user may read `/private`.
fn contend(site: &Site) -> Connection {
    let mut owner = site.connect(1, Who::ZooKeeperSuperuser);
    for top in ["/public", "/private"] {
        let mut requests = vec![create(top, b"", 0), create(&format!("{top}/lock"), b"", 0)];
        for name in CONTENDERS {
            let path = format!("{top}/lock/{name}");
            requests.push(create(&path, b"", EPHEMERAL | SEQUENTIAL));
        }
        assert!(owner.ask_all(&requests).iter().all(|it| it.code() == 0));
        owner.ask(&exists(&format!("{top}/lock"), true));
        owner.ask(&exists(&format!("{top}/absent/child"), true));
        let head = header(site.authorization(Who::Administrator).as_deref());
        let limit = format!("/commands/set_limits?path={top}/lock&requests=1000");
        let set = http::ask(site.admin(1), &limit, &head, Some("")).unwrap();
        assert_eq!(set.status, 200);
    }
    let closed = set_acl("/private", Who::ZooKeeperUser.acl(Perms::READ));
    assert_eq!(owner.ask(&closed).code(), 0);
    until(|| {
        let metrics = page(site, Who::Anonymous, "/metrics");
        (series(&metrics, "quorate_lock_conflict").len() == 2)
            .then_some(())
            .ok_or(metrics)
    });
    owner
}

#[test]
fn protected_paths_are_hidden_and_their_rows_and_series_remain() {
    let mut site = site(&[]);
    let ip = site.admin(1).ip();
    site.0.stop(1).unwrap();
    site.0.set(
        "metricsProvider.className",
        "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
    );
    site.0.set("metricsProvider.httpHost", &ip.to_string());
    site.0.start().unwrap();
    let _owner = contend(&site);

    let scraped = until(|| http::get(SocketAddr::new(ip, 7000), "/metrics")).body;
    let pages = PAGES.map(|path| page(&site, Who::Anonymous, path));
    let words = WORDS.map(|word| site.0.word(1, word).unwrap());
    for text in pages.iter().chain(&words).chain([&scraped]) {
        assert!(!text.contains("private"), "{text}");
        assert!(
            text.contains("public") && text.contains("hidden-"),
            "{text}"
        );
    }
    assert_eq!(words[0].matches("\t/").count(), 4, "{}", words[0]);
    for name in ["quorate_lock_conflict", "quorate_lock_contenders"] {
        let all = series(&scraped, name);
        assert_eq!(all.len(), 2, "{all:?}");
        assert!(all.iter().all(|it| !it.ends_with(" 0")), "{all:?}");
        assert_eq!(all, series(&pages[5], name), "an alias is stable");
    }

    for path in PAGES {
        assert_has(&page(&site, Who::ZooKeeperSuperuser, path), "private");
    }
    assert_has(&page(&site, Who::ZooKeeperUser, PAGES[0]), "/private/lock");
    assert!(!page(&site, Who::Administrator, PAGES[0]).contains("private"));
}

#[test]
fn no_path_is_hidden_if_acls_are_not_enforced() {
    let site = site(&[("skipACL", "yes")]);
    let _owner = contend(&site);
    for path in PAGES {
        assert_has(&page(&site, Who::Anonymous, path), "private");
    }
}

#[test]
fn the_metrics_of_a_deleted_lock_stay_hidden_only_if_it_was_protected() {
    let site = site(&[]);
    let mut owner = site.connect(1, Who::ZooKeeperSuperuser);
    owner.ask(&create("/locks", b"", 0));
    for lock in ["/locks/public", "/locks/private"] {
        owner.ask(&create(lock, b"", 0));
        if lock.ends_with("private") {
            owner.ask(&set_acl(lock, Who::ZooKeeperUser.acl(Perms::ALL)));
        }
        let contender = create(&format!("{lock}/a__lock__"), b"", EPHEMERAL | SEQUENTIAL);
        for created in owner.ask_all(&[contender.clone(), contender]) {
            owner.ask(&delete(created.path().unwrap(), -1));
        }
        assert_eq!(owner.ask(&delete(lock, -1)).code(), 0);
    }
    let metrics = page(&site, Who::Anonymous, "/metrics");
    assert_eq!(series(&metrics, "quorate_lock_handovers_total").len(), 2);
    assert!(metrics.contains("/locks/public") && !metrics.contains("private"));
}

#[test]
fn etcd_authentication_hides_the_names_of_keys() {
    let site = site(&[]);
    let root = site
        .gateway()
        .with("Authorization", &site.gateway().log_in());
    let put = json!({ "key": base64("/private/keys/a") });
    for path in ["/metrics", "/commands/usage"] {
        until(|| {
            root.succeed("kv/put", &put);
            let text = page(&site, Who::Anonymous, path);
            assert!(!text.contains("private"), "{text}");
            text.contains("hidden-").then_some(()).ok_or(text)
        });
    }
    assert_has(
        &page(&site, Who::ZooKeeperSuperuser, "/metrics"),
        "etcd:/private/keys",
    );
}
