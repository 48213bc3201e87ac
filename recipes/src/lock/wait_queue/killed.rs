//! Records that the holders in a dead process's session were killed.

use quorate_client::{Client, Reason};

use crate::Error;
use crate::lock::layout::cause::Cause;
use crate::lock::layout::mark::is_ours;
use crate::lock::layout::record::Record;
use crate::lock::wait_queue::contenders::Contenders;
use crate::shared::directory::{self, Kind};

/// Marks the locks and elections that the client's session holds as [`Cause::Killed`], for their history.
///
/// A supervisor calls this after resuming a dead process's session from its ticket, and before closing it. Locks whose ACL
/// does not allow the write are skipped.
///
/// # Errors
///
/// Client errors.
pub async fn report_killed(client: &Client) -> Result<(), Error> {
    let client = client.at_root();
    for node in client.ephemerals("/").await? {
        let Some((path, name)) = node.rsplit_once('/') else {
            continue;
        };
        if path.is_empty() || !is_ours(name) {
            continue;
        }
        match mark_killed(&client, path, &node, name).await {
            Err(error) if error.is(Reason::NoAuth) => {}
            marked => marked?,
        }
    }
    Ok(())
}

async fn mark_killed(client: &Client, path: &str, node: &str, name: &str) -> Result<(), Error> {
    let (data, _) = client.get(path).await?;
    let Some(kind @ (Kind::Lock | Kind::ReadWriteLock | Kind::Election)) = directory::owner(&data)
    else {
        return Ok(());
    };
    let holds = |record: &Record| record.is_taken() && record.node == name;
    if holds(&Record::parse(kind, &data)) {
        let mark = |record: &mut Record| {
            if holds(record) {
                record.tenure_mut().cause = Some(Cause::Killed.code().to_owned());
            }
        };
        let line = Contenders::new(client, path, kind);
        line.write_record(node, |_| false, mark).await?;
    }
    Ok(())
}
