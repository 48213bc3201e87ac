//! The tables of `quorate top --admin`: rates by client and by namespace, for both ports.

use std::path::Path;

use quorate_server::traffic::{ClientUsage, NamespaceUsage, Usage};

use super::admin::ask;
use crate::online::verb::*;

columns!(ClientUsage: |it|
    "CLIENT" => it.address, "USER" => if it.user.is_empty() { "-" } else { &it.user }, "PORT" => it.protocol,
    "WRITES/S" => it.rates.writes_per_second, "READS/S" => it.rates.reads_per_second,
    "WRITTEN B/S" => it.rates.write_bytes_per_second, "READ B/S" => it.rates.read_bytes_per_second,
    "LIMITED/S" => it.rates.limited_per_second, "SESSIONS" => it.sessions, "WATCHES" => it.watches);

columns!(NamespaceUsage: |it|
    "NAMESPACE" => it.namespace, "WRITES/S" => it.rates.writes_per_second, "READS/S" => it.rates.reads_per_second,
    "WRITTEN B/S" => it.rates.write_bytes_per_second, "READ B/S" => it.rates.read_bytes_per_second);

pub(super) async fn usage(cli: &Cli, admin: &Path) -> Result<Usage, Failure> {
    let response = ask(cli, admin, "GET", "usage".to_owned()).await?;
    serde_json::from_value(response).or_fail(Exit::Other)
}

/// Returns the tables with at most `lines` lines each, and a note about servers that are missing from them.
pub(super) fn tables(mut usage: Usage, lines: usize, output: &Output) -> Vec<String> {
    usage.clients.truncate(lines);
    usage.namespaces.truncate(lines);
    let mut parts = vec![
        output.table(&usage.clients),
        output.table(&usage.namespaces),
    ];
    if !usage.missing_servers.is_empty() {
        let ids: Vec<String> = usage.missing_servers.iter().map(u64::to_string).collect();
        parts.push(format!(
            "the clients of these servers are missing, because they are not responding: {}\n",
            ids.join(", ")
        ));
    }
    parts
}
