//! The etcd keys, leases, users and roles in the [samples](crate::samples), written and read through the JSON gateway.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::run::until;

/// Thirty years.
const LEASE_S: i64 = 30 * 365 * 24 * 3600;
/// The gRPC status of a call that the user's roles do not permit.
const PERMISSION_DENIED: i64 = 7;

/// A set of keys with its own lease, user and role, all derived from `name`.
#[derive(Clone, Copy)]
pub(crate) struct Part {
    pub(crate) name: &'static str,
    lease: i64,
}

/// Written before the sample's last snapshot.
pub(crate) const IN_SNAPSHOT: Part = Part {
    name: "snapshot",
    lease: 100,
};
/// Written after the sample's last snapshot.
pub(crate) const IN_LOG: Part = Part {
    name: "log",
    lease: 200,
};

impl Part {
    fn key(self, name: &str) -> String {
        STANDARD.encode(format!("/{}/{name}", self.name))
    }
}

pub(crate) struct Etcd {
    port: u16,
    token: String,
}

impl Etcd {
    /// Waits until the API is available.
    pub(crate) fn at(port: u16) -> Self {
        let etcd = Self {
            port,
            token: String::new(),
        };
        until("the etcd API is available", || {
            const UNAVAILABLE: i64 = 14;
            let response = etcd.send("kv/range", &json!({ "key": "AA==" }));
            response.is_some_and(|response| response["code"] != UNAVAILABLE)
        });
        etcd
    }

    fn send(&self, call: &str, request: &Value) -> Option<Value> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).ok()?;
        stream
            .set_read_timeout(Some(Duration::from_secs(60)))
            .ok()?;
        let body = request.to_string();
        let token = match self.token.as_str() {
            "" => String::new(),
            token => format!("Authorization: {token}\r\n"),
        };
        let length = body.len();
        let request =
            format!("POST /v3/{call} HTTP/1.0\r\n{token}Content-Length: {length}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()
    }

    /// Returns the response without its header, which names the server and its term.
    #[track_caller]
    fn call(&self, call: &str, request: &Value) -> Value {
        let mut response = self.send(call, request).expect("a response");
        assert!(response["error"].is_null(), "{call}: {response}");
        response
            .as_object_mut()
            .expect("an object")
            .remove("header");
        response
    }

    #[track_caller]
    fn error_code(&self, call: &str, request: &Value) -> Option<i64> {
        self.send(call, request).expect("a response")["code"].as_i64()
    }

    fn as_user(&self, name: &str) -> Self {
        let login = json!({ "name": name, "password": format!("password-of-{name}") });
        let response = self.call("auth/authenticate", &login);
        let token = response["token"].as_str().expect("a token").to_owned();
        Self {
            port: self.port,
            token,
        }
    }

    fn add_user_with_role(&self, name: &str) {
        self.call(
            "auth/user/add",
            &json!({ "name": name, "password": format!("password-of-{name}") }),
        );
        self.call("auth/role/add", &json!({ "name": name }));
        self.call("auth/user/grant", &json!({ "user": name, "role": name }));
    }

    /// Writes `part`, and leaves authentication enabled. [`IN_SNAPSHOT`] comes first.
    pub(crate) fn fill(&self, part: Part) {
        match part.lease == IN_SNAPSHOT.lease {
            true => self.add_user_with_role("root"),
            false => drop(self.as_user("root").call("auth/disable", &json!({}))),
        }
        let put = |name: &str, value: &[u8], lease: i64| json!({ "key": part.key(name), "value": STANDARD.encode(value), "lease": lease });
        for id in [part.lease, part.lease + 1] {
            self.call("lease/grant", &json!({ "ID": id, "TTL": LEASE_S }));
        }
        self.call("kv/put", &put("changed", b"first", 0));
        self.call("kv/put", &put("changed", b"\x00\xff", 0));
        self.call("kv/put", &put("deleted", b"", 0));
        self.call("kv/deleterange", &json!({ "key": part.key("deleted") }));
        self.call("kv/put", &put("revoked", b"", part.lease + 1));
        self.call("lease/revoke", &json!({ "ID": part.lease + 1 }));
        let is_absent = json!({ "key": part.key("leased"), "target": "VERSION", "result": "EQUAL", "version": 0 });
        let create = json!({ "request_put": put("leased", b"held", part.lease) });
        self.call(
            "kv/txn",
            &json!({ "compare": [is_absent], "success": [create] }),
        );

        self.add_user_with_role(part.name);
        for perm in [
            json!({ "permType": "READ", "key": part.key("a"), "range_end": part.key("z") }),
            json!({ "permType": "READWRITE", "key": part.key("changed") }),
        ] {
            self.call(
                "auth/role/grant",
                &json!({ "name": part.name, "perm": perm }),
            );
        }
        self.call("auth/enable", &json!({}));
    }

    /// Returns every key, lease, user and role, one response on each line.
    pub(crate) fn contents(&self) -> String {
        let root = self.as_user("root");
        let mut calls = vec![
            ("kv/range", json!({ "key": "AA==", "range_end": "AA==" })),
            ("lease/leases", json!({})),
            ("auth/user/list", json!({})),
            ("auth/role/list", json!({})),
        ];
        for part in [IN_SNAPSHOT, IN_LOG] {
            calls.push((
                "lease/timetolive",
                json!({ "ID": part.lease, "keys": true }),
            ));
            calls.push(("auth/user/get", json!({ "name": part.name })));
            calls.push(("auth/role/get", json!({ "role": part.name })));
        }
        let line = |(call, request): &(&str, Value)| {
            let mut response = root.call(call, request);
            // The remaining time varies; `grantedTTL` does not.
            response.as_object_mut().expect("an object").remove("TTL");
            format!("{call} {response}\n")
        };
        calls.iter().map(line).collect()
    }

    /// Checks that the first value of an overwritten key is still readable at its revision.
    pub(crate) fn check_history(&self, part: Part) {
        let (user, key) = (self.as_user(part.name), part.key("changed"));
        let now = user.call("kv/range", &json!({ "key": key }));
        let first = json!({ "key": key, "revision": now["kvs"][0]["create_revision"] });
        assert_eq!(
            user.call("kv/range", &first)["kvs"][0]["value"],
            STANDARD.encode("first")
        );
    }

    /// Checks that the password, the permissions and the lease of `part` are in effect.
    pub(crate) fn use_part(&self, part: Part) {
        let changed = json!({ "key": part.key("changed") });
        let leased = json!({ "key": part.key("leased") });
        assert!(
            self.error_code("kv/range", &leased).is_some(),
            "a login is required"
        );
        let wrong = json!({ "name": part.name, "password": "wrong" });
        assert!(self.error_code("auth/authenticate", &wrong).is_some());

        let user = self.as_user(part.name);
        user.call("kv/put", &changed);
        assert_eq!(user.call("kv/range", &changed)["kvs"][0]["version"], "3");
        assert_eq!(user.error_code("kv/put", &leased), Some(PERMISSION_DENIED));

        assert_eq!(user.call("kv/range", &leased)["count"], "1");
        self.as_user("root")
            .call("lease/revoke", &json!({ "ID": part.lease }));
        assert!(user.call("kv/range", &leased)["kvs"].is_null());
    }
}
