//! Runs one seed to a verdict, on the current thread and in virtual time.
//!
//! In the safety phase any fault may occur and every guarantee must hold. In the liveness phase
//! only a random majority is healed, and it must make progress. Finally all faults are healed and
//! all servers must converge.

use std::sync::Arc;
use std::time::Duration;

use quorate_checker::history::{CreateKind, History};
use quorate_checker::{Report, check};
use quorate_server::system::network::Network;
use quorate_workload::{Dice, Manners, Raw, Recorder, Servers, Workload};
use tokio::sync::watch;

use crate::ensemble::Ensemble;
use crate::etcd;
use crate::nemesis::Nemesis;
use crate::network::{FIRST_CLIENT, SimNetwork};
use crate::plan::Plan;
use crate::recipes::Recipes;
use crate::trace::Trace;
use crate::verdict::{Verdict, play};

/// Maximum number of client hosts.
const CLIENTS: u32 = 140;
/// The first node of the recipe services and their checking client.
const FIRST_SERVICE: u32 = FIRST_CLIENT + CLIENTS;
/// The client that probes for progress.
const PROBE: u32 = CLIENTS - 1;
/// Time limit for the first election after bootstrap, on a slow network.
const START: Duration = Duration::from_secs(60);
/// Time limit for a healed majority to complete a write for a new client. Allows for several
/// elections, and for connections to detect dead peers.
const PROGRESS: Duration = Duration::from_secs(30);
/// Time limit for full recovery after all faults are healed, including servers that lost their
/// disks.
const CONVERGENCE: Duration = Duration::from_secs(180);
/// The longest an ensemble may be without a leader after the last fault ended.
const ELECTION: Duration = Duration::from_secs(5);

/// The observations of a run.
#[derive(Debug)]
pub struct Seen {
    /// Virtual time under faults.
    pub faulty: Duration,
    /// Number of state digests compared between replicas.
    pub digests: u64,
    pub etcd: etcd::Counts,
    pub report: Report,
    /// Kept for callers that want to inspect it.
    pub history: History,
}

/// Runs a seed.
pub fn run(seed: u64, prints: bool) -> Verdict<Seen> {
    run_plan(Plan::draw(seed), prints)
}

/// Runs a plan, which may differ from the one that its seed generates.
pub fn run_plan(plan: Plan, prints: bool) -> Verdict<Seen> {
    play(plan.seed, prints, async move |trace| {
        live(plan, trace).await
    })
}

