//! A model of `quorate etcd`: the configuration that it derives from etcd's flags and the data directory.
//!
//! The command itself (`cli/src/commands/etcd`) uses the operating system's network and cannot run here. The model takes the
//! server IDs from the operator, so it leaves out the discovery and the correction of IDs.

use std::fs;
use std::path::PathBuf;

use quorate_server::config::Config;
use quorate_server::repair::bootstrap::is_prepared;

use super::machine::{Line, Machine};

/// The command's defaults, except that the ZooKeeper port stays open for the clients whose writes are checked.
const DEFAULTS: [(&str, &str); 5] = [
    ("standaloneEnabled", "false"),
    ("reconfigEnabled", "true"),
    ("etcd.reconfigEnabled", "true"),
    ("tickTime", "1000"),
    ("syncLimit", "3"),
];

impl Line {
    pub(super) fn peer_url(&self) -> String {
        format!("http://{}:{}", self.host, self.peer_port)
    }

    /// etcd's flags have one port for a peer.
    fn of_flags(&self, id: u8) -> String {
        let (host, port, role) = (&self.host, self.peer_port, self.role());
        format!("server.{id}={host}:{port}:{port}:{role}")
    }
}

/// Returns the settings of a start, and the file in which it has saved its members.
pub(super) fn launch(machine: &Machine) -> (Vec<(&'static str, String)>, PathBuf) {
    let data_dir = machine.disk.data_dir();
    let (recorded, saved) = (
        data_dir.join("members.cfg.members"),
        data_dir.join("members.cfg"),
    );
    let is_used = machine.identity_file().is_some();
    let is_prepared = is_used
        && machine
            .folders()
            .and_then(|it| is_prepared(&it))
            .is_ok_and(|it| it);
    if is_prepared && recorded.exists() {
        fs::remove_file(&recorded).expect("the temporary directory is writable");
    }
    let file = [&recorded, &saved].into_iter().find(|it| it.exists());
    let lines: Vec<String> = match file.filter(|_| is_used && !is_prepared) {
        Some(file) => {
            let members = Config::members_in(file).expect("the saved members are valid");
            let mut lines: Vec<String> = members.iter().map(ToString::to_string).collect();
            // The record of a removed member lacks its own line, which then comes from the flags.
            let id = machine.file.id;
            if members.iter().all(|member| member.id != id) {
                lines.push(machine.file.lines[&id].of_flags(id));
            }
            lines
        }
        None => {
            let flags = machine.file.lines.iter();
            flags.map(|(id, line)| line.of_flags(*id)).collect()
        }
    };
    fs::write(&saved, lines.join("\n")).expect("the temporary directory is writable");
    let is_new = !is_used && !machine.is_added && !quorate_etcd_files::is_data_dir(&data_dir);
    let mut settings = Vec::from(DEFAULTS.map(|(key, value)| (key, value.to_owned())));
    settings.push(("db.autocreate", is_new.to_string()));
    settings.push(("etcd.newCluster", is_new.to_string()));
    settings.push(("etcd.name", machine.name.clone()));
    settings.extend(lines.into_iter().map(|line| ("quorate.server", line)));
    (settings, saved)
}
