//! The servers that a starting server contacts.
//!
//! With data, these are the `server.N` lines: its log has the members (see [`rules::startup`](crate::membership::bootstrap::rules::startup)).
//! Without data, it also contacts the members that it has recorded. Where both name a server, the lines have its address.

use crate::config::Config;
use crate::membership::record::MemberRecord;
use crate::membership::server_lines::ServerLines;
use crate::repair::bootstrap::ledger::LedgerDir;
use crate::server::environment::Environment;
use crate::storage::file::RealDisk;
use crate::storage::{DataDir, StorageError};

/// Returns the configuration with a line for every server to contact.
pub(super) fn to_contact(
    environment: &Environment,
    given: &Config,
    record: Option<&MemberRecord>,
) -> Result<Config, StorageError> {
    let mut config = given.clone();
    let disk = environment.disk.clone();
    let disk = disk.unwrap_or_else(|| std::sync::Arc::new(RealDisk));
    if DataDir::is_used_on(&*disk, &config.data_dir) {
        return Ok(config);
    }
    if let Some(record) = record {
        let extended = record.extend(&mut config);
        extended.map_err(StorageError::during("read", record.path()))?;
    }
    // An unusable directory is reported when it is opened.
    let stored = LedgerDir::on(disk, &config.data_dir).load().ok().flatten();
    let former = stored.and_then(|it| ServerLines::parse(&it.former_members?));
    for member in former.iter().flat_map(ServerLines::members) {
        if config.members.iter().all(|listed| listed.id != member.id) {
            config.members.push(member.clone());
        }
    }
    config.members.sort_by_key(|member| member.id);
    Ok(config)
}
