//! `quorate ls`

use super::super::browse::{Walk, below, name};
use crate::online::verb::*;

const PRINTED_TOGETHER: usize = 1_000;

/// List a znode's children
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate ls /services\n  \
    quorate ls --long /services\n  \
    quorate ls --full-path /jobs | xargs quorate get")]
pub(crate) struct Ls {
    /// Parent znode
    #[arg(id = "PATH", default_value = "/")]
    parent: String,
    /// Also show each child's type, version, size, child count, modification time and owning session
    #[arg(long, short)]
    long: bool,
    /// List all descendants, with full paths
    #[arg(long, short = 'R')]
    recursive: bool,
    /// Print full paths instead of names
    #[arg(long, short = 'p')]
    full_path: bool,
}

#[derive(Serialize)]
struct Long {
    name: String,
    path: String,
    /// `None`: the ACL does not let us see it.
    #[serde(flatten)]
    stat: Option<StatValue>,
    /// What the table shows of them: the name, or the path.
    #[serde(skip)]
    shown: String,
}

columns!(Long: |it|
    "KIND" => cell(&it.stat.as_ref().map(StatValue::kind)),
    "VERSION" => cell(&it.stat.as_ref().map(|stat| stat.version)),
    "BYTES" => cell(&it.stat.as_ref().map(|stat| stat.data_length)),
    "CHILDREN" => cell(&it.stat.as_ref().map(|stat| stat.num_children)),
    "MODIFIED" => cell(&it.stat.as_ref().map(|stat| &stat.mtime)),
    "OWNER" => cell(&it.stat.as_ref().and_then(|stat| stat.ephemeral_owner)),
    "NAME" => it.shown);

pub(crate) async fn run(cli: &Cli, given: &Ls) -> Result<(), Failure> {
    let parent = &given.parent;
    let client = cli.client().await?;
    let with_path = given.recursive || given.full_path;
    let shown = |path: &str| match with_path {
        true => path.to_owned(),
        false => name(path).to_owned(),
    };
    if given.long {
        let mut walk = Walk::new(client, parent).depth((!given.recursive).then_some(1));
        let mut rows = Vec::new();
        while let Some(znode) = asked(client, walk.next()).await? {
            if znode.denied && (znode.depth == 0 || given.recursive) {
                asked(client, client.children(&znode.path)).await?;
            }
            if znode.depth > 0 {
                rows.push(Long {
                    name: znode.name().to_owned(),
                    shown: shown(&znode.path),
                    stat: (!znode.denied).then(|| StatValue::from(&znode.stat)),
                    path: znode.path.to_string(),
                });
            }
        }
        return cli.output.rows(&rows);
    }
    let mut list = cli.output.list(if with_path { "path" } else { "name" });
    if given.recursive {
        let mut walk = Walk::new(client, parent);
        let mut paths = Vec::new();
        while let Some(znode) = asked(client, walk.next()).await? {
            if znode.denied {
                asked(client, client.children(&znode.path)).await?;
            }
            paths.extend((znode.depth > 0).then(|| znode.path.to_string()));
            if paths.len() == PRINTED_TOGETHER {
                list.add(&std::mem::take(&mut paths))?;
            }
        }
        list.add(&paths)?;
    } else {
        let mut pages = client.children_in_pages(parent);
        while let Some(names) = asked(client, pages.next()).await? {
            let paths = names.iter().map(|name| shown(&below(parent, name)));
            list.add(&paths.collect::<Vec<_>>())?;
        }
    }
    list.end()
}
