//! Periodic jobs complete each period once, even if runners are partitioned, killed or late, or
//! have skewed clocks.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use quorate_client::environment::Clock;
use quorate_client::{Client, OnExpiry, Reason};
use quorate_recipes::{
    CancellationToken, Error, Every, JobRun, JobState, Metrics, PeriodicJob, StopReason,
};
use quorate_testing::{Ensemble, TestServer};
use tokio::sync::watch;

use crate::every_request::{Playing, at_every_request};
use crate::setup::{SOON, connect, connect_for, connect_for_good, soon, start, within};

const PATH: &str = "/jobs/report";
const HOUR: Duration = Duration::from_secs(3600);
const PARTS: u32 = 40;

/// Connects a client whose wall clock starts at `time`.
async fn connect_at(address: &str, time: &str) -> Client {
    let clock = Clock::tokio(humantime::parse_rfc3339(time).unwrap());
    let builder = Client::builder(address).on_expiry(OnExpiry::NewSession);
    builder.clock(clock).connect().await.unwrap()
}

/// The completed periods, in completion order.
#[derive(Clone, Default)]
struct Done(Arc<watch::Sender<Vec<String>>>);

impl Done {
    async fn note(self, run: JobRun) -> Result<(), Error> {
        self.0
            .send_modify(|done| done.push(run.period().to_owned()));
        Ok(())
    }

