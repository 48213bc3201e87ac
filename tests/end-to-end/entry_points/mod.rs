//! Tries every row of `tests/end-to-end/entry_points/README.md` as an anonymous client, an ordinary user of each port, and each superuser.
//!
//! Unit tests check that the page has the rows of the tables that the server dispatches by.

mod admin;
mod etcd;
mod hidden_paths;
mod zookeeper;

use std::net::SocketAddr;

use quorate_protocol::{AclEntry, Id, Perms};
use quorate_tests::client::{Connection, authenticate, set_acl};
use quorate_tests::ensemble::Ensemble;
use quorate_tests::etcd::{Gateway, base64, ensemble, started};
use quorate_tests::this_test::{document, until};
use serde_json::json;

const SESSION_MS: i32 = 600_000;

/// Returns the cells of the table under a heading, without backticks.
fn rows(heading: &str) -> Vec<Vec<String>> {
    let page = document("tests/end-to-end/entry_points/README.md");
    let (_, section) = page.split_once(&format!("# {heading}\n")).unwrap();
    let lines = section.lines().skip_while(|line| !line.starts_with('|'));
    let lines = lines.take_while(|line| line.starts_with('|')).skip(2);
    let cells = |line: &str| {
        let cells = line.trim_matches('|').split('|');
        cells.map(|cell| cell.trim().replace('`', "")).collect()
    };
    let rows: Vec<_> = lines.map(cells).collect();
    assert!(!rows.is_empty(), "{heading}");
    rows
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Who {
    Anonymous,
    ZooKeeperUser,
    /// The ACL of `/` gives it all permissions.
    Administrator,
    ZooKeeperSuperuser,
    EtcdUser,
    EtcdRoot,
}

impl Who {
    const ALL: [Self; 6] = [
        Self::Anonymous,
        Self::ZooKeeperUser,
        Self::Administrator,
        Self::ZooKeeperSuperuser,
        Self::EtcdUser,
        Self::EtcdRoot,
    ];

    fn credentials(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::Anonymous => None,
            Self::ZooKeeperUser => Some(("ann", "pw")),
            Self::Administrator => Some(("tenant", "pw")),
            Self::ZooKeeperSuperuser => Some(("super", "pw")),
            Self::EtcdUser => Some(("user", "pw")),
            Self::EtcdRoot => Some(("root", "secret")),
        }
    }

    fn digest(self) -> Option<String> {
        self.credentials()
            .map(|(name, password)| format!("{name}:{password}"))
    }

    fn acl(self, perms: Perms) -> Vec<AclEntry> {
        let id = Id::digest(self.digest().unwrap().as_bytes());
        vec![AclEntry::new(perms, "digest", &id.id)]
    }
}

/// Servers with every port open, etcd authentication enabled, and an account for each [`Who`].
struct Site(Ensemble);

impl Site {
    fn start(servers: u64, settings: &[(&str, &str)]) -> Self {
        let mut ensemble = ensemble(servers).with("admin.enableServer", "true");
        // On a busy machine, a server must not give up on its quorum and close the connections.
        ensemble.set("syncLimit", "100");
        ensemble.set("maxSessionTimeout", &SESSION_MS.to_string());
        ensemble.set(
            "DigestAuthenticationProvider.superDigest",
            &Id::digest(b"super:pw").id,
        );
        for (key, value) in settings {
            ensemble.set(key, value);
        }
        for id in ensemble.ids() {
            let ip = ensemble.address(id).ip();
            ensemble.launch(id).flags = vec![format!("--admin-address={ip}")];
        }
        let site = Self(started(ensemble));
        let acl = [
            Who::Administrator.acl(Perms::ALL),
            vec![AclEntry::new(Perms::READ, "world", "anyone")],
        ];
        let set = site
            .connect(1, Who::ZooKeeperSuperuser)
            .ask(&set_acl("/", acl.concat()));
        assert_eq!(set.code(), 0);
        let gateway = site.gateway();
        gateway.succeed(
            "auth/user/add",
            &json!({ "name": "user", "password": "pw" }),
        );
        gateway.succeed("auth/role/add", &json!({ "name": "user" }));
        let all =
            json!({ "permType": "READWRITE", "key": base64("\0"), "range_end": base64("\0") });
        gateway.succeed("auth/role/grant", &json!({ "name": "user", "perm": all }));
        gateway.succeed(
            "auth/user/grant",
            &json!({ "user": "user", "role": "user" }),
        );
        gateway.enable_auth();
        site
    }

    fn gateway(&self) -> Gateway {
        Gateway::of(&self.0, 1)
    }

    fn admin(&self, id: u64) -> SocketAddr {
        SocketAddr::new(self.0.address(id).ip(), 8080)
    }

    /// Opens a session. etcd's users present their passwords as `digest` identities.
    fn connect(&self, id: u64, who: Who) -> Connection {
        let mut client = until(|| Connection::open(self.0.address(id), SESSION_MS));
        if let Some(digest) = who.digest() {
            assert_eq!(client.ask(&authenticate(&digest)).code(), 0);
        }
        client
    }

    /// The value of the header `Authorization`, as the port of that user expects it.
    fn authorization(&self, who: Who) -> Option<String> {
        let (name, password) = who.credentials()?;
        if !matches!(who, Who::EtcdUser | Who::EtcdRoot) {
            return Some(format!("digest {name}:{password}"));
        }
        let login = json!({ "name": name, "password": password });
        let response = self.gateway().succeed("auth/authenticate", &login);
        Some(response["token"].as_str().unwrap().to_owned())
    }
}

fn header(authorization: Option<&str>) -> String {
    authorization.map_or_else(String::new, |it| format!("Authorization: {it}\r\n"))
}
