//! `quorate set-limit`

use quorate_recipes::Semaphore;

use super::{escaped, failure, line};
use crate::online::verb::*;

/// Change how many holders a semaphore admits, while it is in use
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate set-limit /limits/downloads 5\n\n\
    A higher limit admits waiters immediately. With a lower one, current holders keep their permits, and no permit is \
    granted until fewer than N are held. From then on, 'quorate lock --limit' and the Rust recipes follow the stored \
    limit, whatever limit they were given. Curator does not follow it.\n\n\
    Exit codes:\n  \
    0  the limit was changed\n  \
    6  PATH does not exist\n  \
    7  PATH is not a semaphore with a stored limit")]
pub(crate) struct SetLimit {
    /// Path of the semaphore
    #[arg(id = "PATH")]
    path: String,
    /// The new number of concurrent holders
    #[arg(id = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

pub(crate) async fn run(cli: &Cli, given: &SetLimit) -> Result<(), Failure> {
    #[derive(Serialize)]
    struct Changed {
        limit: u32,
        previous: usize,
    }
    let (client, limit) = (cli.client().await?, given.limit);
    let lock = line::read(client, &given.path).await?;
    let Some(previous) = lock.record.and_then(|record| record.limit) else {
        bail!(Conflict: "{} has no stored limit: it is not a semaphore of Quorate's commands or recipes", escaped(&given.path));
    };
    let semaphore = Semaphore::new(client, &lock.path, limit);
    semaphore.set_limit(limit).await.map_err(failure)?;
    let text = format!(
        "changed the limit of {} from {previous} to {limit}",
        lock.path
    );
    cli.output.done(&Changed { limit, previous }, &text)
}
