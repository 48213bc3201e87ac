//! Tests with files from real etcd releases, with damaged copies of them, and with logs that are hard to provoke.

mod damage;
mod logs;
mod real;

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use flate2::read::GzDecoder;
use quorate_state::State;
use quorate_state::kv::{Pair, Store};
use tempfile::TempDir;

use crate::{Error, Snapshot, StoppedMember, load_snapshot};

const VERSIONS: [&str; 2] = ["3.4", "3.7"];
const DB: &str = "member/snap/db";
const FIRST_WAL: &str = "member/wal/0000000000000000-0000000000000000.wal";

/// Unpacks a sample. `samples/make` describes its contents.
fn sample(version: &str) -> TempDir {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/samples");
    let file = File::open(samples.join(format!("etcd-{version}.tar.gz"))).expect("a sample");
    let dir = tempfile::tempdir().expect("a directory");
    let mut archive = tar::Archive::new(GzDecoder::new(file));
    archive.unpack(&dir).expect("a valid sample");
    dir
}

fn load(data_dir: &Path) -> Result<State, Error> {
    StoppedMember::open(data_dir)?.load()
}

fn store(state: &State) -> &Store {
    state.kv().expect("the store is open")
}

fn history(state: &State) -> Vec<Pair> {
    store(state).view().versions().collect()
}

fn export(state: &State) -> Vec<u8> {
    let (mut snapshot, mut file) = (Snapshot::new(store(state).view()), Vec::new());
    snapshot.read_to_end(&mut file).expect("it never fails");
    assert_eq!(file.len() as u64, snapshot.database_bytes() + 32);
    file
}

fn import(file: &[u8]) -> Result<State, Error> {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("snapshot.db");
    fs::write(&path, file).expect("it is written");
    load_snapshot(&path)
}
