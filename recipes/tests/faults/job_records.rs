//! What a job's record and its second session add to the lock: outcomes of earlier periods, and results that outlast an outage.

use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use quorate_client::environment::Clock;
use quorate_client::{AclEntry, Client, OnExpiry, Perms, TicketFile, digest_id};
use quorate_recipes::{CancellationToken, Error, Every, JobRun, JobState, PeriodicJob};
use quorate_testing::TestServer;
use tokio::sync::oneshot;

use crate::counted::Counted;
use crate::setup::{connect, names, soon, start, until};

const PATH: &str = "/job";
const DAY: Duration = Duration::from_secs(24 * 3600);

async fn nothing(_: JobRun) -> Result<(), Error> {
    Ok(())
}

async fn never(run: JobRun) -> Result<(), Error> {
    panic!("{} has run", run.period())
}

/// Returns the name of the day that is `days` ago in UTC.
fn day(now: SystemTime, days: u32) -> String {
    Every::new(DAY).period_at(now - DAY * days).unwrap()
}

#[tokio::test]
async fn a_period_that_is_done_costs_one_read() {
    let server = TestServer::start().await.unwrap();
    let counted = Counted::connect(&server).await;
    let job = PeriodicJob::new(&counted.client, PATH);
    for period in ["1", "2"] {
        assert!(job.run_period(period, nothing).await.unwrap());
    }
    for job in [job.clone(), job.catch_up()] {
        let (has_run, count) = counted.count(job.run_period("1", never)).await;
        assert_eq!((has_run.unwrap(), count.requests), (false, 1));
    }
}

#[tokio::test]
async fn the_days_since_a_run_of_the_last_release_are_caught_up_and_earlier_ones_are_refused() {
    let ((server, client), now) = (start().await, SystemTime::now());
    let (last, began) = (day(now, 3), humantime::format_rfc3339_millis(now - DAY * 3));
    let record = serde_json::json!({
        "recipe": "periodic-job", "period": last, "state": "failed", "attempt": 1, "identity": "old", "token": 1,
        "began": began.to_string(), "progress": 18,
    });
    client.create(PATH, record.to_string()).await.unwrap();
    // Noon keeps the test within one day, and is before the servers' time.
    let noon = humantime::parse_rfc3339(&format!("{}T12:00:00Z", day(now, 1))).unwrap();
    let builder = Client::builder(&server.connect_string()).clock(Clock::tokio(noon));
    let (runner, shutdown) = (builder.connect().await.unwrap(), CancellationToken::new());
    let (job, runs) = (PeriodicJob::new(&runner, PATH), Mutex::new(Vec::new()));
    let work = async |run: JobRun| {
        runs.lock()
            .push((run.period().to_owned(), run.progress::<u32>()?));
        if run.period() == day(now, 1) {
            shutdown.cancel();
        }
        Ok::<_, Error>(())
    };
    let catching_up = job.clone().catch_up().shutdown(shutdown.clone());
    soon("the runs", catching_up.run(Every::new(DAY), work))
        .await
        .unwrap();
    assert_eq!(
        *runs.lock(),
        [(last, Some(18)), (day(now, 2), None), (day(now, 1), None)]
    );
    let refused = job.run_period(&day(now, 4), never).await;
    assert!(
        matches!(refused, Err(Error::UnknownPeriod { .. })),
        "{refused:?}"
    );
    let early = Every::new(DAY).period_at(now + DAY * 3).unwrap();
    let refused = job.run_period(&early, never).await;
    assert!(
        matches!(refused, Err(Error::ClockSkew { .. })),
        "{refused:?}"
    );
}

