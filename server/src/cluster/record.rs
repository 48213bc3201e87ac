//! The members that `reconfig` has added, recorded beside the configuration file.
//!
//! A server that loses its data directory would otherwise know only its `server.N` lines. If those name it alone, it
//! would bootstrap an empty ensemble beside the real one. ZooKeeper keeps `zoo.cfg.dynamic.N` in the same place. The
//! operator's own files are never rewritten.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Cluster, seats};
use crate::config::Config;
use crate::consensus::timings::{MAINTENANCE_INTERVAL, REPORT_INTERVAL};
use crate::consensus::types::{Membership, Stage};
use crate::system::tasks;

const HEADER: &str = "# The members of this server's ensemble, written by Quorate after a reconfig. A server with an empty data\n\
                      # directory uses them to rejoin. Delete this file only to bootstrap a new ensemble.\n";

/// The file `<configuration file>.members`.
#[derive(Clone, Debug)]
pub(crate) struct MemberRecord {
    path: PathBuf,
    /// The servers that the operator's own lines name.
    listed: BTreeSet<u64>,
    /// `db.autocreate=false`: an empty server does not bootstrap, with or without the record.
    is_optional: bool,
}

impl MemberRecord {
    /// The record of a configuration that was loaded from `file`; `None` unless clients may change the members.
    pub(crate) fn of(config: &Config, file: &Path) -> Option<Self> {
        let mut path = file.as_os_str().to_owned();
        path.push(".members");
        (config.reconfig_enabled && config.this_member().is_some()).then(|| Self {
            path: path.into(),
            listed: config.members.iter().map(|it| u64::from(it.id)).collect(),
            is_optional: !config.db_autocreate,
        })
    }

    /// Adds the recorded members to the lines of a server without data.
    ///
    /// # Errors
    ///
    /// The record exists and cannot be read. Ignoring it could bootstrap a second ensemble.
    pub(crate) fn extend(&self, config: &mut Config) -> io::Result<()> {
        if !self.path.try_exists()? {
            return Ok(());
        }
        let mut recorded = Config::members_in(&self.path).map_err(io::Error::other)?;
        recorded.retain(|member| config.members.iter().all(|listed| listed.id != member.id));
        tracing::info!(
            file = %self.path.display(),
            servers = ?recorded.iter().map(|member| member.id).collect::<Vec<_>>(),
            "the data directory is empty: also contacting the members that a reconfig added; to bootstrap a new \
             ensemble instead, delete this file"
        );
        config.members.extend(recorded);
        config.members.sort_by_key(|member| member.id);
        Ok(())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Keeps the file equal to the membership.
    pub(super) async fn keep(self, cluster: Arc<Cluster>) {
        let mut changes = cluster.raft.changes();
        let mut stored = None;
        loop {
            // A joining server passes through old memberships.
            if cluster.roster.is_joining() {
                tokio::time::sleep(MAINTENANCE_INTERVAL).await;
                continue;
            }
            let text = self.text(cluster.raft.view().members());
            if stored.as_ref() != Some(&text) {
                let (path, contents) = (self.path.clone(), text.clone());
                let written = tasks::blocking(move || store(&path, contents.as_deref())).await;
                match written.and_then(|written| written) {
                    Err(error) if !self.is_optional => {
                        tracing::warn!(
                            file = %self.path.display(),
                            %error,
                            "cannot record the members, so this server could bootstrap a second ensemble if it loses \
                             its data: make the directory writable, list all members in its server.N lines, or set \
                             db.autocreate=false"
                        );
                        tokio::time::sleep(REPORT_INTERVAL * 10).await;
                        continue;
                    }
                    _ => stored = Some(text),
                }
            }
            if !changes.next().await {
                return;
            }
        }
    }

    /// `None` if the operator's lines name all members.
    fn text(&self, membership: &Membership) -> Option<String> {
        let mut nodes = seats::all_nodes(membership);
        nodes.retain(|_, node| node.stage != Stage::Leaving && !node.line.is_empty());
        if nodes.keys().all(|id| self.listed.contains(id)) {
            return None;
        }
        let mut text = HEADER.to_owned();
        for (id, node) in nodes {
            let _ = writeln!(text, "server.{id}={}", node.line);
        }
        Some(text)
    }
}

/// Replaces the file atomically and durably, or removes it.
fn store(path: &Path, text: Option<&str>) -> io::Result<()> {
    if fs::read_to_string(path).ok().as_deref() == text {
        return Ok(());
    }
    let Some(text) = text else {
        return fs::remove_file(path);
    };
    // Several servers on one machine may share a configuration file.
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!(".{}.tmp", std::process::id()));
    let mut file = File::create(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}
