//! The members that `reconfig` has added, recorded beside the configuration file.
//!
//! A server that loses its data directory would otherwise know only its `server.N` lines. If those name it alone, it
//! would bootstrap an empty ensemble beside the real one, and so would lead alone after its data were rolled back.
//! ZooKeeper keeps `zoo.cfg.dynamic.N` in the same place. The
//! operator's own files are never rewritten.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::server_lines::ServerLines;
use super::{Cluster, seats};
use crate::config::Config;
use crate::membership::bootstrap::contact::exchange::ReportedMembership;
use crate::raft::timings::{MAINTENANCE_INTERVAL, REPORT_INTERVAL};
use crate::raft::types::{Stage, StoredMembership};
use crate::storage::data_dir::Continued;
use crate::system::tasks;

const HEADER: &str = "# The members of this server's ensemble, written by Quorate after a reconfig. A server with an empty data\n\
                      # directory uses them to rejoin. Delete this file only to bootstrap a new ensemble.\n";

/// Begins the comment that identifies the membership. Release 0.2.0 did not write it.
const POSITION: &str = "# ensemble=";

/// The file `<configuration file>.members`.
#[derive(Clone, Debug)]
pub(crate) struct MemberRecord {
    path: PathBuf,
    server: u64,
    /// The peer addresses in the operator's own lines.
    listed: BTreeMap<u64, Vec<String>>,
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
            server: config.server_id.into(),
            listed: ServerLines::new(&config.members).addresses(),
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
        let invalid = |why: &dyn std::fmt::Display| {
            io::Error::other(format!(
                "{why}; copy this file from a peer, or list all members in the server.N lines and delete it"
            ))
        };
        let mut recorded = Config::members_in(&self.path).map_err(|error| invalid(&error))?;
        if recorded.iter().all(|member| member.id == config.server_id) {
            // Such a record is never written.
            return Err(invalid(&"it names no peer"));
        }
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

    /// The recorded membership, if it is of this ensemble and has voters other than this server.
    pub(crate) fn membership(
        &self,
        ensemble: u64,
        continued: Continued,
    ) -> Option<ReportedMembership> {
        let text = fs::read_to_string(&self.path).ok()?;
        let recorded = ServerLines::new(&Config::members_in(&self.path).ok()?);
        let (index, voters) = match text.lines().find_map(|line| line.strip_prefix(POSITION)) {
            Some(position) => {
                let position = position.strip_prefix(&format!("{ensemble:016x} index="))?;
                let (index, voters) = position.trim().split_once(" voters=")?;
                let voters = voters.split(',').filter_map(|id| id.parse().ok());
                (index.parse().ok()?, voters.collect())
            }
            // It may be left from the ensemble that these data have replaced.
            None if continued.has_other_servers() => return None,
            None => (u64::MAX, recorded.voters()),
        };
        let lines = recorded.to_texts();
        let has_other_voters = voters.iter().any(|id| *id != self.server);
        has_other_voters.then_some(ReportedMembership::new(index, lines))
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
            let now = cluster.raft.view();
            let text = self.text(cluster.id, &now.membership);
            // A membership that is not committed may be lost, and its record would then look like a rollback.
            if now.set_at() == now.committed && stored.as_ref() != Some(&text) {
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
    fn text(&self, ensemble: u64, stored: &StoredMembership) -> Option<String> {
        let membership = stored.membership();
        let mut nodes = seats::all_nodes(membership);
        nodes.retain(|_, node| node.stage != Stage::Leaving && !node.line.is_empty());
        // Without a reconfig, another address is only another name for the same server.
        let may_have_moved = |id| id != self.server && seats::was_reconfigured(membership);
        let is_listed = nodes.iter().all(|(id, node)| {
            let listed = self.listed.get(id);
            listed.is_some_and(|at| !may_have_moved(*id) || at.contains(&node.peer_address()))
        });
        if is_listed {
            return None;
        }
        let index = stored.log_id().map_or(0, |id| id.index);
        let voters: Vec<String> = membership.voter_ids().map(|id| id.to_string()).collect();
        let voters = voters.join(",");
        let mut text = format!("{HEADER}{POSITION}{ensemble:016x} index={index} voters={voters}\n");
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

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "server.1=127.0.0.1:2888:3888;2181\n";

    /// The servers that an empty server 1 contacts if its record has this text.
    fn contacted(record: Option<&str>) -> io::Result<Vec<u8>> {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("zoo.cfg");
        let data = directory.path().display();
        fs::write(directory.path().join("myid"), "1").unwrap();
        fs::write(
            &file,
            format!("dataDir={data}\nreconfigEnabled=true\n{OWN}"),
        )
        .unwrap();
        let (mut config, _) = Config::load(Some(&file), &[]).unwrap();
        let member_record = MemberRecord::of(&config, &file).unwrap();
        store(member_record.path(), record).unwrap();
        member_record.extend(&mut config)?;
        Ok(config.members.iter().map(|member| member.id).collect())
    }

    #[test]
    fn an_empty_server_contacts_the_recorded_members_and_refuses_a_damaged_record() {
        assert_eq!(contacted(None).unwrap(), [1]);
        let recorded = format!("{HEADER}{OWN}server.2=127.0.0.2:2888:3888;2181\r\n");
        assert_eq!(contacted(Some(&recorded)).unwrap(), [1, 2]);
        for damaged in ["", HEADER, OWN, "server.2=127.0.0.2"] {
            contacted(Some(damaged)).unwrap_err();
        }
    }
}
