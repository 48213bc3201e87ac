//! The admin port: commands, pages and the console.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;
use std::{fs, thread};

use quorate_tests::etcd::base64;
use quorate_tests::http;
use quorate_tests::this_test::assert_has;
use serde_json::json;

use super::{Site, Who, header, rows};

/// Returns the status and the head of the response to a request whose announced body never comes.
fn without_body(site: &Site, method: &str, path: &str, head: &str) -> (u16, String) {
    let mut socket = TcpStream::connect(site.admin(1)).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    let request = format!(
        "{method} {path} HTTP/1.0\r\nHost: localhost\r\n{head}Content-Length: 1000000\r\n\r\n"
    );
    socket.write_all(request.as_bytes()).unwrap();
    let mut response = Vec::new();
    socket.read_to_end(&mut response).unwrap();
    let response = String::from_utf8_lossy(&response).into_owned();
    (response[9..12].parse().unwrap(), response)
}

#[test]
fn every_command_and_page_needs_the_authority_in_its_row() {
    let site = &Site::start(1, &[]);
    let heads = Who::ALL.map(|who| (who, header(site.authorization(who).as_deref())));
    for row in rows("Pages on the admin port") {
        for (who, head) in &heads {
            let (status, _) = without_body(site, "GET", &row[0], head);
            assert_eq!((status, &*row[1]), (200, "Nothing"), "{who:?} {row:?}");
        }
    }
    let walk = |who: Who, head: &str| {
        for row in rows("Commands") {
            let is_allowed = match &*row[2] {
                // This test is a local client.
                "Nothing" | "Local client or administrator" => true,
                "Administrator" => matches!(who, Who::Administrator | Who::ZooKeeperSuperuser),
                "Administrator of both" => who == Who::ZooKeeperSuperuser,
                _ => panic!("{row:?}"),
            };
            for name in row[0].split(", ") {
                let (status, response) =
                    without_body(site, &row[1], &format!("/commands/{name}"), head);
                assert!(
                    status != 405 && !response.contains("Unknown command"),
                    "{response}"
                );
                assert_eq!(
                    !matches!(status, 401 | 403),
                    is_allowed,
                    "{who:?} {row:?}: {status}"
                );
            }
        }
    };
    // Concurrently, because the server pauses after wrong passwords.
    thread::scope(|scope| {
        for (who, head) in &heads {
            scope.spawn(|| walk(*who, head));
        }
    });
}

/// Returns the header with the cookie, if the login is accepted.
fn log_in(site: &Site, who: Who) -> Option<String> {
    let (user, password) = who.credentials()?;
    let form = format!("user={user}&password={password}");
    let response = http::ask(site.admin(1), "/console/login", "", Some(&form)).unwrap();
    let (_, cookie) = response.head.split_once("set-cookie: ")?;
    Some(format!("Cookie: {}\r\n", cookie.split(';').next()?))
}

#[test]
fn every_console_route_needs_the_login_in_its_row() {
    let site = Site::start(1, &[]);
    let root = site
        .gateway()
        .with("Authorization", &site.gateway().log_in());
    root.succeed("lease/grant", &json!({ "ID": 1, "TTL": 6000 }));
    root.succeed(
        "lock/lock",
        &json!({ "name": base64("secret-key"), "lease": 1 }),
    );
    for who in Who::ALL {
        let cookie = log_in(&site, who);
        let is_administrator = matches!(who, Who::Administrator | Who::ZooKeeperSuperuser);
        assert_eq!(cookie.is_some(), is_administrator, "{who:?}");
        let head = cookie.unwrap_or_else(|| header(site.authorization(who).as_deref()));
        for proxy in ["", "X-Forwarded-For: 192.0.2.1\r\n"] {
            let head = format!("{head}{proxy}");
            for row in rows("Console") {
                let is_allowed = match &*row[2] {
                    "Nothing" => true,
                    "Reader of keys" => who == Who::ZooKeeperSuperuser,
                    "Reader" | "Administrator" => is_administrator,
                    _ => panic!("{row:?}"),
                };
                let (status, response) = match (&*row[1], is_allowed) {
                    ("POST", true) => {
                        let response = http::ask(site.admin(1), &row[0], &head, Some("")).unwrap();
                        (response.status, response.head + &response.body)
                    }
                    (method, _) => without_body(&site, method, &row[0], &head),
                };
                // An empty form is refused with 403 too, after it has been read.
                let is_denied =
                    status == 403 && row[1] == "GET" || response.contains("location: login");
                assert_eq!(!is_denied, is_allowed, "{who:?} {proxy} {row:?}: {status}");
                let names_key = response.contains("secret-key");
                match who {
                    Who::ZooKeeperSuperuser
                        if ["/console/keys", "/console/locks"].contains(&&*row[0]) =>
                    {
                        assert!(names_key, "{row:?}");
                    }
                    Who::ZooKeeperSuperuser => {}
                    // Usage names prefixes, which are not protected.
                    _ => assert!(!names_key || row[0] == "/console/usage", "{who:?} {row:?}"),
                }
            }
        }
    }
    let form = "x".repeat((16 << 10) + 1);
    assert_eq!(
        http::ask(site.admin(1), "/console/login", "", Some(&form))
            .unwrap()
            .status,
        413
    );
}

#[test]
fn only_the_token_authorizes_a_bootstrap_and_the_metrics_port_needs_nothing() {
    const TOKEN: &str = "a-token-of-enough-length";
    let mut site = Site::start(1, &[]);
    let (file, ip) = (site.0.folder(1).join("token"), site.admin(1).ip());
    fs::write(&file, TOKEN).unwrap();
    site.0.stop(1).unwrap();
    site.0
        .launch(1)
        .flags
        .push(format!("--bootstrap-token-file={}", file.display()));
    site.0.set(
        "metricsProvider.className",
        "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
    );
    site.0.set("metricsProvider.httpHost", &ip.to_string());
    site.0.start().unwrap();
    site.gateway().until_healthy();
    let heads = Who::ALL.map(|who| header(site.authorization(who).as_deref()));
    let bearer = header(Some(&format!("Bearer {TOKEN}")));
    for head in heads.iter().chain([&bearer]) {
        for row in rows("Bootstrap") {
            let expected = match &*row[2] {
                "Nothing" => 200,
                // The server has data already.
                "Bootstrap token" if *head == bearer => 409,
                _ => 401,
            };
            assert_eq!(
                without_body(&site, &row[1], &row[0], head).0,
                expected,
                "{head} {row:?}"
            );
        }
        for row in rows("Metrics port") {
            assert_has(
                &http::ask((ip, 7000).into(), &row[0], head, None)
                    .unwrap()
                    .body,
                "znode_count",
            );
        }
    }
}