#[tokio::test]
async fn a_new_session_records_finished_work() {
    let (server, client) = start().await;
    let job = PeriodicJob::new(&client, PATH);
    let guard = job.acquire().await.unwrap();
    let run = job.begin(guard.lease(), "1").await.unwrap().unwrap();
    server.expire(guard.lease().session()).await.unwrap();
    soon("the loss", guard.lost()).await;
    soon("the result", run.finish(Ok(()))).await.unwrap();
    assert!(!job.run_period("1", never).await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_does_not_repeat_work_that_has_finished_in_an_outage_beyond_its_lease() {
    let (server, other) = start().await;
    let builder = Client::builder(&server.connect_string()).on_expiry(OnExpiry::NewSession);
    let client = builder
        .session_timeout(Duration::from_secs(4))
        .connect()
        .await
        .unwrap();
    let (job, waiting) = (
        PeriodicJob::new(&client, PATH),
        PeriodicJob::new(&other, PATH),
    );
    let ((begin, has_begun), finish) = (oneshot::channel(), CancellationToken::new());
    let mut begin = Some(begin);
    let work = |run: JobRun| {
        begin.take().expect("one attempt").send(run).unwrap();
        let finish = finish.clone();
        async move {
            finish.cancelled().await;
            Ok::<_, Error>(())
        }
    };
    let outage = async {
        let run = has_begun.await.unwrap();
        let waiter = tokio::spawn(async move { waiting.run_period("1", never).await });
        until("the waiter", async || {
            names(&other, "/job/lock").await.len() == 2
        })
        .await;
        server.kill().await.unwrap();
        finish.cancel();
        run.lease().lost().await;
        let server: &quorate_testing::Server = &server;
        server.start().await.unwrap();
        waiter.await.unwrap().unwrap()
    };
    let (has_run, has_repeated) = soon("both", async {
        tokio::join!(job.run_period("1", work), outage)
    })
    .await;
    assert_eq!((has_run.unwrap(), has_repeated), (true, false));
}

#[tokio::test]
async fn the_second_session_has_the_settings_and_the_lifetime_of_the_first() {
    let ((server, client), directory) = (start().await, tempfile::tempdir().unwrap());
    let observer = connect(&server).await;
    let ticket = TicketFile::keep(&client, directory.path().join("ticket")).unwrap();
    client.create("/app", "").await.unwrap();
    let client = client.with_chroot("/app").unwrap();
    // The first credentials are added before the second session opens, and the others after.
    for (path, user) in [("/one", "one:secret"), ("/two", "two:secret")] {
        client.authenticate("digest", user).await.unwrap();
        let id = digest_id(user.as_bytes());
        let acl = vec![AclEntry::new(Perms::ALL, "digest", &id)];
        client.create(path, "").acl(acl.clone()).await.unwrap();
        assert!(
            PeriodicJob::new(&client, path)
                .run_period("1", nothing)
                .await
                .unwrap()
        );
        assert_eq!(client.acl(&format!("{path}/periods")).await.unwrap().0, acl);
    }
    let guard = PeriodicJob::new(&client, PATH).acquire().await.unwrap();
    assert_eq!(
        guard.lease().client().session_timeout(),
        Duration::from_secs(40)
    );
    assert_eq!(client.session_timeout(), Duration::from_secs(10));
    let file = directory.path().join("ticket.job");
    until("the ticket", async || file.exists()).await;
    let saved: quorate_client::SessionTicket =
        std::fs::read_to_string(&file).unwrap().parse().unwrap();
    assert_eq!(saved.session(), guard.lease().session());
    client.close().await;
    drop(ticket);
    assert!(names(&observer, "/app/job/lock").await.is_empty() && !file.exists());
}

#[tokio::test]
async fn the_history_of_a_protected_job_is_protected_without_the_admin_permission() {
    let (server, client) = start().await;
    client.authenticate("digest", "app:secret").await.unwrap();
    let perms = Perms::READ.union(Perms::WRITE).union(Perms::CREATE);
    let acl = [AclEntry::new(perms, "digest", &digest_id(b"app:secret"))];
    client.create(PATH, "").acl(acl).await.unwrap();
    assert!(
        PeriodicJob::new(&client, PATH)
            .run_period("1", nothing)
            .await
            .unwrap()
    );
    let refused = connect(&server).await.set("/job/periods", "").await;
    assert!(refused.unwrap_err().is(quorate_client::Reason::NoAuth));
}

#[tokio::test]
async fn a_short_period_keeps_the_ordinary_lease() {
    let ((_server, client), shutdown) = (start().await, CancellationToken::new());
    let job = PeriodicJob::new(&client, PATH).shutdown(shutdown.clone());
    let work = async |run: JobRun| {
        assert_eq!(Some(run.lease().session()), client.session());
        shutdown.cancel();
        Ok::<_, Error>(())
    };
    soon("a run", job.run(Every::new(Duration::from_secs(59)), work))
        .await
        .unwrap();
    assert_eq!(job.status().await.unwrap().unwrap().state, JobState::Done);
}

#[tokio::test]
async fn a_path_with_the_contender_of_a_plain_lock_is_refused_and_stays_untouched() {
    let (_server, client) = start().await;
    client.create(PATH, "").await.unwrap();
    let contender = client
        .create("/job/0123__lock__", "")
        .ephemeral()
        .sequential();
    let contender = contender.await.unwrap().path;
    let job = PeriodicJob::new(&client, PATH);
    let refused = job.run_period("1", never).await;
    assert!(
        matches!(refused, Err(Error::OtherRecipe { .. })),
        "{refused:?}"
    );
    assert_eq!(names(&client, PATH).await.len(), 1);
    client.delete(&contender).await.unwrap();
    client.create("/job/2027011000", "").await.unwrap();
    assert!(job.run_period("1", nothing).await.unwrap());
}

#[tokio::test]
async fn a_checkpoint_that_nearly_fills_a_znode_reaches_the_next_attempt() {
    let ((_server, client), checkpoint) = (start().await, "x".repeat(900_000));
    let job = PeriodicJob::new(&client, PATH).retry_after(Duration::ZERO);
    let work = async |run: JobRun| {
        if run.attempt() == 1 {
            run.save(&checkpoint).await.unwrap();
            return Err("no paper");
        }
        assert_eq!(
            run.progress::<String>().unwrap().as_ref(),
            Some(&checkpoint)
        );
        Ok(())
    };
    assert!(
        soon("both attempts", job.run_period("1", work))
            .await
            .unwrap()
    );
}
