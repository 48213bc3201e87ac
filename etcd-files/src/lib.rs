//! Reads etcd's data directories, and reads and writes its snapshot files.
#![allow(unused)]
use std::path::Path;
use quorate_state::State;
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("in use")]
    #[non_exhaustive]
    InUse { path: std::path::PathBuf },
}
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member { pub id: u64, pub name: String, pub peer_urls: Vec<String>, pub is_learner: bool }
pub fn is_data_dir(dir: &Path) -> bool { dir.join("member/snap/db").is_file() }
#[derive(Debug)]
pub struct StoppedMember(());
impl StoppedMember {
    pub fn open(data_dir: &Path) -> Result<Self, Error> { unimplemented!() }
    pub fn cluster_id(&self) -> u64 { 0 }
    pub fn member_id(&self) -> u64 { 0 }
    pub fn members(&self) -> &[Member] { &[] }
    pub fn warnings(&self) -> &[String] { &[] }
    pub fn last_entry(&self) -> (u64, u64) { (0, 0) }
    pub fn load(&self) -> Result<State, Error> { unimplemented!() }
}
pub fn is_snapshot(path: &Path) -> bool { false }
pub fn load_snapshot(path: &Path) -> Result<State, Error> { unimplemented!() }
#[derive(Debug)]
pub struct Snapshot(());
impl Snapshot {
    pub fn new(view: quorate_state::kv::View) -> Self { Self(()) }
    pub fn database_bytes(&self) -> u64 { 0 }
}
impl std::io::Read for Snapshot {
    fn read(&mut self, _: &mut [u8]) -> std::io::Result<usize> { Ok(0) }
}
