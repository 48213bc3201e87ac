//! The task that follows this server's capacity and those of its peers, and puts the ensemble's into force.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::membership::capacity::Capacity;
use crate::membership::capacity::file::{NAME, Stored};
use crate::serving::node::Node;
use crate::storage::file::Disk;
use crate::system::log_limit::LogLimit;
use crate::system::memory::{LIMIT_INTERVAL, Meter};
use crate::system::tasks;
use crate::system::ticks::tick;

/// After a restart, the clients have restored their watches within this time.
const CLIENTS_RETURN_WITHIN: Duration = Duration::from_secs(60);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Runs until it is dropped.
pub(crate) async fn run(
    server: Arc<Node>,
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
) -> io::Result<()> {
    let has_clients = server.replica.inspect(|state| {
        state.session_count() > 0 || state.kv().is_some_and(|it| it.key_count() > 0)
    });
    let directory = (disk, data_dir);
    let (disk, data_dir) = directory.clone();
    let saved = tasks::blocking(move || Stored::read(&*disk, &data_dir)).await?;
    let saved = saved.unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read {NAME}; the members will report their capacities again");
        None
    });
    if let Some(report) = saved
        .as_ref()
        .and_then(|it| it.report(server.membership.id, server.stored_bytes()))
    {
        let capacities = &server.membership.capacities;
        capacities.send_modify(|table| table.merge(&report, false));
    }
    measure(&server).await?;
    let changed = Notify::new();
    let keep = async {
        let mut saved = saved;
        loop {
            tokio::select! {
                biased;
                () = tick(LIMIT_INTERVAL) => {}
                () = changed.notified() => {}
            }
            measure(&server).await?;
            save(&server, &directory, &mut saved).await?;
        }
    };
    // Concurrently, because a hung disk must not keep a peer's new capacity out of force.
    tokio::select! {
        biased;
        () = enforce(&server, has_clients, &changed) => Ok(()),
        result = keep => result,
    }
}

/// Updates this server's own capacity.
async fn measure(server: &Node) -> io::Result<()> {
    let log = Arc::clone(&server.log);
    let disk_size = tasks::blocking(move || log.disk_size()).await?;
    let memory_limit = Meter::read().map(|it| it.planning_limit_bytes());
    let (setting, segment) = (server.config.capacity_bytes, server.log.segment_bytes());
    let own = Capacity::of(setting, memory_limit, disk_size, segment);
    // A read can fail for lack of file descriptors, which says nothing about the limit.
    if memory_limit.is_some() || server.backstop.data_headroom().is_none() {
        let capacities = &server.membership.capacities;
        capacities.send_modify(|table| table.set_own(own));
    }
    Ok(())
}

async fn save(
    server: &Node,
    directory: &(Arc<dyn Disk>, PathBuf),
    saved: &mut Option<Stored>,
) -> io::Result<()> {
    let report = server.membership.capacities.borrow().report.clone();
    let now = Stored::new(server.membership.id, &report, server.stored_bytes());
    if server.readiness.is_settled() && saved.as_ref() != Some(&now) {
        let (disk, data_dir) = directory.clone();
        match tasks::blocking(move || now.write(&*disk, &data_dir).map(|()| now)).await? {
            Ok(now) => *saved = Some(now),
            // It is tried again. A disk that is full or failing is reported for the log.
            Err(error) => tracing::debug!(%error, "cannot save {NAME}"),
        }
    }
    Ok(())
}

/// Applies each change of the table. It changes at least with every call of [`measure`]. Notifies `changed` of a new capacity.
async fn enforce(server: &Node, has_clients: bool, changed: &Notify) {
    // Until then, the size of the data and the voters are out of date.
    server.readiness.settled().await;
    let (started, warnings) = (Instant::now(), LogLimit::new(1, WARNING_INTERVAL));
    let capacities = &server.membership.capacities;
    let (mut changes, mut logged) = (capacities.subscribe(), None);
    let mut members = server.consensus.raft.changes();
    loop {
        let (view, stored) = (server.consensus.raft.view(), server.stored_bytes());
        let (voters, peers) = (view.voters(), view.others());
        let knows_clients = !has_clients || started.elapsed() >= CLIENTS_RETURN_WITHIN;
        let is_crowded = server.capacity_limit().is_some_and(|limit| {
            server.client_bytes() > server.backstop.client_bytes_max(limit.capacity.bytes)
        });
        let mut enforced = None;
        // Without a notification, which would wake this task again.
        capacities.send_if_modified(|table| {
            table.retain(&peers);
            table.report.is_crowded = is_crowded;
            table.decide(&voters, stored, knows_clients);
            enforced = table.limit(&voters).filter(|_| table.report.is_enforced);
            false
        });
        server
            .capacity
            .set(enforced, stored, peers.len() as u64 + 1);
        let source = enforced.map(|it| (it.server, it.capacity.source, it.capacity.bytes >> 20));
        if std::mem::replace(&mut logged, source) != source {
            changed.notify_one();
            if let Some((server, source, capacity_mib)) = source {
                tracing::info!(capacity_mib, server, ?source, "enforcing the capacity");
            }
        }
        let full = server.lack_of_room().map(|it| it.to_string());
        if let Some(warning) = full.or_else(|| server.capacity_warning())
            && warnings.next().is_some()
        {
            tracing::warn!("{warning}");
        }
        tokio::select! {
            biased;
            // The sender is the server's.
            _ = changes.changed() => {}
            goes_on = members.next() => if !goes_on {
                return;
            },
        }
    }
}
