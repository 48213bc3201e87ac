//! How the time to page through a list grows with the list, on one otherwise idle server of each system.
//!
//! Every page reports the number of remaining keys. A server that counts them one by one needs quadratic time.

use std::slice;

use anyhow::Result;
use bytes::Bytes;
use clap::{Args, value_parser};

use crate::compare::{heading, wait_until_quiet};
use crate::etcd::channel::Channel;
use crate::etcd::fill::fill;
use crate::etcd::list::{List, PAGE_KEYS};
use crate::report_progress;
use crate::servers::{Programs, Servers, System};
use crate::table::{markdown, median};

const PREFIX: &str = "/list/";
/// Small, so that the transfer does not hide the cost of counting.
const VALUE_BYTES: usize = 100;
const LISTS: usize = 3;

#[derive(Args, Debug)]
pub(crate) struct PagingArgs {
    /// Keys in the short list; the long list has ten times as many
    #[arg(long, default_value_t = 20_000, value_parser = value_parser!(u32).range(1..=10_000_000))]
    keys: u32,
    /// Keys per page
    #[arg(long, default_value_t = PAGE_KEYS, value_parser = value_parser!(u64).range(1..=100_000))]
    page_keys: u64,
    /// Systems to measure, separated by commas: etcd, quorate or before. Default: etcd and quorate, plus before if --before is given
    #[arg(long, value_delimiter = ',', value_parser = System::parse_with_etcd_api)]
    systems: Vec<System>,
    #[command(flatten)]
    programs: Programs,
}

/// Returns the report in Markdown.
pub(crate) async fn paging(args: &PagingArgs) -> Result<String> {
    let programs = args.programs.with_etcd_api(true);
    let systems = programs.etcd_api_systems(&args.systems);
    programs.require(&systems)?;
    let heading = heading(&programs, &systems, 1)?;
    let (short, long) = (args.keys as usize, 10 * args.keys as usize);
    let mut rows = Vec::new();
    for system in &systems {
        let servers = Servers::start(&programs, *system, 1).await?;
        let channel = Channel::connect(servers.addresses[0]).await?;
        fill(&channel, 0..short, key, VALUE_BYTES).await?;
        let short_ms = list_ms(&servers, &channel, short, args.page_keys).await?;
        fill(&channel, short..long, key, VALUE_BYTES).await?;
        let long_ms = list_ms(&servers, &channel, long, args.page_keys).await?;
        let mut row = vec![system.to_string()];
        row.extend([short_ms, long_ms, long_ms / short_ms].map(|figure| format!("{figure:.1}")));
        report_progress(&row.join(" | "));
        rows.push(row);
    }
    let table = markdown(
        &format!("System | {short} keys (ms) | {long} keys (ms) | Ratio"),
        &rows,
    );
    let page_keys = args.page_keys;
    Ok(format!(
        "{heading}Pages of {page_keys} keys, values of {VALUE_BYTES} B, medians of {LISTS} lists.\n\n{table}"
    ))
}

fn key(number: usize) -> Bytes {
    format!("{PREFIX}{number:09}").into()
}

async fn list_ms(servers: &Servers, channel: &Channel, keys: usize, page_keys: u64) -> Result<f64> {
    let list = List {
        prefix: PREFIX,
        page_keys,
        keys: keys as u64,
        value_bytes: VALUE_BYTES,
    };
    wait_until_quiet(slice::from_ref(servers)).await?;
    let mut times_ms = [0.0; LISTS];
    for time_ms in &mut times_ms {
        *time_ms = list.read(channel).await?.as_secs_f64() * 1e3;
    }
    Ok(median(&mut times_ms).unwrap_or(f64::NAN))
}
