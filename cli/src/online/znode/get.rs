//! `quorate get`

use bytes::Bytes;
use quorate_client::Stat;

use super::records;
use crate::online::verb::*;

/// Print a znode's data
#[derive(clap::Args)]
#[command(
    after_help = "Output to a file or pipe is the exact bytes. On a terminal, control characters are escaped.\n\n\
        Examples:\n  \
        quorate get /app/config > config.xml\n  \
        quorate get /app/limit --default 100\n  \
        quorate get /app/config -o json | jq .version"
)]
pub(crate) struct Get {
    /// Znodes to print, in order. If any is missing, nothing is printed
    #[arg(id = "PATH", required = true)]
    paths: Vec<String>,
    /// Also print the stat to standard error (json and yaml output always include it)
    #[arg(long)]
    stat: bool,
    /// Print TEXT if the znode does not exist; other errors still fail
    #[arg(long, value_name = "TEXT")]
    default: Option<String>,
}

struct Found {
    path: String,
    data: Option<Bytes>,
    /// None of a default.
    stat: Option<Stat>,
}

#[derive(Serialize)]
struct Value<'a> {
    path: &'a str,
    #[serde(flatten)]
    data: DataValue,
    #[serde(flatten)]
    stat: Option<StatValue>,
}

columns!(Value<'_>: |it|
    "PATH" => it.path,
    "VERSION" => it.stat.as_ref().map_or(String::new(), |stat| stat.version.to_string()),
    "MODIFIED" => it.stat.as_ref().map_or("", |stat| &stat.mtime),
    "TEXT" => it.data.text.as_deref().unwrap_or_default(),
    "BASE64" => it.data.base64.as_deref().unwrap_or_default());

pub(crate) async fn run(cli: &Cli, given: &Get) -> Result<(), Failure> {
    let client = cli.client().await?;
    let reads: Vec<_> = given
        .paths
        .iter()
        .map(|path| (path, client.get(path).or_none().send()))
        .collect();
    let mut found = Vec::with_capacity(reads.len());
    for (path, read) in reads {
        let (data, stat) = match (read.await, &given.default) {
            (Ok((data, stat)), _) => (data, Some(stat)),
            (Err(error), Some(text)) if error.is(Reason::NoNode) => {
                (Some(Bytes::copy_from_slice(text.as_bytes())), None)
            }
            (Err(error), _) => return Err(explained(client, error).await),
        };
        found.push(Found {
            path: path.clone(),
            data,
            stat,
        });
    }
    match cli.output.format {
        Format::Json | Format::Yaml => records(cli, &values(&found))?,
        Format::Csv => cli.output.rows(&values(&found))?,
        Format::Table | Format::Raw => {
            for znode in &found {
                cli.output.data(znode.data.as_deref().unwrap_or_default())?;
                if let Some(stat) = znode.stat.filter(|_| given.stat) {
                    print::error(words(&znode.path, &stat));
                }
            }
        }
    }
    Ok(())
}

fn values(found: &[Found]) -> Vec<Value<'_>> {
    let mut values = Vec::with_capacity(found.len());
    for znode in found {
        values.push(Value {
            path: &znode.path,
            data: DataValue::new(znode.data.as_deref()),
            stat: znode.stat.as_ref().map(StatValue::from),
        });
    }
    values
}

/// In one line, so that a script can cut it.
fn words(path: &str, stat: &Stat) -> String {
    format!(
        "{}: version={} mzxid={:#x} mtime={} data_length={} num_children={} ephemeral_owner={:#x}",
        escaped(path),
        stat.version,
        stat.mzxid.0,
        time_text(stat.mtime),
        stat.data_length,
        stat.num_children,
        stat.ephemeral_owner,
    )
}
