//! Fuzz targets for whatever reads bytes that this program did not write.
//!
//! One function for each thing that reads; it panics if what is promised of that thing does not hold.
//! The fuzzer's binaries in the folder above call them, and so does the test in `tests`, which needs
//! no fuzzer. No target's result depends on earlier inputs.

pub mod admin;
pub mod authentication;
pub mod certificates;
mod chunks;
pub mod cli;
pub mod client;
pub mod client_port;
pub mod config;
mod cursor;
pub mod disk;
pub mod etcd;
pub mod foreign_files;
pub mod kerberos;
mod memory_file;
pub mod peers;
pub mod recipes;
pub mod state;

use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};

/// Precedes the running total of [`count`] in a fuzzer's log.
pub const COUNTED: &str = "counted: ";

/// One target.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Of the binary, and of the folder with its seeds.
    pub name: &'static str,
    /// Panics if what is promised does not hold. Returns true if the input counts as coverage: it was decoded, or at least
    /// got past the format's header.
    pub check: fn(&[u8]) -> bool,
    /// Whether any client of the client port can reach it without authenticating.
    pub is_open_to_all: bool,
    /// Inputs beyond this length cost time and say nothing new.
    pub input_bytes_max: usize,
}

const OPEN_TO_ALL: bool = true;
/// Needs a peer's or an administrator's access, or a znode.
const INSIDE: bool = false;

/// All targets, those that matter most first.
pub const ALL: [Target; 40] = [
    target("frame_stream", client_port::frame_stream, OPEN_TO_ALL, 128),
    target("handshake", client_port::handshake, OPEN_TO_ALL, 96),
    target("jute_request", client_port::jute_request, OPEN_TO_ALL, 192),
    target("credentials", authentication::credentials, OPEN_TO_ALL, 512),
    target("multi", client_port::multi, OPEN_TO_ALL, 256),
    target("four_letter", client_port::four_letter, OPEN_TO_ALL, 128),
    target("certificates", certificates::certificates, INSIDE, 1024),
    target(
        "revocation_list",
        certificates::revocation_list,
        INSIDE,
        512,
    ),
    target("key_store", certificates::key_store, INSIDE, 1536),
    target("kerberos_login", kerberos::kerberos_login, INSIDE, 512),
    target("kerberos_cache", kerberos::kerberos_cache, INSIDE, 512),
    target("kerberos_config", kerberos::kerberos_config, INSIDE, 256),
    target("kerberos_rules", kerberos::kerberos_rules, INSIDE, 96),
    target("etcd_request", etcd::etcd_request, INSIDE, 512),
    target("response", client_port::response, INSIDE, 192),
    target("client_session", client::client_session, INSIDE, 384),
    target("state_machine", state::state_machine, INSIDE, 512),
    target("command", state::command, INSIDE, 256),
    target("peer_messages", peers::peer_messages, INSIDE, 256),
    target("peer_stream", peers::peer_stream, INSIDE, 256),
    target("connect_string", config::connect_string, INSIDE, 128),
    target("dynamic_config", config::dynamic_config, INSIDE, 192),
    target("recipe_records", recipes::recipe_records, INSIDE, 256),
    target("log_records", disk::log_records, INSIDE, 256),
    target("log_segment", disk::log_segment, INSIDE, 4096),
    target("state_snapshot", state::state_snapshot, INSIDE, 512),
    target("snapshot_file", disk::snapshot_file, INSIDE, 768),
    target("zoo_cfg", config::zoo_cfg, INSIDE, 512),
    target(
        "etcd_database",
        |input| foreign_files::etcd_database(input).is_some(),
        INSIDE,
        8192,
    ),
    target(
        "etcd_wal",
        |input| foreign_files::etcd_wal(input).is_some(),
        INSIDE,
        4096,
    ),
    target(
        "zookeeper_log",
        |input| foreign_files::zookeeper_log(input).is_some(),
        INSIDE,
        2048,
    ),
    target(
        "zookeeper_snapshot",
        |input| foreign_files::zookeeper_snapshot(input).is_some(),
        INSIDE,
        2048,
    ),
    target("kerberos_reply", kerberos::kerberos_reply, INSIDE, 384),
    target("lock_znodes", admin::lock_znodes, INSIDE, 768),
    target("admin_query", admin::admin_query, INSIDE, 128),
    target("cli_value", cli::cli_value, INSIDE, 96),
    target("shell_line", cli::shell_line, INSIDE, 96),
    target("server_output", cli::server_output, INSIDE, 512),
    target("tree_export", cli::tree_export, INSIDE, 768),
    target("session_ticket", cli::session_ticket, INSIDE, 96),
];

const fn target(
    name: &'static str,
    check: fn(&[u8]) -> bool,
    is_open_to_all: bool,
    input_bytes_max: usize,
) -> Target {
    Target {
        name,
        check,
        is_open_to_all,
        input_bytes_max,
    }
}

/// Adds up the results of a target, and logs every hundredth total for the campaign.
pub fn count(is_counted: bool) {
    static TOTAL: AtomicU64 = AtomicU64::new(0);
    if is_counted {
        let total = TOTAL.fetch_add(1, Ordering::Relaxed) + 1;
        if total.is_multiple_of(100) {
            eprintln!("{COUNTED}{total}");
        }
    }
}

/// Returns true if the bytes of `input` after the first `header` ones change the error of `decode`, which therefore reads them.
fn fails_after<T, E: Display>(
    header: usize,
    input: &[u8],
    decode: fn(&[u8]) -> Result<T, E>,
) -> bool {
    let error = |bytes| decode(bytes).err().map(|error| error.to_string());
    input
        .get(..header)
        .is_some_and(|header| error(header) != error(input))
}

fn is_json_object(bytes: &[u8]) -> bool {
    bytes.starts_with(b"{") && serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_ok()
}

/// The inputs in a pack, the form in which those that the fuzzer found worth keeping are checked in:
/// each with its length in front, in four bytes, little-endian. `None` if it is none.
pub fn unpack(mut pack: &[u8]) -> Option<Vec<&[u8]>> {
    let mut inputs = Vec::new();
    while let Some((length, rest)) = pack.split_first_chunk() {
        let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
        let (input, rest) = rest.split_at_checked(length)?;
        inputs.push(input);
        pack = rest;
    }
    pack.is_empty().then_some(inputs)
}

/// The pack with these inputs; `None` if one is too long for it.
pub fn pack(inputs: &[Vec<u8>]) -> Option<Vec<u8>> {
    let mut pack = Vec::new();
    for input in inputs {
        let length = u32::try_from(input.len()).ok()?;
        pack.extend_from_slice(&length.to_le_bytes());
        pack.extend_from_slice(input);
    }
    Some(pack)
}
