//! The conformance suite's driver for the Rust recipes. `sdk/README.md` describes its arguments and events.

use std::env;
use std::error::Error as StdError;
use std::fs::File;
use std::io::{self, Write as _};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex as StdMutex};
use std::time::{Duration, SystemTime};

use quorate_client::{Client, OnExpiry, SaslLogin, TlsOptions};
use quorate_recipes::{
    CancellationToken, Cause, Election, Error, Every, Lease, Mutex, Naming, Overrun, PeriodicJob,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

const POLL: Duration = Duration::from_millis(20);

#[derive(Clone)]
struct Work {
    witness: String,
    /// Only an election records an error of its work automatically.
    is_election: bool,
    commands: Arc<StdMutex<Receiver<String>>>,
}

impl Work {
    async fn run(self, lease: Lease) -> io::Result<()> {
        let held = lease.clone();
        let done = lease.spawn_blocking(move || self.block(&held)).await?;
        done.unwrap_or(Ok(()))
    }

    fn block(&self, lease: &Lease) -> io::Result<()> {
        let witness = File::open(&self.witness)?;
        if witness.try_lock().is_err() {
            println!("overlap");
        }
        println!("start {}", lease.token());
        let commands = self.commands.lock().expect("no holder of it panics");
        let mut is_signalled = false;
        let command = loop {
            match commands.recv_timeout(POLL) {
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                command => break command.unwrap_or_default(),
            }
            if !is_signalled && lease.is_stopping() {
                is_signalled = true;
                println!("signal");
            }
        };
        drop(witness);
        println!("end");
        if command == "fail" {
            if !self.is_election {
                lease.relinquish_as(Cause::Failed, "the work failed");
            }
            return Err(io::Error::other("the work failed"));
        }
        Ok(())
    }
}

async fn lead(election: Election, work: &Work) -> io::Result<&'static str> {
    let (shutdown, mut terminate) = (CancellationToken::new(), signal(SignalKind::terminate())?);
    let election = election.shutdown(shutdown.clone());
    let health = election.health();
    tokio::spawn(async move {
        terminate.recv().await;
        shutdown.cancel();
    });
    tokio::spawn(async move {
        while health.is_live() {
            tokio::time::sleep(POLL).await;
        }
        println!("unhealthy");
    });
    let led = election.run(|term| work.clone().run(term.lease().clone()));
    Ok(led.await.map_or("failed", |_| "ok"))
}

async fn take(lock: Mutex, wait_ms: i64) -> Result<(), Error> {
    let request = match u64::try_from(wait_ms) {
        Ok(wait_ms) => lock
            .acquire()
            .wait_for_holder(Duration::from_millis(wait_ms)),
        Err(_) => lock.acquire(),
    };
    request.run(|_| async {}).await
}

/// Makes one attempt at the current period. Returns false if that is done.
async fn run_once(
    job: PeriodicJob,
    seconds: u64,
    log: &str,
) -> Result<bool, Box<dyn StdError + Send + Sync>> {
    let period = Every::new(Duration::from_secs(seconds)).period_at(SystemTime::now())?;
    let attempt = async |lease: Lease| {
        let Some(run) = job.begin(&lease, &period).await? else {
            return Ok(false);
        };
        let mut file = File::options().create(true).append(true).open(log)?;
        file.write_all(format!("{} {period}\n", lease.identity()).as_bytes())?;
        run.finish(Ok(())).await?;
        Ok(true)
    };
    job.acquire().run(attempt).await?
}

