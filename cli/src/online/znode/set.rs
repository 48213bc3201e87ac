//! `quorate set`

use quorate_client::Stat;

use super::Record;
use super::create::with_parents;
use super::data::{self, Data};
use crate::online::verb::*;

const MISSING: &str =
    "set: no data: give it after the path ('' for empty data), with --file, or through a pipe";

/// Others may delete what is created here, and create what was missing.
const ATTEMPTS: usize = 16;

/// Replace a znode's data
#[derive(clap::Args)]
#[command(mut_arg("DATA", |data| data.help("New data. Pass - or pipe into the command to read standard input")), after_help = "Prints nothing by default; -o \
    json prints the new stat, including the version. Exits with code 7 if --if-version does not match.\n\n\
    Examples:\n  \
    quorate set /app/limit 100\n  \
    quorate set /app/config --create < config.xml\n  \
    quorate set /app/limit 200 --if-version 3")]
pub(crate) struct Set {
    /// Znode path
    #[arg(id = "PATH")]
    path: String,
    #[command(flatten)]
    data: Data,
    /// Write only if the znode's version is N, as shown by 'quorate stat'
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    if_version: Option<i32>,
    /// Create the znode and its parents if they are missing
    #[arg(long, conflicts_with = "if_version")]
    create: bool,
}

pub(crate) async fn run(cli: &Cli, given: &Set) -> Result<(), Failure> {
    let path = &given.path;
    let data = data::given_or_piped(cli, &given.data, MISSING)?;
    let client = cli.client().await?;
    let set = client.set(path, &data);
    let stat = match given.if_version {
        Some(version) => set.if_version(version).await,
        None if given.create => set_or_create(client, path, &data).await,
        // The last one counts, whoever it is: twice does no harm.
        None => set.idempotent().await,
    };
    match stat {
        Err(error) => Err(explained(client, error).await),
        Ok(stat) => {
            if let Format::Json | Format::Yaml = cli.output.format {
                let stat = StatValue::from(&stat);
                cli.output.value(&Record { path, stat })?;
            }
            Ok(())
        }
    }
}

async fn set_or_create(client: &Client, path: &str, data: &[u8]) -> Result<Stat, Error> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        match client.set(path, data).idempotent().await {
            Err(error) if error.is(Reason::NoNode) && attempt < ATTEMPTS => {}
            done => return done,
        }
        match with_parents(client, path, || client.create(path, data)).await {
            Err(error) if error.is(Reason::NodeExists) && attempt < ATTEMPTS => {}
            created => return created.map(|created| created.stat),
        }
    }
}
