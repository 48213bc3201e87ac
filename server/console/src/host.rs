//! What the console takes from the program that embeds it, so that both have the same file formats and settings.

use std::io::{self, Write};
use std::path::PathBuf;

use futures_util::future::BoxFuture;
use quorate_client::{AclEntry, Client, Zxid};
use quorate_server::health::diagnosis::Diagnosis;
use quorate_state::StateView;

use crate::failure::Failure;

/// The operations that the console shares with the command line.
pub trait Host: Send + Sync + 'static {
    /// Queries the servers of all configured contexts. Also returns the file that defines them.
    fn contexts(&self) -> BoxFuture<'_, Result<(PathBuf, Vec<Context>), Failure>>;

    /// Writes the znodes of an export, below `target` if that is given.
    fn import<'a>(
        &'a self,
        client: &'a Client,
        lines: String,
        target: Option<&'a String>,
        overwrites: bool,
    ) -> BoxFuture<'a, Result<(), Failure>>;

    /// Writes the subtree at `top` as an export.
    ///
    /// # Errors
    ///
    /// The errors of `out`.
    fn export(
        &self,
        state: &StateView,
        last: Zxid,
        top: &str,
        out: &mut dyn Write,
    ) -> io::Result<()>;

    /// Assesses an ensemble as `quorate health` does. `voters` has each one's ID, and whether it responds.
    fn tolerance(&self, diagnosis: &Diagnosis, voters: &[(u64, bool)], serves: bool) -> Tolerance;

    /// Formats an entry for [`Host::parse_acl`].
    fn acl_text(&self, entry: &AclEntry) -> String;

    /// Parses ACL entries.
    ///
    /// # Errors
    ///
    /// An entry is invalid.
    fn parse_acl(&self, entries: &[String]) -> Result<Vec<AclEntry>, Failure>;
}

/// Which further failures an ensemble survives.
#[derive(Debug)]
pub struct Tolerance {
    /// How many voters are up, and how many more may fail.
    pub summary: String,
    /// Why it survives none, if it should.
    pub problem: Option<String>,
    /// What to do about voters that are not up.
    pub advice: Option<&'static str>,
}

/// A named ensemble.
#[derive(Debug)]
pub struct Context {
    /// Its name in the contexts file.
    pub name: String,
    /// Its servers.
    pub servers: Result<Vec<Member>, Failure>,
}

/// A server's address, with its state or the reason why it does not serve.
pub type Member = (String, Result<Glance, String>);

/// The state of a server, from the four-letter word `srvr`.
#[derive(Debug)]
pub struct Glance {
    /// Such as `leader` or `follower`.
    pub role: String,
    /// False for a read-only server.
    pub takes_writes: bool,
    /// The last zxid.
    pub zxid: Option<i64>,
    /// The number of client connections.
    pub connections: Option<u64>,
    /// The server's version.
    pub version: Option<String>,
}
