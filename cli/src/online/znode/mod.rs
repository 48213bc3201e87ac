//! One znode at a time, or a few by their names.

pub(super) mod acl;
pub(super) mod create;
mod data;
pub(super) mod get;
mod hold;
pub(super) mod ls;
pub(super) mod quota;
pub(super) mod rm;
pub(super) mod set;
pub(super) mod stat;
pub(super) mod sync;
pub(super) mod txn;

use super::{Cli, suggest};
use crate::online::verb::*;

/// A znode for programs.
#[derive(Serialize)]
struct Record<'a> {
    path: &'a str,
    #[serde(flatten)]
    stat: StatValue,
}

/// For programs: of one znode its record, of several a list of them.
fn records<T: Serialize>(cli: &Cli, records: &[T]) -> Result<(), Failure> {
    match records {
        [one] => cli.output.value(one),
        all => cli.output.value(&all),
    }
}

/// The complaint that there is no such znode, where that is no error of the client.
async fn missing(client: &Client, operation: &str, path: &str) -> Failure {
    let mut message = format!("{operation} {}: no such znode", escaped(path));
    if let Some(similar) = suggest::similar(client, path, false).await {
        message = format!("{message}: did you mean {}?", escaped(&similar));
    }
    Failure::new(Exit::NotFound, message)
}