    async fn wait_for(&self, count: usize) -> Vec<String> {
        let mut done = self.0.subscribe();
        let done = soon("a period", done.wait_for(|done| done.len() >= count));
        done.await.unwrap().clone()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_period_is_done_once_wherever_the_connection_breaks() {
    at_every_request(async |playing: &Playing<'_>| {
        let client = playing.client().await;
        let job = PeriodicJob::new(&client, PATH);
        let runs = Mutex::new(Vec::new());
        let work = |run: JobRun| {
            runs.lock().push(run.period().to_owned());
            async move { run.save(&1).await }
        };
        assert!(job.run_period("2026-12-22", work).await.unwrap());
        assert!(!job.run_period("2026-12-22", work).await.unwrap());
        assert!(job.run_period("2026-12-23", work).await.unwrap());
        assert_eq!(*runs.lock(), ["2026-12-22", "2026-12-23"]);
        let status = job.status().await.unwrap().unwrap();
        assert_eq!((status.state, status.attempt), (JobState::Done, 1));
        assert_eq!(status.last_done.unwrap().period, "2026-12-23");
    })
    .await;
}

/// The last completed period and its completion time, as reported to `Metrics`.
#[derive(Default)]
struct LastDone(Mutex<Option<(String, SystemTime)>>);

impl Metrics for LastDone {
    fn on_period_done(&self, path: &str, period: &str, at: SystemTime) {
        assert_eq!(path, PATH);
        *self.0.lock() = Some((period.to_owned(), at));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_completed_period_stays_visible_while_the_next_runs() {
    within(async {
        let (_server, client) = start().await;
        let metrics = Arc::new(LastDone::default());
        let observer = PeriodicJob::new(&client, PATH).metrics(metrics.clone());
        let last_done = async || {
            let status = observer.status().await.unwrap().unwrap();
            status.last_done.map(|done| (done.period, done.identity))
        };
        let mut before = None;
        for (period, identity) in [("1", "a"), ("2", "b")] {
            let job = PeriodicJob::new(&client, PATH).identity(identity);
            let work = async |_| {
                assert_eq!(last_done().await, before);
                Ok::<_, Error>(())
            };
            assert!(job.run_period(period, work).await.unwrap());
            before = Some((period.to_owned(), identity.to_owned()));
            assert_eq!(last_done().await, before);
        }
        let nothing = |_| async { Err::<(), _>("it was done") };
        assert!(!observer.run_period("2", nothing).await.unwrap());
        let done = observer.status().await.unwrap().unwrap().last_done.unwrap();
        assert_eq!(*metrics.0.lock(), Some((done.period, done.at)));
    })
    .await;
}

/// Runs and records the remaining parts. The part `stuck` blocks until the stop signal.
async fn report(run: JobRun, parts: Arc<Mutex<Vec<u32>>>, stuck: Option<u32>) -> Result<(), Error> {
    for part in run.progress()?.unwrap_or(0)..PARTS {
        if Some(part) == stuck {
            run.step(std::future::pending::<()>()).await?;
        }
        parts.lock().push(part);
        run.save(&(part + 1)).await?;
    }
    Ok(())
}

async fn saved(client: &Client, part: u32) {
    let text = format!("\"progress\":{part}}}");
    loop {
        let found = client.get(PATH).watch().await;
        let Ok(((data, _), changed)) = found else {
            tokio::task::yield_now().await;
            continue;
        };
        if String::from_utf8_lossy(&data).ends_with(&text) {
            return;
        }
        changed.changed().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn next_runner_resumes_after_a_partition_and_late_runners_do_nothing() {
    within(async {
        let builder = Ensemble::builder().servers(3);
        let builder = builder.tick(Duration::from_millis(500));
        let ensemble = builder.start().await.unwrap();
        ensemble.wait_for_leader().await.unwrap();
        // With a short session, a stall of this machine would make the first runner begin another attempt.
        let cut_off = connect_for(ensemble.server(1), SOON).await;
        let other = connect_for(ensemble.server(2), SOON).await;
        let parts = Arc::new(Mutex::new(Vec::new()));
        let held = Arc::new(Mutex::new(None));

        let first = PeriodicJob::new(&cut_off, PATH).identity("first");
        let running = tokio::spawn({
            let (parts, held) = (Arc::clone(&parts), Arc::clone(&held));
            async move {
                let work = |run: JobRun| {
                    *held.lock() = Some(run.clone());
                    report(run, Arc::clone(&parts), Some(18))
                };
                first.run_period("2026-12-22", work).await
            }
        });
        soon("part 18", saved(&other, 18)).await;
        ensemble.server(1).hang(true);
        ensemble.expire(cut_off.session().unwrap()).await.unwrap();
        let second = PeriodicJob::new(&other, PATH).identity("second");
        let goes_on = |run: JobRun| {
            assert_eq!((run.period(), run.attempt()), ("2026-12-22", 2));
            report(run, Arc::clone(&parts), None)
        };
        let done = soon("the rest", second.run_period("2026-12-22", goes_on));
        assert!(done.await.unwrap());
        assert_eq!(*parts.lock(), (0..PARTS).collect::<Vec<_>>());

        // A late write by the first runner is rejected.
        ensemble.server(1).hang(false);
        let late = held.lock().take().unwrap();
        assert!(soon("a refusal", late.save(&19)).await.is_err());
        drop(running);
        let nothing = |_| async { Err::<(), _>("it was done") };
        assert!(!second.run_period("2026-12-22", nothing).await.unwrap());
        let status = second.status().await.unwrap().unwrap();
        assert_eq!(
            (status.state, &*status.identity),
            (JobState::Done, "second")
        );
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_runner_cannot_overwrite_the_result_of_its_successor() {
    within(async {
        let server = TestServer::start().await.unwrap();
        let other = connect_for_good(&server).await;
        let address = server.connect_string();
        let (go_on, still) = std::sync::mpsc::channel::<()>();
        // One thread runs all of this client's tasks, so blocking it also stops the heartbeats.
        let process = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = { runtime }.enable_all().build().unwrap();
            runtime.block_on(async {
                let builder = Client::builder(&address).on_expiry(OnExpiry::NewSession);
                let client = builder.session_timeout(Duration::from_secs(4)).connect();
                let job = PeriodicJob::new(&client.await.unwrap(), PATH).identity("first");
                // This stands for a paused process, whose watchdog would be paused too.
                let job = job.overrun(quorate_recipes::Overrun::Tolerate);
                let mut still = Some(still);
                let work = |run: JobRun| {
                    let still = still.take().expect("it is not run again here");
                    async move {
                        run.save(&1).await?;
                        still.recv().unwrap();
                        run.save(&2).await
                    }
                };
                job.run_period("1", work).await
            })
        });
        saved(&other, 1).await;
        let second = PeriodicJob::new(&other, PATH).identity("second");
        let work = async |run: JobRun| {
            assert_eq!(run.progress().unwrap(), Some(1));
            Ok::<_, Error>(())
        };
        let done = soon("the second", second.run_period("1", work));
        assert!(done.await.unwrap());
        let record = other.get(PATH).await.unwrap();
        go_on.send(()).unwrap();
        let is_ours = soon("the first", process).await.unwrap();
        assert!(!is_ours.unwrap(), "it was done by the second");
        assert_eq!(other.get(PATH).await.unwrap(), record);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runner_resumes_in_a_new_session_after_expiry() {
    within(async {
        let server = TestServer::start().await.unwrap();
        let client = connect_for_good(&server).await;
        let parts = Arc::new(Mutex::new(Vec::new()));
        let job = PeriodicJob::new(&client, PATH);
        let running = tokio::spawn({
            let parts = Arc::clone(&parts);
            async move {
                let work = |run: JobRun| {
                    let stuck = (run.attempt() == 1).then_some(7);
                    report(run, Arc::clone(&parts), stuck)
                };
                job.run_period("1", work).await
            }
        });
        let observer = connect(&server).await;
        saved(&observer, 7).await;
        let holder = &crate::setup::names(&observer, &format!("{PATH}/lock")).await[0];
        let holder = observer
            .exists(&format!("{PATH}/lock/{holder}"))
            .await
            .unwrap();
        server
            .expire(holder.unwrap().ephemeral_owner)
            .await
            .unwrap();
        assert!(soon("the rest", running).await.unwrap().unwrap());
        assert_eq!(*parts.lock(), (0..PARTS).collect::<Vec<_>>());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_runners_do_each_period_once_while_clocks_differ_and_leaders_are_killed() {
    within(async {
        let ensemble = Ensemble::start(3).await.unwrap();
        let (done, shutdown) = (Done::default(), CancellationToken::new());
        let mut runners = Vec::new();
        for clock in ["01:59:57", "02:00:00", "02:00:02.5"] {
            let time = format!("2026-12-22T{clock}Z");
            let client = connect_at(&ensemble.connect_string(), &time).await;
            let job = PeriodicJob::new(&client, PATH).shutdown(shutdown.clone());
            let done = done.clone();
            runners.push(tokio::spawn(async move {
                let every = Every::new(Duration::from_secs(1));
                job.run(every, |run| done.clone().note(run)).await
            }));
        }
        for count in [2, 4] {
            done.wait_for(count).await;
            let leader = ensemble.wait_for_leader().await.unwrap();
            ensemble.server(leader).kill().await.unwrap();
            ensemble.wait_for_leader().await.unwrap();
            ensemble.server(leader).start().await.unwrap();
        }
        let periods = done.wait_for(7).await;
        // RFC 3339 timestamps sort chronologically as text.
        assert!(periods.is_sorted_by(|one, next| one < next), "{periods:?}");
        shutdown.cancel();
        for runner in runners {
            soon("the end", runner).await.unwrap().unwrap();
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missed_period_is_run_late_or_skipped_according_to_start_within() {
    within(async {
        let server = TestServer::start().await.unwrap();
        let nightly = Every::new(24 * HOUR).offset(2 * HOUR);
        let time = "2026-12-23T01:59:56Z";
        for (path, limit, expected) in [
            ("/late", Duration::MAX, &["2026-12-22", "2026-12-23"][..]),
            ("/left-out", HOUR, &["2026-12-23"]),
        ] {
            let client = connect_at(&server.connect_string(), time).await;
            let job = PeriodicJob::new(&client, path).start_within(limit);
            let done = Done::default();
            tokio::select! {
                ended = job.run(nightly, |run| done.clone().note(run)) => ended.unwrap(),
                periods = done.wait_for(expected.len()) => assert_eq!(periods, expected),
            }
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_job_is_retried_by_another_runner_and_its_error_is_recorded() {
    within(async {
        let (server, client) = start().await;
        // The host that has failed waits twice as long.
        let pause = Duration::from_secs(1);
        let other = connect(&server).await;
        let failing = PeriodicJob::new(&client, PATH)
            .identity("a")
            .retry_after(pause);
        let works = PeriodicJob::new(&other, PATH)
            .identity("b")
            .retry_after(pause);
        let (has_failed, failed) = tokio::sync::oneshot::channel();
        let mut has_failed = Some(has_failed);
        let first = tokio::spawn(async move {
            let work = |run: JobRun| {
                let is_first = has_failed.take().map(|told| told.send(())).is_some();
                async move {
                    run.save("half").await.unwrap();
                    assert!(is_first, "the other was next in line");
                    // Wait until the other runner is queued.
                    let line = format!("{PATH}/lock");
                    while crate::setup::names(run.lease().client(), &line).await.len() < 2 {
                        tokio::task::yield_now().await;
                    }
                    Err("no paper")
                }
            };
            failing.run_period("2026-W9", work).await
        });
        failed.await.unwrap();
        let status = Mutex::new(None);
        let work = async |run: JobRun| {
            assert_eq!(run.progress().unwrap(), Some("half".to_owned()));
            let (data, _) = run.lease().client().get(PATH).await.unwrap();
            *status.lock() = Some(serde_json::from_slice::<serde_json::Value>(&data).unwrap());
            Ok::<_, Error>(())
        };
        assert!(works.run_period("2026-W9", work).await.unwrap());
        assert!(!soon("the other", first).await.unwrap().unwrap());
        let status = status.lock().take().unwrap();
        assert_eq!(status["recipe"], "periodic-job");
        assert_eq!(status["period"], "2026-W9");
        assert_eq!(status["state"], "running");
        assert_eq!(status["attempt"], 2);
        assert_eq!(status["identity"], "b");
        assert_eq!(status["error"], "no paper");
        let done = works.status().await.unwrap().unwrap();
        assert_eq!((done.state, done.error), (JobState::Done, None));
        assert!(done.seconds.is_some());
        // Release 0.6 advises clearing the record, which must not repeat the period.
        client.set(PATH, b"").await.unwrap();
        let again = works.run_period("2026-W9", async |_| Ok::<_, Error>(()));
        assert!(!again.await.unwrap());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_stops_the_run_cleanly_and_another_runner_resumes_immediately() {
    within(async {
        let (server, client) = start().await;
        let shutdown = CancellationToken::new();
        let parts = Arc::new(Mutex::new(Vec::new()));
        // The test would time out if the retry delay applied after a shutdown.
        let job = PeriodicJob::new(&client, PATH).retry_after(HOUR);
        let stopped = job.clone().shutdown(shutdown.clone());
        let running = tokio::spawn({
            let parts = Arc::clone(&parts);
            async move {
                let work = |run| report(run, Arc::clone(&parts), Some(5));
                stopped.run_period("1", work).await
            }
        });
        saved(&connect(&server).await, 5).await;
        shutdown.cancel();
        let ended = soon("the end", running).await.unwrap();
        let Err(Error::Stopped { reason, .. }) = ended else {
            panic!("{ended:?}");
        };
        assert_eq!(reason, StopReason::ShutDown);
        let status = job.status().await.unwrap().unwrap();
        assert_eq!((status.state, status.attempt), (JobState::Stopped, 0));
        let rest = job.run_period("1", |run| report(run, Arc::clone(&parts), None));
        assert!(soon("the rest", rest).await.unwrap());
        assert_eq!(*parts.lock(), (0..PARTS).collect::<Vec<_>>());
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreadable_record_is_an_error_and_does_not_rerun_the_job() {
    within(async {
        let (_server, client) = start().await;
        client.ensure_path("/jobs").await.unwrap();
        let job = PeriodicJob::new(&client, PATH);
        let nothing = |_| async { Err::<(), _>("it may have been done") };
        for data in [
            &b"10.0.0.7"[..],
            br#"{"recipe":"periodic-job","period":"2","state":"of a later version"}"#,
            br#"{"recipe":"lock"}"#,
        ] {
            client.create(PATH, data).await.unwrap();
            let refused = job.run_period("1", nothing).await.unwrap_err();
            let is_told = matches!(refused, Error::Foreign { .. } | Error::OtherRecipe { .. });
            assert!(is_told, "{refused}");
            client.delete(PATH).await.unwrap();
        }
        let unnamed = job.run_period("", nothing).await.unwrap_err();
        assert!(matches!(unnamed, Error::InvalidArgument(_)), "{unnamed}");
        let missing = client.get(PATH).await.unwrap_err();
        assert!(missing.is(Reason::NoNode), "nothing was asked for");
    })
    .await;
}

#[tokio::test]
async fn a_daily_job_follows_the_zone_in_its_record_or_the_one_that_it_names() {
    let (server, client) = start().await;
    // It is 2026-12-24 in Tokyo.
    let now = humantime::parse_rfc3339("2026-12-23T20:00:00Z").unwrap();
    let runner = Client::builder(&server.connect_string()).clock(Clock::tokio(now));
    let runner = runner.connect().await.unwrap();
    let record = r#"{"recipe":"periodic-job","period":"2026-12-22","localPeriod":"2026-12-23","zone":"Asia/Tokyo",
        "state":"done","attempt":1,"identity":"cron","token":1,"began":"2026-12-22T20:00:00Z"}"#;
    client.create("/zoned", record).await.unwrap();
    for (path, period, zone) in [
        ("/zoned", "2026-12-24", Some("Asia/Tokyo")),
        ("/new", "2026-12-24", Some("Pacific/Kiritimati")),
    ] {
        let shutdown = CancellationToken::new();
        let mut job = PeriodicJob::new(&runner, path).shutdown(shutdown.clone());
        if path == "/new" {
            job = job.zone("Pacific/Kiritimati");
        }
        let work = |_| async {
            shutdown.cancel();
            Ok::<_, Error>(())
        };
        soon("the run", job.run(Every::new(24 * HOUR), work))
            .await
            .unwrap();
        let status = job.status().await.unwrap().unwrap();
        assert_eq!((&*status.period, status.zone.as_deref()), (period, zone));
        assert_eq!(status.state, JobState::Done);
    }
}
