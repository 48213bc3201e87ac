//! `quorate create`

use std::time::Duration;

use quorate_client::operation::{self, Created};

use super::acl;
use super::data::{self, Data};
use super::hold::hold;
use crate::online::verb::*;

/// Create a znode and print its path
#[derive(clap::Args)]
#[command(mut_arg("DATA", |data| data.help("Data to store, or - for standard input [default: empty]")), after_help = "Exits with code 7 if the \
    znode already exists.\n\n\
    Examples:\n  \
    quorate create /app/config '{}' --parents --if-missing\n  \
    job=$(quorate create /jobs/job- --sequential --file job.json)\n  \
    quorate create /members/$HOSTNAME --ephemeral")]
pub(crate) struct Create {
    /// Path of the new znode
    #[arg(id = "PATH")]
    path: String,
    #[command(flatten)]
    data: Data,
    /// Create missing parents, with an open ACL
    #[arg(long, short)]
    parents: bool,
    /// Succeed if the znode already exists, leaving its data unchanged
    #[arg(long, conflicts_with_all = ["sequential", "ephemeral"])]
    if_missing: bool,
    #[command(flatten)]
    kind: Kind,
    /// Create an ephemeral znode and keep it until Ctrl-C, or until a pipe on standard input closes
    #[arg(long, short, conflicts_with_all = ["container", "ttl"])]
    ephemeral: bool,
}

/// What a transaction may say of a new znode, too.
#[derive(clap::Args)]
#[group(skip)]
pub(super) struct Kind {
    /// Append a monotonically increasing ten-digit number to the name
    #[arg(long)]
    pub(super) sequential: bool,
    /// Create a container, which the server deletes some time after its last child is deleted
    #[arg(long, conflicts_with_all = ["sequential", "ttl"])]
    pub(super) container: bool,
    /// Delete the znode once it has no children and has not been modified for TIME, such as 5m
    #[arg(long, value_name = "TIME", value_parser = crate::online::parse_time)]
    pub(super) ttl: Option<Duration>,
    /// ACL entries, such as world:anyone:r or auth::cdrwa [default: world:anyone:cdrwa]
    #[arg(long, value_name = "ENTRY,..")]
    pub(super) acl: Vec<String>,
}

#[derive(Serialize)]
struct Value<'a> {
    path: &'a str,
    /// Not where it existed already.
    created: bool,
    #[serde(flatten)]
    stat: StatValue,
}

pub(crate) async fn run(cli: &Cli, given: &Create) -> Result<Exit, Failure> {
    let Create { path, kind, .. } = given;
    let data = data::given(cli, &given.data)?.unwrap_or_default();
    let entries = acl::entries(&kind.acl)?;
    let client = cli.client().await?;
    if given.ephemeral {
        cli.ending.holds();
    }
    let make = || {
        let mut create: operation::Create = client.create(path, &data);
        if given.ephemeral {
            create = create.ephemeral();
        }
        if kind.sequential {
            create = create.sequential();
        }
        if kind.container {
            create = create.container();
        }
        if let Some(ttl) = kind.ttl {
            create = create.ttl(ttl);
        }
        match entries.is_empty() {
            true => create,
            false => create.acl(entries.clone()),
        }
    };
    let create = async {
        match given.parents {
            true => with_parents(client, path, make).await,
            false => make().await,
        }
    };
    if given.ephemeral && !cli.in_shell {
        let by_pipe = data::is_held_by_pipe(&given.data);
        let print = |created: &Created| print(cli, &created.path, true, (&created.stat).into());
        return hold(client, &cli.ending, by_pipe, create, print).await;
    }
    match create.await {
        Ok(created) => print(cli, &created.path, true, (&created.stat).into())?,
        Err(error) if error.is(Reason::NodeExists) && given.if_missing => {
            // Between the two it may have gone again.
            let stat = client.exists(path).await?.unwrap_or_default();
            print(cli, path, false, (&stat).into())?;
        }
        Err(error) if error.is(Reason::Unimplemented) && kind.ttl.is_some() => {
            bail!(Other: "create {path}: TTL znodes are disabled on the servers: set extendedTypesEnabled=true on \
                ZooKeeper");
        }
        Err(error) => return Err(explained(client, error).await),
    }
    Ok(Exit::Graceful)
}

fn print(cli: &Cli, path: &str, created: bool, stat: StatValue) -> Result<(), Failure> {
    match cli.output.format {
        Format::Csv => cli.output.lines("path", &[path.to_owned()]),
        _ => cli.output.done(
            &Value {
                path,
                created,
                stat,
            },
            path,
        ),
    }
}

/// Creates it, and if its parent is missing first that.
pub(super) async fn with_parents(
    client: &Client,
    path: &str,
    make: impl Fn() -> operation::Create,
) -> Result<Created, Error> {
    match make().await {
        Err(error) if error.is(Reason::NoNode) => {
            let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
            if !parent.is_empty() {
                client.ensure_path(parent).await?;
            }
            make().await
        }
        done => done,
    }
}
