//! `quorate stat`

use super::{Record, records};
use crate::online::verb::*;
use crate::shared::lines::Hex;

/// With what they mean, in the order of [`fields`].
#[rustfmt::skip]
const FIELDS: [(&str, &str); 12] = [
    ("path", ""),
    ("kind", "persistent or ephemeral"),
    ("version", "number of data changes"),
    ("cversion", "number of child creations and deletions"),
    ("aversion", "number of ACL changes"),
    ("data_length", "data size in bytes"),
    ("num_children", "number of children"),
    ("ctime", "creation time"),
    ("mtime", "time of the last data change"),
    ("czxid", "zxid of the creation"),
    ("mzxid", "zxid of the last data change"),
    ("pzxid", "zxid of the last child creation or deletion"),
];

/// Show a znode's metadata
#[derive(clap::Args)]
#[command(
    after_help = "Container and TTL znodes appear as persistent, because servers do not report these types to \
        clients.\n\n\
        Examples:\n  \
        quorate stat /app/config\n  \
        version=$(quorate stat /app/config --field version)"
)]
pub(crate) struct Stat {
    /// Znode paths
    #[arg(id = "PATH", required = true)]
    paths: Vec<String>,
    /// Print only this field, one line per znode
    #[arg(long, value_name = "NAME", value_parser = FIELDS.map(|(name, _)| name))]
    field: Option<String>,
}

#[derive(Serialize)]
struct Field {
    field: &'static str,
    value: String,
    #[serde(skip)]
    meaning: &'static str,
}

columns!(Field: |it| "FIELD" => it.field, "VALUE" => it.value, "MEANING" => it.meaning);

pub(crate) async fn run(cli: &Cli, given: &Stat) -> Result<(), Failure> {
    let client = cli.client().await?;
    let reads: Vec<_> = given
        .paths
        .iter()
        .map(|path| (path, client.exists(path).send()))
        .collect();
    let mut found = Vec::with_capacity(reads.len());
    for (path, read) in reads {
        match read.await {
            Ok(Some(stat)) => found.push(Record {
                path,
                stat: StatValue::from(&stat),
            }),
            Ok(None) => return Err(super::missing(client, "stat", path).await),
            Err(error) => return Err(explained(client, error).await),
        }
    }
    if let Some(wanted) = &given.field {
        let values = found.iter().flat_map(|record| {
            let fields = fields(record).into_iter();
            fields.filter_map(|field| (field.field == wanted).then_some(field.value))
        });
        cli.output.lines(wanted, &values.collect::<Vec<_>>())?;
        return Ok(());
    }
    if let Format::Json | Format::Yaml = cli.output.format {
        records(cli, &found)?;
        return Ok(());
    }
    let is_one = found.len() == 1;
    for (number, record) in found.iter().enumerate() {
        if !is_one && cli.output.format == Format::Table {
            let gap = if number > 0 { "\n" } else { "" };
            print::out(|out| writeln!(out, "{gap}{}", escaped(record.path)))?;
        }
        cli.output.rows(&fields(record))?;
    }
    Ok(())
}

fn fields(record: &Record<'_>) -> Vec<Field> {
    let stat = &record.stat;
    let hex = |number: Hex| format!("{:#x}", number.0);
    let kind = match stat.ephemeral_owner {
        Some(owner) => format!("ephemeral, owned by session {:#x}", owner.0),
        None => stat.kind().to_owned(),
    };
    let values = [
        record.path.to_owned(),
        kind,
        stat.version.to_string(),
        stat.cversion.to_string(),
        stat.aversion.to_string(),
        stat.data_length.to_string(),
        stat.num_children.to_string(),
        stat.ctime.clone(),
        stat.mtime.clone(),
        hex(stat.czxid),
        hex(stat.mzxid),
        hex(stat.pzxid),
    ];
    let fields = FIELDS.into_iter().zip(values);
    let field = |((field, meaning), value)| Field {
        field,
        value,
        meaning,
    };
    fields.map(field).collect()
}
