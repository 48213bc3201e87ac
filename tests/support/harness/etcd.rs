//! Servers with etcd's API, and two ways to ask them: the JSON gateway, and `etcdctl`.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::ensemble::Ensemble;
use crate::environment::isolated;
use crate::http;
use crate::prerequisites::{Need, require};
use crate::process::{Finished, run};
use crate::server::Product;
use crate::this_test::until;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

const PORT: u16 = 2379;
const PATIENCE: Duration = Duration::from_secs(60);

/// Not started yet.
pub fn ensemble(servers: u64) -> Ensemble {
    let ensemble = Ensemble::new(Product::Quorate, servers, None).expect("a folder");
    ensemble.with("etcdPort", &PORT.to_string())
}

pub fn started(mut ensemble: Ensemble) -> Ensemble {
    ensemble.start().expect("they start");
    for id in ensemble.ids() {
        Gateway::of(&ensemble, id).until_healthy();
    }
    ensemble
}

fn root() -> Value {
    json!({ "name": "root", "password": "secret" })
}

pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// One that is left out is 0.
pub fn number(value: &Value) -> i64 {
    value
        .as_str()
        .map_or(0, |text| text.parse().expect("a number"))
}

pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub fn revision(response: &Value) -> i64 {
    number(&response["header"]["revision"])
}

#[derive(Clone, Debug)]
pub struct Gateway {
    pub address: SocketAddr,
    /// Whole lines.
    pub headers: String,
}

/// The responses of a call that streams.
#[derive(Debug)]
pub struct Lines(BufReader<TcpStream>);

impl Gateway {
    pub fn at(address: SocketAddr) -> Self {
        Self {
            address,
            headers: String::new(),
        }
    }

    pub fn of(ensemble: &Ensemble, id: u64) -> Self {
        Self::at(SocketAddr::new(ensemble.address(id).ip(), PORT))
    }

    pub fn with(&self, header: &str, value: &str) -> Self {
        Self {
            address: self.address,
            headers: format!("{header}: {value}\r\n"),
        }
    }

    pub fn until_healthy(&self) {
        until(|| match http::get(self.address, "/health") {
            Ok(answer) if answer.status == 200 => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }

    /// Returns once the request is sent. `body` may be several messages.
    pub fn begin(&self, call: &str, body: &dyn ToString) -> io::Result<Lines> {
        let mut stream = TcpStream::connect(self.address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let (body, headers) = (body.to_string(), &self.headers);
        // In this version of HTTP nothing comes in chunks.
        let request = format!(
            "POST /v3/{call} HTTP/1.0\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes())?;
        Ok(Lines(BufReader::new(stream)))
    }

    /// The response, or the error as the gateway has it.
    pub fn try_call(&self, call: &str, body: &dyn ToString) -> io::Result<Value> {
        self.begin(call, body)?.only()
    }

    pub fn call(&self, call: &str, body: &dyn ToString) -> Value {
        self.try_call(call, body).expect("an answer")
    }

    #[track_caller]
    pub fn succeed(&self, call: &str, body: &Value) -> Value {
        let response = self.call(call, body);
        assert!(response.get("error").is_none(), "{call}: {response}");
        response
    }

    /// With root as the only user.
    pub fn enable_auth(&self) {
        self.succeed("auth/user/add", &root());
        self.succeed(
            "auth/user/grant",
            &json!({ "user": "root", "role": "root" }),
        );
        self.succeed("auth/enable", &json!({}));
    }

    /// Returns a token of root's.
    pub fn log_in(&self) -> String {
        let answer = self.succeed("auth/authenticate", &root());
        answer["token"].as_str().expect("a token").to_owned()
    }

    /// Returns its revision.
    #[track_caller]
    pub fn put(&self, key: &str, value: &str) -> i64 {
        revision(&self.succeed(
            "kv/put",
            &json!({ "key": base64(key), "value": base64(value) }),
        ))
    }

    pub fn get(&self, key: &str) -> Option<Value> {
        let response = self.succeed("kv/range", &json!({ "key": base64(key) }));
        list(&response["kvs"]).first().cloned()
    }

    /// Returns the stream after the response that says `created`.
    pub fn watch(&self, request: &Value) -> Lines {
        let mut lines = self
            .begin("watch", &json!({ "create_request": request }))
            .expect("a connection");
        assert_eq!(lines.next()["created"], true);
        lines
    }

    /// `words` have spaces between them.
    pub fn etcdctl(&self, words: &str, input: &str) -> Finished {
        require(&[Need::Etcd]);
        let mut command = isolated("etcdctl");
        if !words.contains("--endpoints") {
            command.arg(format!("--endpoints=http://{}", self.address));
        }
        command
            .args(["--command-timeout=30s", "--dial-timeout=30s"])
            .args(words.split(' '))
            .env("ETCDCTL_API", "3");
        run(command, input, PATIENCE).expect("etcdctl ends")
    }
}

impl Lines {
    pub fn only(mut self) -> io::Result<Value> {
        let mut text = String::new();
        self.0.read_to_string(&mut text)?;
        let (_, body) = text
            .split_once("\r\n\r\n")
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(serde_json::from_str(body)?)
    }

    /// The next result, or the error.
    pub fn try_next(&mut self) -> io::Result<Value> {
        let mut line = String::new();
        while !line.starts_with('{') {
            line.clear();
            if self.0.read_line(&mut line)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let line: Value = serde_json::from_str(&line)?;
        Ok(line.get("result").unwrap_or(&line).clone())
    }

    #[expect(
        clippy::should_implement_trait,
        reason = "the end of the stream is a failure"
    )]
    pub fn next(&mut self) -> Value {
        self.try_next().expect("a response")
    }

    /// All events up to the first of that revision, and those that come with it.
    pub fn events_up_to(&mut self, last: i64) -> Vec<Value> {
        let mut events: Vec<Value> = Vec::new();
        while events
            .last()
            .is_none_or(|event| number(&event["kv"]["mod_revision"]) < last)
        {
            let response = self.next();
            assert!(
                response["canceled"].is_null() && response["error"].is_null(),
                "{response}"
            );
            events.extend_from_slice(list(&response["events"]));
        }
        events
    }
}
