//! One server, run by a test.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use quorate_client::{AclEntry, Client, Stat};
use quorate_ports::reserve_port;
use rustix::process::{Pid, Signal, kill_process};

use crate::environment::isolated;
use crate::run::until;

/// Whose znodes nobody else may read.
pub(crate) const CREDENTIALS: &[u8] = b"keeper:of-secrets";

/// A folder with a `zoo.cfg`, its data in `data` and its log, if that is asked for, in `log`.
pub(crate) struct Lone {
    binary: PathBuf,
    folder: PathBuf,
    port: u16,
    child: Option<Child>,
}

impl Lone {
    pub(crate) fn new(folder: &Path) -> Self {
        Self::of(env!("CARGO_BIN_EXE_quorate").into(), folder, "")
    }

    pub(crate) fn of(binary: PathBuf, folder: &Path, settings: &str) -> Self {
        let port = reserve_port();
        let text = format!(
            "dataDir={}\nclientPort={port}\nclientPortAddress=127.0.0.1\npreAllocSize=1024\nmaxSessionTimeout=3600000\n{settings}",
            folder.join("data").display()
        );
        fs::write(folder.join("zoo.cfg"), text).expect("a file");
        Self {
            binary,
            folder: folder.to_owned(),
            port,
            child: None,
        }
    }

    pub(crate) fn config(&self) -> PathBuf {
        self.folder.join("zoo.cfg")
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// How messages name the running server when it holds a lock on its data directory.
    pub(crate) fn process(&self) -> String {
        format!("process {}", self.child.as_ref().expect("it runs").id())
    }

    pub(crate) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(crate) fn start(&mut self) {
        let child = isolated(&self.binary)
            .arg("serve")
            .arg(self.config())
            .stdout(Stdio::null())
            .spawn();
        self.child = Some(child.expect("the binary runs"));
    }

    /// Lets it end in order.
    pub(crate) fn stop(&mut self) {
        let mut child = self.child.take().expect("it runs");
        signal(&child, Signal::TERM);
        assert!(child.wait().expect("it is our child").success());
    }

    /// From here on it answers nobody, and closes nothing.
    pub(crate) fn freeze(&self) {
        freeze(self.child.as_ref().expect("it runs"));
    }

    pub(crate) fn thaw(&self) {
        let child = self.child.as_ref().expect("it runs");
        signal(child, Signal::CONT);
    }

    /// A client who may read all there is.
    pub(crate) async fn client(&self) -> Client {
        let client = Client::builder(&self.address())
            .authenticate("digest", CREDENTIALS)
            .connect()
            .await;
        client.expect("it connects")
    }
}

pub(crate) fn signal(child: &Child, signal: Signal) {
    let id = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    kill_process(id.expect("an id"), signal).expect("it is our child");
}

/// Returns when all its threads stand still.
pub(crate) fn freeze(child: &Child) {
    signal(child, Signal::STOP);
    until("it stands still", || {
        let threads = fs::read_dir(format!("/proc/{}/task", child.id())).expect("it runs");
        let mut states = threads
            .flatten()
            .map(|thread| fs::read_to_string(thread.path().join("stat")));
        states.all(|state| state.is_ok_and(|state| state.contains(") T ")))
    });
}

impl Drop for Lone {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// All znodes, one a line, with all that can be read of each.
pub(crate) async fn tree(client: &Client) -> String {
    let mut lines = Vec::new();
    let mut paths = vec!["/".to_owned()];
    while let Some(path) = paths.pop() {
        let (data, stat) = client.get(&path).or_none().await.expect("its data");
        let (acl, _) = client.acl(&path).await.expect("its ACL");
        let (children, _) = client.children(&path).await.expect("its children");
        let parent = if path == "/" { "" } else { &path };
        paths.extend(children.iter().map(|name| format!("{parent}/{name}")));
        let data = data.map_or_else(
            || "null".to_owned(),
            |data| format!("\"{}\"", data.escape_ascii()),
        );
        lines.push(format!("{path} {data} {} {}", counted(&stat), said(&acl)));
    }
    lines.sort();
    lines.join("\n") + "\n"
}

fn counted(stat: &Stat) -> String {
    format!(
        "czxid={:#x} mzxid={:#x} pzxid={:#x} ctime={} mtime={} version={} cversion={} aversion={} owner={:#x} \
         length={} children={}",
        stat.czxid.0,
        stat.mzxid.0,
        stat.pzxid.0,
        stat.ctime,
        stat.mtime,
        stat.version,
        stat.cversion,
        stat.aversion,
        stat.ephemeral_owner,
        stat.data_length,
        stat.num_children
    )
}

fn said(acl: &[AclEntry]) -> String {
    let entries = acl.iter().map(|entry| {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        format!(
            "{}:{}:{}",
            text(&entry.scheme),
            text(&entry.id),
            entry.perms.0
        )
    });
    entries.collect::<Vec<_>>().join(",")
}

pub(crate) fn wait<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(work)
}
