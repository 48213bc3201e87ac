//! Gives the web console the command line's contexts, its formats for exports and ACLs, and its assessment of an ensemble.

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _, join_all};
use quorate_client::{AclEntry, Client, Zxid};
use quorate_console::{Context, Failure, Host, Status, Tolerance};
use quorate_server::health::diagnosis::Diagnosis;
use quorate_state::StateView;

use super::cluster::glance::glance;
use super::connection::Options;
use super::import::import_text;
use super::{contexts, znode};
use crate::Exit;
use crate::shared::lines;

/// How long a server of a context may take to respond.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct CommandLine;

impl From<crate::Failure> for Failure {
    fn from(failure: crate::Failure) -> Self {
        let status = match failure.exit {
            Exit::Usage => Status::Usage,
            Exit::NotFound => Status::NotFound,
            Exit::Conflict => Status::Conflict,
            Exit::Denied => Status::Denied,
            _ => Status::Unavailable,
        };
        Self::new(status, failure.message)
    }
}

async fn context(name: String) -> Context {
    let servers = async {
        let mut options = Options::of_context(&name)?;
        options.timeout = TIMEOUT;
        glance(&options).await
    };
    let servers = servers.await.map_err(Failure::from);
    Context { name, servers }
}

impl Host for CommandLine {
    fn contexts(&self) -> BoxFuture<'_, Result<(PathBuf, Vec<Context>), Failure>> {
        async {
            let (path, file) = contexts::read()?;
            Ok((path, join_all(file.contexts.into_keys().map(context)).await))
        }
        .boxed()
    }

    fn import<'a>(
        &'a self,
        client: &'a Client,
        lines: String,
        target: Option<&'a String>,
        overwrites: bool,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        async move {
            let written = import_text(client, lines, target, overwrites).await?;
            if written.changed() == 0 && written.existing > 0 {
                bail!(Conflict: "All {} znodes already exist and were left unchanged", written.existing);
            }
            Ok(())
        }
        .boxed()
    }

    fn export(
        &self,
        state: &StateView,
        last: Zxid,
        top: &str,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        lines::write(state, last, top, out).map(drop)
    }

    fn tolerance(&self, diagnosis: &Diagnosis, voters: &[(u64, bool)], serves: bool) -> Tolerance {
        super::cluster::assess(diagnosis, voters, serves)
    }

    fn acl_text(&self, entry: &AclEntry) -> String {
        lines::entry_text(entry)
    }

    fn parse_acl(&self, entries: &[String]) -> Result<Vec<AclEntry>, Failure> {
        Ok(znode::acl::entries(entries)?)
    }
}
