//! Members that are started with etcd's flags, as etcd 3.7 or as `quorate etcd`.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use quorate_ports::reserve_port;
use quorate_tests::environment::{inheriting, isolated};
use quorate_tests::etcd::{Gateway, base64};
use quorate_tests::process::{Finished, Process, run, succeed};
use quorate_tests::server::quorate_binary;
use quorate_tests::this_test::until;
use serde_json::{Value, json};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);

/// `etcd`, `etcdctl` or `etcdutl` of version 3.7, which `.ci/setup` has built.
pub(crate) fn program(name: &str) -> Command {
    static DIRECTORY: LazyLock<PathBuf> = LazyLock::new(|| {
        let script = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/compatibility/etcd/install-etcd"
        );
        succeed(&mut inheriting(script))
            .expect("etcd is built")
            .stdout
            .trim()
            .into()
    });
    isolated(DIRECTORY.join(name))
}

/// Runs one of those programs. `words` have spaces between them.
pub(crate) fn tool(name: &str, words: &str) -> Finished {
    let mut command = program(name);
    command.args(words.split(' '));
    run(command, "", LIMIT).expect("it ends")
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Etcd,
    Quorate,
}

pub(crate) struct Member {
    process: Option<Process>,
    pub(crate) name: String,
    pub(crate) gateway: Gateway,
    pub(crate) peer_url: String,
    directory: TempDir,
}

fn address() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, reserve_port()))
}

/// The flag `--initial-cluster`.
pub(crate) fn cluster(members: &[&Member]) -> String {
    let items = members
        .iter()
        .map(|it| format!("{}={}", it.name, it.peer_url));
    format!("--initial-cluster={}", items.collect::<Vec<_>>().join(","))
}

impl Member {
    pub(crate) fn new(name: &str) -> Self {
        Self {
            process: None,
            name: name.to_owned(),
            gateway: Gateway::at(address()),
            peer_url: format!("http://{}", address()),
            directory: TempDir::new().expect("a directory"),
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn move_peer_port(&mut self) {
        self.peer_url = format!("http://{}", address());
    }

    /// `flags` have spaces between them, and follow those for the name, the directory and the URLs.
    pub(crate) fn command(&self, kind: Kind, flags: &str) -> Command {
        let mut command = match kind {
            Kind::Etcd => program("etcd"),
            Kind::Quorate => {
                let mut command = isolated(quorate_binary().expect("it is built"));
                command.arg("etcd");
                command
            }
        };
        let (name, client, peer) = (&self.name, self.gateway.address, &self.peer_url);
        let flags = format!(
            "--name {name} --data-dir=data --listen-client-urls=http://{client} --advertise-client-urls=http://{client} \
             --listen-peer-urls={peer} --initial-advertise-peer-urls={peer} {flags}"
        );
        command
            .args(flags.split_whitespace())
            .current_dir(self.directory.path());
        command
    }

    pub(crate) fn start(&mut self, kind: Kind, flags: &str) {
        self.kill();
        fs::remove_file(self.path("log")).ok();
        let started = Process::start(&self.name, self.command(kind, flags), &self.path("log"));
        self.process = Some(started.expect("it starts"));
    }

    /// For a start that must fail.
    pub(crate) fn refusal(&self, kind: Kind, flags: &str) -> Finished {
        run(self.command(kind, flags), "", LIMIT).expect("it ends")
    }

    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill();
        }
    }

    pub(crate) fn until_logged(&self, words: &str) {
        until(|| {
            let log = fs::read_to_string(self.path("log")).unwrap_or_default();
            log.contains(words).then_some(()).ok_or(log)
        });
    }

    pub(crate) fn etcdctl(&self, words: &str) -> Finished {
        let endpoint = self.gateway.address;
        tool(
            "etcdctl",
            &format!("--endpoints={endpoint} --command-timeout=30s --dial-timeout=30s {words}"),
        )
    }

    /// Repeats a call until it succeeds, as kubeadm does.
    pub(crate) fn insist(&self, call: &str, request: &Value) -> Value {
        until(|| match self.gateway.try_call(call, request) {
            Ok(response) if response.get("code").is_none() => Ok(response),
            other => Err(format!("{other:?}")),
        })
    }
}

/// The current revision, and all keys at `revision`.
pub(crate) fn contents(gateway: &Gateway, revision: i64) -> (Value, Value) {
    let all = json!({ "key": base64("\0"), "range_end": base64("\0"), "revision": revision });
    let response = gateway.call("kv/range", &all);
    assert!(response.get("code").is_none(), "{response}");
    (
        response["header"]["revision"].clone(),
        response["kvs"].clone(),
    )
}
