//! What Quorate's extensions save: the same calls of `quorate-client` at one server of each system.
//!
//! The client is behind a proxy that counts, and that can cut it off. A probe writes and pings meanwhile.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use quorate_client::Client;

use crate::print;
use crate::probe::Probe;
use crate::proxy::{Proxy, Traffic};
use crate::servers::{Programs, Servers, System};

#[derive(Args, Debug)]
pub(crate) struct SubtreesArgs {
    /// Everything in numbers a hundredth as large, to see that it works
    #[arg(long)]
    short: bool,
    #[command(flatten)]
    programs: Programs,
}

fn child(parent: &str, number: usize) -> String {
    format!("{parent}/child-{number:010}")
}

pub(crate) async fn plant(
    client: &Client,
    parent: &str,
    children: usize,
    data: &[u8],
) -> Result<()> {
    client.create(parent, b"").await?;
    for first in (0..children).step_by(1_000) {
        let numbers = first..children.min(first + 1_000);
        numbers
            .fold(client.transaction(), |all, number| {
                all.create(&child(parent, number), data)
            })
            .await?;
    }
    Ok(())
}

pub(crate) async fn subtrees(args: &SubtreesArgs) -> Result<()> {
    print(
        "| | | requests | seconds | MB | others' longest wait, ms |\n|---|---|---:|---:|---:|---:|",
    )?;
    for system in [System::Zookeeper, System::Quorate] {
        if args.programs.has(system) {
            let servers = Servers::start(&args.programs, system, 1).await?;
            play(
                system,
                servers.addresses[0],
                if args.short { 10 } else { 1_000 },
            )
            .await?;
            servers.stop().await?;
        }
    }
    Ok(())
}

async fn play(system: System, server: SocketAddr, thousand: usize) -> Result<()> {
    let proxy = Proxy::start(server, Duration::ZERO).await?;
    let (address, traffic, open) = (proxy.address, &proxy.traffic, &proxy.open);
    let connect = |address: SocketAddr| {
        let builder = Client::builder(&address.to_string()).reply_bytes_max(256 << 20);
        builder.session_timeout(Duration::from_secs(40)).connect()
    };
    let (client, writer) = (connect(address).await?, connect(server).await?);
    let probe = Probe::start(server, "subtrees", Duration::from_millis(1)).await?;
    let begin = || *traffic.lock() = Traffic::default();
    let report = async |what: String| {
        let Traffic {
            requests,
            bytes,
            begun,
            ..
        } = std::mem::take(&mut *traffic.lock());
        let (begun, ended) = (begun.context("nothing was sent")?, Instant::now());
        // For the answer that the probe is waiting for.
        tokio::time::sleep(Duration::from_millis(500)).await;
        let answers = probe.seen.lock().answers.clone();
        let meanwhile = answers
            .iter()
            .filter(|(sent, at)| *at >= begun && *sent <= ended);
        let longest = meanwhile
            .map(|(sent, at)| *at - *sent)
            .max()
            .unwrap_or_default();
        let (seconds, megabytes) = ((ended - begun).as_secs_f64(), bytes as f64 / 1e6);
        print(&format!(
            "| {what} | {system} | {requests} | {seconds:.3} | {megabytes:.3} | {} |",
            longest.as_millis()
        ))
    };

    // The first rounds warm the server up.
    for round in 0..4 {
        plant(&writer, "/deleted", 10 * thousand - 1, b"").await?;
        client.sync("/").await?;
        begin();
        client.delete_recursive("/deleted").await?;
        if round == 3 {
            report(format!("delete {} znodes", 10 * thousand)).await?;
        }
    }

    plant(&writer, "/followed", 100 * thousand, &[0; 100]).await?;
    let mut tree = client.tree("/followed").limit(usize::MAX).await?;
    open.send_replace(false);
    let mut states = client.states();
    while states.current().is_connected() {
        states.next().await;
    }
    let changed: Vec<_> = (0..thousand)
        .map(|number| child("/followed", 100 * number))
        .collect();
    for set in changed
        .iter()
        .map(|path| writer.set(path, [1; 100]).send())
        .collect::<Vec<_>>()
    {
        set.await?;
    }
    begin();
    open.send_replace(true);
    for path in &changed {
        while tree.get(path).is_none_or(|node| node.stat.version == 0) {
            tree.next().await.context("the session is over")??;
        }
    }
    report(format!(
        "resynchronize after {thousand} of {} changed",
        100 * thousand
    ))
    .await?;
    drop(tree);

    plant(&writer, "/listed", 1_000 * thousand, b"").await?;
    for time in ["first", "second"] {
        client.sync("/").await?;
        begin();
        let (mut pages, mut names) = (client.children_in_pages("/listed"), 0);
        while let Some(page) = pages.next().await? {
            names += page.len();
        }
        ensure!(names == 1_000 * thousand, "{names} children were listed");
        report(format!("list {names} children, the {time} time")).await?;
    }
    probe.stop().map(drop)
}
