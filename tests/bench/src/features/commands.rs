//! The cost of `quorate` commands, including their connection and its close.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use quorate_recipes::Mutex;
use tokio::task::spawn_blocking;

use super::{Figures, Stage};
use crate::servers::ask;
use crate::subtrees::plant;

/// Runs a command through the proxy, and returns its output.
async fn run(stage: &Stage, quorate: &Path, words: &[&str]) -> Result<String> {
    let (mut command, server) = (Command::new(quorate), stage.proxy.address.to_string());
    // The user's context and credentials must not apply.
    command.env_clear().args(words).args(["--server", &server]);
    let output = spawn_blocking(move || command.stdin(Stdio::null()).output()).await??;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "quorate {words:?}: {errors}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Runs a command that must name each of `locks` held locks.
pub(super) async fn list(
    stage: &Stage,
    quorate: &Path,
    words: &[&str],
    locks: usize,
) -> Result<Figures> {
    let paths = (0..locks).map(|number| format!("/locks/{number:05}"));
    let mut held = Vec::new();
    for path in paths.clone() {
        held.push(Mutex::new(&stage.direct, &path).acquire().await?);
    }
    let list = async {
        let output = run(stage, quorate, words).await?;
        for path in paths {
            ensure!(output.contains(&path), "quorate {words:?} omits {path}");
        }
        Ok(())
    };
    stage.count(1, list).await
}

/// Copies `znodes` of 100 bytes. With `to_server`, the server is also named as the destination.
pub(super) async fn copy(
    stage: &Stage,
    quorate: &Path,
    to_server: bool,
    znodes: usize,
) -> Result<Figures> {
    plant(&stage.direct, "/from", znodes, &[0; 100]).await?;
    let (mut words, proxy) = (vec!["cp", "/from", "/to"], stage.proxy.address.to_string());
    if to_server {
        words.extend(["--to-server", &proxy]);
    }
    let syncs_before = syncs(stage).await?;
    let copy = async { run(stage, quorate, &words).await.map(drop) };
    let mut figures = stage.count(1, copy).await?;
    figures.push(("syncs", syncs(stage).await? - syncs_before));
    let copied = stage.direct.children("/to").await?.0.len();
    ensure!(copied == znodes, "{copied} of {znodes} znodes were copied");
    Ok(figures)
}

/// Returns how often the server has synced its log.
async fn syncs(stage: &Stage) -> Result<f64> {
    let metrics = ask(stage.server, "mntr").await?;
    let mut lines = metrics.lines();
    let count = lines.find_map(|line| line.strip_prefix("zk_cnt_fsynctime\t"));
    Ok(count.context("mntr has no zk_cnt_fsynctime")?.parse()?)
}
