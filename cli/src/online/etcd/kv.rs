//! `quorate kv`

use std::io::Read as _;

use bytes::Bytes;
use quorate_etcd::wire::{
    DeleteRangeRequest, DeleteRangeResponse, KeyValue, PutRequest, PutResponse,
};
use quorate_state::kv::Keys;

use super::Etcd;
use crate::online::contexts::unless_empty;
use crate::online::verb::*;

/// More than any server takes.
const VALUE_BYTES_MAX: u64 = 16 << 20;

/// Read, write and watch keys through the etcd API
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate kv put /app/limit 100\n  \
    quorate kv get /app/ --prefix\n  \
    quorate kv watch /app/ --prefix --endpoint https://etcd1:2379 --ca ca.pem --auth etcd:user:password\n\n\
    To authenticate as an etcd user, pass --auth etcd:user:password.\n\n\
    Exit codes:\n  \
    2  invalid arguments\n  \
    6  no such key\n  \
    7  the revision is compacted, or the store rejected the request in its current state\n  \
    8  no server is reachable\n  \
    9  permission denied")]
pub(crate) struct Kv {
    #[command(subcommand)]
    verb: Verb,
    /// etcd API endpoints of Quorate or etcd [default: the hosts of --server, port 2379]
    #[arg(long, global = true, value_name = "URL,..", env = unless_empty("QUORATE_ENDPOINT"), hide_env_values = true)]
    endpoint: Option<String>,
}

#[derive(clap::Subcommand)]
enum Verb {
    /// Print a key's value, or a table of all keys with a prefix
    Get {
        #[command(flatten)]
        which: Which,
        /// Read at this past revision, unless it is compacted [default: the current revision]
        #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
        rev: Option<i64>,
    },
    /// Set a key's value and print the revision
    Put {
        #[arg(id = "KEY")]
        key: String,
        /// New value [default: read from standard input]
        #[arg(id = "VALUE", allow_negative_numbers = true)]
        value: Option<String>,
    },
    /// Delete a key, or all keys with a prefix, and print how many were deleted
    Del(Which),
    /// Print each change to a key, or to all keys with a prefix
    Watch {
        #[command(flatten)]
        which: Which,
        /// Start at this revision [default: the next revision]
        #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
        since: Option<i64>,
    },
}

#[derive(clap::Args)]
struct Which {
    #[arg(id = "KEY")]
    key: String,
    /// Select all keys that begin with KEY
    #[arg(long)]
    prefix: bool,
}

impl Which {
    fn keys(&self) -> Keys {
        let key = Bytes::from(self.key.clone());
        if self.prefix {
            Keys::with_prefix(key)
        } else {
            Keys::one(key)
        }
    }
}

#[derive(Serialize)]
struct Shown {
    /// `put` or `delete` of an event.
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<&'static str>,
    key: String,
    #[serde(flatten)]
    data: DataValue,
    create_revision: i64,
    mod_revision: i64,
    version: i64,
    lease: Option<String>,
}

impl Shown {
    fn of(state: Option<&'static str>, kv: &KeyValue) -> Self {
        Self {
            state,
            key: str::from_utf8(&kv.key)
                .map_or_else(|_| kv.key.escape_ascii().to_string(), str::to_owned),
            data: DataValue::new(Some(&kv.value)),
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
            lease: (kv.lease != 0).then(|| format!("{:x}", kv.lease)),
        }
    }

    fn value(&self) -> String {
        let base64 = || {
            self.data
                .base64
                .as_ref()
                .map(|base64| format!("base64:{base64}"))
        };
        self.data.text.clone().or_else(base64).unwrap_or_default()
    }
}

columns!(Shown: |it|
    "KEY" => it.key,
    "REVISION" => it.mod_revision,
    "LEASE" => it.lease.as_deref().unwrap_or_default(),
    "VALUE" => it.value());

pub(crate) async fn run(cli: &Cli, given: &Kv) -> Result<(), Failure> {
    let etcd = Etcd::connect(&cli.options, given.endpoint.as_deref()).await?;
    match &given.verb {
        Verb::Get { which, rev } => get(cli, &etcd, which, rev.unwrap_or(0)).await,
        Verb::Put { key, value } => put(cli, &etcd, key, value.as_deref()).await,
        Verb::Del(which) => delete(cli, &etcd, which).await,
        Verb::Watch { which, since } => watch(cli, &etcd, which, since.unwrap_or(0)).await,
    }
}

fn no_key(which: &Which) -> Failure {
    failure!(NotFound: "no such key: {}: use --prefix to select all keys with this prefix", escaped(&which.key))
}

async fn get(cli: &Cli, etcd: &Etcd, which: &Which, revision: i64) -> Result<(), Failure> {
    let found = etcd.all(which.keys(), revision).await?;
    match (&found[..], cli.output.format) {
        (_, _) if which.prefix => cli.output.rows(
            &found
                .iter()
                .map(|kv| Shown::of(None, kv))
                .collect::<Vec<_>>(),
        ),
        ([], _) => Err(no_key(which)),
        ([kv, ..], Format::Table | Format::Raw) => cli.output.data(&kv.value),
        ([kv, ..], _) => cli.output.record(&Shown::of(None, kv)),
    }
}

async fn put(cli: &Cli, etcd: &Etcd, key: &str, value: Option<&str>) -> Result<(), Failure> {
    let mut bytes = value.unwrap_or_default().as_bytes().to_vec();
    if value.is_none() && cli.in_shell {
        bail!(Usage: "commands in the shell cannot read standard input: give the value after the key");
    }
    if value.is_none() {
        std::io::stdin()
            .take(VALUE_BYTES_MAX)
            .read_to_end(&mut bytes)
            .or_fail(Exit::Other)?;
    }
    let request = PutRequest {
        key: key.to_owned().into(),
        value: bytes.into(),
        ..PutRequest::default()
    };
    let response: PutResponse = etcd.call("/etcdserverpb.KV/Put", &request).await?;
    let revision = response.header.unwrap_or_default().revision;
    cli.output.done(
        &serde_json::json!({ "revision": revision }),
        &revision.to_string(),
    )
}

async fn delete(cli: &Cli, etcd: &Etcd, which: &Which) -> Result<(), Failure> {
    if which.prefix {
        cli.confirm(&format!("Delete all keys that begin with {:?}?", which.key))?;
    }
    let Keys {
        key,
        end: range_end,
    } = which.keys();
    let request = DeleteRangeRequest {
        key,
        range_end,
        prev_kv: false,
    };
    match etcd
        .call::<DeleteRangeResponse>("/etcdserverpb.KV/DeleteRange", &request)
        .await?
        .deleted
    {
        0 if !which.prefix => Err(no_key(which)),
        deleted => cli.output.done(
            &serde_json::json!({ "deleted": deleted }),
            &deleted.to_string(),
        ),
    }
}

async fn watch(cli: &Cli, etcd: &Etcd, which: &Which, since: i64) -> Result<(), Failure> {
    let mut watch = etcd.watch(which.keys(), since).await?;
    loop {
        for event in etcd.next(&mut watch).await?.events {
            let state = if event.kind == 0 { "put" } else { "delete" };
            let shown = Shown::of(Some(state), &event.kv.unwrap_or_default());
            let line = format!(
                "{}  {state}  {}  {}",
                shown.mod_revision,
                shown.key,
                shown.value()
            );
            cli.output.event(&shown, &escaped(line.trim_end()))?;
        }
    }
}
