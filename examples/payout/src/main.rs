//! A nightly payout, run by whichever machine is up. PostgreSQL rejects writes from a machine that
//! has lost the job without noticing.
//!
//! `payout SERVERS DATABASE`, as in `payout localhost:2181 'host=/run/postgresql user=payout'`

use std::time::Duration;

use quorate_client::{Client, OnExpiry};
use quorate_recipes::{CancellationToken, Every, JobRun, PeriodicJob};
use tokio_postgres::NoTls;

type Error = Box<dyn std::error::Error + Send + Sync>;

const HOUR: Duration = Duration::from_secs(3600);
const CUSTOMERS: i64 = 20;
const TABLES: &str = "
    CREATE TABLE IF NOT EXISTS fence (name text PRIMARY KEY, token bigint NOT NULL);
    INSERT INTO fence VALUES ('payout', 0) ON CONFLICT DO NOTHING;
    CREATE TABLE IF NOT EXISTS payouts (night text, customer bigint, token bigint NOT NULL, PRIMARY KEY (night, customer));";

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt::init();
    let mut arguments = std::env::args().skip(1);
    let servers = arguments.next().ok_or("which servers?")?;
    let database = arguments.next().ok_or("which database?")?;
    open(&database).await?.batch_execute(TABLES).await?;
    let client = Client::builder(&servers)
        .on_expiry(OnExpiry::NewSession)
        .connect()
        .await?;
    let shutdown = CancellationToken::new();
    let job = PeriodicJob::new(&client, "/jobs/payout")
        .catch_up()
        .shutdown(shutdown.clone());
    tokio::spawn(async move {
        tokio::signal::ctrl_c().await.ok();
        shutdown.cancel();
    });
    // At 02:00 UTC, and later for any night that was missed. Another machine resumes where this one stops.
    job.run(Every::new(24 * HOUR).offset(2 * HOUR), |run| {
        pay_all(run, &database)
    })
    .await?;
    client.close().await;
    Ok(())
}

async fn open(database: &str) -> Result<tokio_postgres::Client, Error> {
    let (client, connection) = tokio_postgres::connect(database, NoTls).await?;
    // It ends with the client.
    tokio::spawn(connection);
    Ok(client)
}

async fn pay_all(run: JobRun, database: &str) -> Result<(), Error> {
    let mut database = open(database).await?;
    let token = i64::try_from(run.token().get())?;
    for customer in run.progress()?.unwrap_or(0)..CUSTOMERS {
        run.step(pay(&mut database, run.period(), customer, token))
            .await??;
        run.save(&(customer + 1)).await?;
    }
    Ok(())
}

async fn pay(
    database: &mut tokio_postgres::Client,
    night: &str,
    customer: i64,
    token: i64,
) -> Result<(), Error> {
    let transaction = database.transaction().await?;
    // Whoever has shown the highest token makes the payout. Nobody shows a higher one before this is committed.
    let fence = "UPDATE fence SET token = $1 WHERE name = 'payout' AND token <= $1";
    if transaction.execute(fence, &[&token]).await? == 0 {
        return Err("another machine makes the payout by now".into());
    }
    // Once, also if the machine was lost before it could save how far it had come.
    let insert = "INSERT INTO payouts VALUES ($1, $2, $3) ON CONFLICT DO NOTHING";
    transaction
        .execute(insert, &[&night, &customer, &token])
        .await?;
    transaction.commit().await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Child, Command, Stdio};

    use quorate_testing::TestServer;

    use super::*;

    /// A database in this folder, until standard input ends: with the test, however that ends.
    const POSTGRES: &str = r#"
        set -e
        PATH="$PATH:$(echo /usr/lib/postgresql/*/bin | tr ' ' :)"
        command -v initdb >/dev/null || { echo absent; exit; }
        # PostgreSQL refuses to run as root.
        if [ "$(id -u)" = 0 ]; then
            chown postgres .
            as="setpriv --reuid=postgres --regid=postgres --clear-groups"
        fi
        $as initdb --no-sync --auth=trust --username=payout data >log
        $as pg_ctl start --wait --log=data/log --pgdata=data --options="-k '$PWD' -c listen_addresses= -F" >>log
        echo ready
        read -r _ || true
        $as pg_ctl stop --mode=immediate --pgdata=data >>log"#;

    fn start_postgres(folder: &std::path::Path) -> Result<Child, Error> {
        let mut command = Command::new("sh");
        command.args(["-c", POSTGRES]).current_dir(folder);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let mut line = String::new();
        BufReader::new(child.stdout.take().expect("it is piped")).read_line(&mut line)?;
        match line.trim() {
            "ready" => Ok(child),
            "absent" => Err("initdb is missing: install the package postgresql".into()),
            _ => Err("PostgreSQL does not start".into()),
        }
    }

    #[tokio::test]
    #[ignore = "CI tier: needs PostgreSQL"]
    async fn each_customer_is_paid_once_a_night_whoever_else_tries() -> Result<(), Error> {
        let folder = tempfile::tempdir()?;
        let mut postgres = start_postgres(folder.path())?;
        let database = format!(
            "host={} user=payout dbname=postgres",
            folder.path().display()
        );
        let mut reader = open(&database).await?;
        reader.batch_execute(TABLES).await?;

        let server = TestServer::start().await?;
        let mut machines = tokio::task::JoinSet::new();
        for _ in 0..3 {
            let client = Client::connect(&server.connect_string()).await?;
            let database = database.clone();
            machines.spawn(async move {
                let job = PeriodicJob::new(&client, "/jobs/payout");
                job.run_period("2026-12-24", |run| pay_all(run, &database))
                    .await
            });
        }
        let paid = machines
            .join_all()
            .await
            .into_iter()
            .collect::<Result<Vec<bool>, _>>()?;
        assert_eq!(
            paid.iter().filter(|paid| **paid).count(),
            1,
            "one machine has done it all"
        );

        let late = pay(&mut reader, "2026-12-25", 1, 1).await;
        assert!(late.is_err(), "a machine that had the job long ago");
        let payouts: i64 = reader
            .query_one("SELECT count(*) FROM payouts", &[])
            .await?
            .get(0);
        assert_eq!(payouts, CUSTOMERS);
        drop(postgres.stdin.take());
        postgres.wait()?;
        Ok(())
    }
}
