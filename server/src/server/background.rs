//! What a running server does besides answering: by the clock, or when it has a moment.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

#[cfg(feature = "http")]
use crate::admin::metrics;
use crate::archive;
use crate::health::{features, stalls};
use crate::locks::HistoryFile;
use crate::repair::backup::schedule::Schedule;
use crate::security::authentication::kerberos::check_keytab;
use crate::serving::node::Node;
use crate::serving::{
    capacity, drain, expiry, isolation, kv_maintenance, limits, memory, peer_traffic, room,
};
use crate::storage::{DataDir, Joining};
use crate::system::pause::Pause;
use crate::system::tasks::{self, on_this_host};

/// These tasks read the state, or judge progress by the clock. So none of them runs during a pause.
struct Background<'a> {
    tasks: TaskTracker,
    pause: &'a Arc<Pause>,
}

impl Background<'_> {
    fn spawn(&self, task: impl Future<Output: Send> + Send + 'static) {
        self.tasks.spawn(on_this_host(self.pause.outside(task)));
    }
}

/// Starts all of it. `joining` is given where the server has yet to catch up with its ensemble.
pub(super) fn spawn(
    node: &Arc<Node>,
    dir: &DataDir,
    joining: Option<Joining>,
    stop: &CancellationToken,
) -> TaskTracker {
    let tracker = Background {
        tasks: TaskTracker::new(),
        pause: node.replica.pause(),
    };
    let Node {
        config,
        replica,
        consensus,
        clock,
        ..
    } = &**node;
    if let Some(joining) = joining {
        let (server, stop) = (Arc::clone(node), stop.clone());
        tracker.spawn(async move {
            tokio::select! {
                () = end_joining(&server, joining) => {}
                () = stop.cancelled() => {}
            }
        });
    }
    tracker.spawn({
        let (replica, stop) = (Arc::clone(replica), stop.clone());
        async move { replica.deliver_events(stop).await }
    });
    tracker.spawn(isolation::disconnect_when_isolated(
        Arc::clone(node),
        stop.clone(),
    ));
    tracker.spawn(isolation::disconnect_when_out_of_service(
        Arc::clone(node),
        stop.clone(),
    ));
    tracker.spawn(expiry::expire_sessions(Arc::clone(node), stop.clone()));
    tracker.spawn(expiry::reap(Arc::clone(node), stop.clone()));
    let (disk, data_dir, _) = dir.places();
    let lock_history = HistoryFile::new(Arc::clone(disk), data_dir)
        .keep(Arc::clone(replica.locks()), stop.clone());
    tracker.spawn(lock_history);
    let keep_kv = kv_maintenance::run(Arc::clone(node));
    tracker.spawn(stop.clone().run_until_cancelled_owned(keep_kv));
    let features = features::file::keep(
        Arc::clone(&node.health),
        Arc::clone(disk),
        data_dir.to_owned(),
    );
    tracker.spawn(stop.clone().run_until_cancelled_owned(features));
    let capacity = capacity::monitor::run(Arc::clone(node), Arc::clone(disk), data_dir.to_owned());
    tracker.spawn(stop.clone().run_until_cancelled_owned(capacity));
    if let Some(file) = &config.members_file {
        let cluster = Arc::clone(&node.membership);
        tracker.spawn(cluster.follow_file(file.clone(), stop.clone()));
    }
    if let Some(folder) = &config.backup_dir {
        let schedule = Schedule::new(
            dir,
            folder.clone(),
            Duration::from_millis(config.backup_interval_ms),
            u32::from(config.backups_kept) as usize,
            Arc::clone(clock),
        );
        let state = (!config.backup_history).then(|| Arc::clone(consensus));
        tracker.spawn(schedule.run(state, Arc::clone(&node.metrics), stop.clone()));
    }
    if let Some((root, identity)) = config.archive_dir.clone().zip(dir.identity()) {
        let (_, data, log) = dir.places();
        let settings = archive::Settings {
            root,
            identity,
            retention: config.archive_retention,
            interval: config.archive_interval,
            own_folders: [data.to_owned(), log.to_owned()],
        };
        let archive = archive::run(settings, Arc::clone(node));
        tracker.spawn(stop.clone().run_until_cancelled_owned(archive));
    }
    let https = config.metrics_https.as_ref();
    let https = https.map(|it| (it.address, node.http_tls.metrics.clone()));
    let http = config.monitoring.address.map(|address| (address, None));
    for (address, tls) in http.into_iter().chain(https) {
        #[cfg(feature = "http")]
        tracker.spawn(metrics::port::serve(
            Arc::clone(node),
            address,
            tls,
            stop.clone(),
        ));
        #[cfg(not(feature = "http"))]
        tracing::error!(%address, tls = tls.is_some(), "cannot serve metrics: this server was built without the feature `http`");
    }
    if let Some(kerberos) = config.kerberos.clone() {
        let failure = Arc::clone(&node.keytab_failure);
        let check = async move { check_keytab(&kerberos, &failure).await };
        tracker.spawn(stop.clone().run_until_cancelled_owned(check));
    }
    tracker.spawn(drain::run(Arc::clone(node), stop.clone()));
    tracker.spawn(room::watch(Arc::clone(node), stop.clone()));
    let (server, stop) = (Arc::clone(node), stop.clone());
    tracker.spawn(stop.run_until_cancelled_owned(async move {
        tokio::join!(
            limits::follow(Arc::clone(&server)),
            memory::watch(Arc::clone(&server)),
            stalls::watch(&server.health),
            peer_traffic::run(Arc::clone(&server)),
        );
    }));
    tracker.tasks
}

/// Removes the marker of a joining server once its log names it. From then on it may stand for election.
async fn end_joining(server: &Node, joining: Joining) {
    server.membership.until_named().await;
    match tasks::blocking(move || joining.set(false)).await {
        Ok(Ok(())) => server.leadership.candidacy.on_joined(),
        Ok(Err(error)) => {
            tracing::error!(%error, "this server will not stand for election until it is restarted");
        }
        Err(_) => {}
    }
}