async fn run_job(client: Client, identity: String, witness: String, line: String) {
    let words: Vec<_> = line.split(' ').collect();
    let (job, path) = (words[0], words[1]);
    let number: i64 = words[2].parse().expect("a job ends with a number");
    let (count, wait_ms) = match job {
        "take" => (1, number),
        "crowd" => (number, -1),
        "period" => {
            let periodic = PeriodicJob::new(&client, path).identity(identity);
            return match run_once(
                periodic,
                number.unsigned_abs(),
                &format!("{witness}.periods"),
            )
            .await
            {
                Ok(true) => println!("job period ok ran"),
                Ok(false) => println!("job period ok skipped"),
                Err(error) => println!("job period failed {error}"),
            };
        }
        _ => return println!("job {job} failed unknown job"),
    };
    let waiters = (0..count).map(|_| take(Mutex::new(&client, path), wait_ms));
    let results = waiters.collect::<JoinSet<_>>().join_all().await;
    match results.into_iter().find_map(Result::err) {
        None => println!("job {job} ok"),
        Some(error) => println!("job {job} failed {error}"),
    }
}

async fn connect_to(servers: &str, timeout_ms: u64) -> Result<Client, Box<dyn StdError>> {
    let mut builder = Client::builder(servers);
    if timeout_ms > 0 {
        builder = builder
            .session_timeout(Duration::from_millis(timeout_ms))
            .on_expiry(OnExpiry::NewSession);
    }
    if let Ok(own) = env::var("QUORATE_CERT") {
        let tls = TlsOptions::from_files(env::var("QUORATE_CA")?);
        builder = builder.tls(tls.client_files(&own, &own).build()?);
    }
    if let Ok(login) = env::var("QUORATE_AUTH")
        && let ["sasl", user, password] = login.split(':').collect::<Vec<_>>()[..]
    {
        builder = builder.sasl(SaslLogin::digest_md5(user, password));
    }
    Ok(builder.connect().await?)
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), Box<dyn StdError>> {
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [
        connect,
        path,
        identity,
        timeout_ms,
        witness,
        rounds,
        options,
    ] = &arguments[..]
    else {
        return Err("expected seven arguments: see sdk/README.md".into());
    };
    let has = |option| options.split(',').any(|it| it == option);
    let (sender, commands) = mpsc::channel();
    let work = Work {
        witness: witness.clone(),
        is_election: has("elect"),
        commands: Arc::new(StdMutex::new(commands)),
    };
    let client = connect_to(connect, timeout_ms.parse()?).await?;
    let (shared, runtime) = (client.clone(), tokio::runtime::Handle::current());
    let (own, log) = (identity.clone(), witness.clone());
    let input = std::thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            if line.contains(' ') {
                runtime.spawn(run_job(shared.clone(), own.clone(), log.clone(), line));
            } else {
                sender.send(line).ok();
            }
        }
    });
    println!("ready");
    let overrun = match has("tolerate") {
        true => Overrun::Tolerate,
        false => Overrun::default(),
    };
    if has("elect") {
        let election = Election::new(&client, path).identity(identity);
        println!("result {}", lead(election.overrun(overrun), &work).await?);
    } else {
        let mut lock = Mutex::new(&client, path).identity(identity);
        if has("kazoo") {
            lock = lock.naming(Naming::Kazoo);
        }
        let lock = lock.overrun(overrun);
        for _ in 0..rounds.parse::<u32>()? {
            let request = match (has("try"), has("wait")) {
                (true, _) => lock.acquire().wait_for_holder(Duration::ZERO),
                (_, true) => lock.acquire().wait_for_holder(Duration::from_secs(1)),
                _ => lock.acquire(),
            };
            let result = match request.run(|lease| work.clone().run(lease)).await {
                Ok(Ok(())) => "ok",
                Ok(Err(_)) => "failed",
                Err(Error::Lost { .. }) => "lost",
                Err(Error::WouldBlock { .. } | Error::HeldByAnother { .. }) => "busy",
                Err(Error::Unavailable { .. }) => "unavailable",
                Err(Error::OtherRecipe { .. } | Error::Foreign { .. }) => "refused",
                Err(error) => return Err(error.into()),
            };
            println!("result {result}");
        }
    }
    tokio::task::spawn_blocking(move || input.join().ok()).await?;
    client.close().await;
    Ok(())
}
