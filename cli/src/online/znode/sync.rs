//! `quorate sync`

use crate::online::verb::*;

/// Wait until the connected server has applied all committed writes
#[derive(clap::Args)]
#[command(
    after_help = "Each server answers reads from its own replica, which may lag slightly. In the shell, run sync \
        before a read to see other clients' latest writes.\n\n\
        Example:\n  \
        quorate sync && echo a quorum is reachable"
)]
pub(crate) struct Sync {
    /// Path to send, as ZooKeeper's protocol requires; the whole tree is synchronised
    #[arg(id = "PATH", default_value = "/")]
    path: String,
}

pub(crate) async fn run(cli: &Cli, given: &Sync) -> Result<(), Failure> {
    Ok(cli.client().await?.sync(&given.path).await?)
}