async fn live(plan: Plan, trace: Trace) -> Seen {
    trace.note(&format!("{plan:?}"));
    let network = SimNetwork::new(plan.seed, plan.weather, trace.clone());
    let delivering = tokio::spawn(network.clone().run());
    let mut ensemble = Ensemble::new(
        plan.seed,
        plan.settings.clone(),
        network.clone(),
        trace.clone(),
    );
    let service_nodes = match plan.services {
        0 => 0,
        services => services + 1,
    };
    let first_of_etcd = CLIENTS + service_nodes;
    let of_etcd = first_of_etcd..first_of_etcd + etcd::CLIENTS * u32::from(plan.settings.has_etcd);
    let mut nemesis = Nemesis::new(&plan, of_etcd.end, trace.clone());
    let broken = |what: &str| trace.violation(what.to_owned());
    let recorder = trace.recorder();
    let servers = ensemble.ids().into_iter();
    let servers: Servers = servers
        .map(|id| (id, Ensemble::client_address(id)))
        .collect();
    let of_client = |client: u32| network.of(FIRST_CLIENT + client);

    for id in ensemble.ids() {
        ensemble.start(id);
    }
    let led = |ensemble: &Ensemble| !ensemble.leaders().is_empty();
    if !nemesis.tend(&mut ensemble, START, led).await {
        broken("no leader at the beginning");
    }
    let faulty = Duration::from_millis(plan.faulty_ms);
    // The workload lasts as long as the faults.
    let mut workload = Workload::draw(plan.seed, &servers).lasting(faulty);
    workload.extensions = if plan.seed % 4 == 2 { 400 } else { 0 };
    let mut running = workload.start(of_client, &recorder);
    if !running.begun(START).await {
        broken("the clients could not begin");
    }
    let services = (plan.services > 0).then(|| {
        let (seed, count, ids) = (plan.seed, plan.services, ensemble.ids());
        let (recorder, trace) = (recorder.clone(), trace.clone());
        Recipes::start(seed, count, FIRST_SERVICE, &network, &ids, recorder, trace)
    });
    let ledger = ensemble.witnesses.ledger.clone();
    let (_, told) = watch::channel(servers.clone());
    let mut of_etcd = etcd::Clients::start(of_etcd.map(of_client), &told, &ledger, plan.seed);

    nemesis.torment(&mut ensemble, faulty).await;

    let core = nemesis.heal_majority(&mut ensemble);
    let healed = servers.iter().filter(|(id, _)| core.contains(id));
    let healed = healed.copied().collect();
    let progress = tokio::select! {
        biased;
        () = make_progress(of_client(PROBE), healed) => true,
        _ = nemesis.tend(&mut ensemble, PROGRESS, |_| false) => false,
    };
    if !progress {
        broken(&format!("no progress though {core:?} are well"));
    }

    nemesis.heal(&mut ensemble);
    running.stop_faulty_phase();
    if let Some(services) = services {
        tokio::select! {
            biased;
            () = services.settle(CONVERGENCE) => {}
            _ = nemesis.tend(&mut ensemble, CONVERGENCE * 20, |_| false) => {
                broken("the services did not settle");
            }
        }
    }
    tokio::select! {
        biased;
        // The recorder reports any unfinished work.
        _ = running.settle(CONVERGENCE) => {}
        _ = nemesis.tend(&mut ensemble, CONVERGENCE * 4, |_| false) => {
            broken("the clients did not settle");
        }
    }
    if plan.settings.has_etcd {
        tokio::select! {
            biased;
            () = of_etcd.settle() => {}
            _ = nemesis.tend(&mut ensemble, CONVERGENCE, |_| false) => {
                broken("etcd's API: a lease does not end, or a watch is not told of the last revision");
            }
        }
    }
    let agree = |ensemble: &Ensemble| {
        let applied = ensemble.applied();
        let newest = applied.values().max().copied();
        applied.len() == ensemble.ids().len() && applied.values().all(|it| Some(*it) == newest)
    };
    if !nemesis.tend(&mut ensemble, CONVERGENCE, agree).await {
        let applied = ensemble.applied();
        broken(&format!("the servers do not agree: {applied:?}"));
    }
    running.finish().await;
    delivering.abort();

    let mut history = recorder.history();
    history.header.name = "simulation".to_owned();
    history.header.duration = trace.now_ns();
    history.header.election = nanos(ELECTION);
    history.header.tick = u64::from(plan.settings.tick_ms) * 1_000_000;
    history.faults = nemesis.faults().to_vec();
    history.log = Some(ensemble.witnesses.log());
    let compared = ensemble.witnesses.comparisons();
    history.marks.insert(
        "snapshot installed".to_owned(),
        compared.snapshots_installed,
    );
    let report = check(&history);
    let broken = report.violations.iter().map(ToString::to_string);
    let undecided = report.undecided.iter().cloned();
    let all = recorder.complaints().into_iter().chain(broken);
    all.chain(undecided).for_each(|what| trace.violation(what));
    Seen {
        faulty,
        digests: compared.digests,
        etcd: ledger.judge(),
        report,
        history,
    }
}

/// Retries until a write succeeds on one of `servers`, with no time limit.
async fn make_progress(network: Arc<dyn Network>, servers: Servers) {
    // This client has its own recorder, so its operations are not checked.
    let mut raw = Raw::new(PROBE, network, servers, Recorder::new(), Manners::default());
    let (mut dice, kind) = (Dice::new(0), CreateKind::PersistentSequential);
    loop {
        raw.find_server(&mut dice).await;
        let created = raw.create("/progress-", kind, Duration::from_secs(10));
        if created.await.is_some_and(|outcome| outcome.is_done()) {
            return raw.close(Duration::from_secs(2)).await;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}
