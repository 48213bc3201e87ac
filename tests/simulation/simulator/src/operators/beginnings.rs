//! The entry points of an ensemble. Each prepares the disks as its command or its source would, and leaves the first start to
//! [`super::founding`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use rand::RngExt;

use super::acts::{PATIENCE, RECOVERY};
use super::founding::{Founding, Needs};
use super::machine::{Habits, Machine};
use super::operator::Operator;
use super::sources::{Format, Source};

/// How long clients write to an ensemble that is then backed up or lost.
const PAST: Duration = Duration::from_secs(3);

quorate_checker::listed! {
    /// How an ensemble begins. All but the first three have [faults timed on the founding](Founding).
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Beginning {
        /// One server, which may become several.
        One,
        /// Three blank ones together.
        Three,
        /// Three that each ran alone are given the same lines.
        ThreeAlone,
        /// Empty servers with `db.autocreate=true`.
        Bootstrap,
        /// Empty servers with `db.autocreate=false`, and the marker of `quorate bootstrap`.
        Marker,
        /// The directories of a stopped ZooKeeper ensemble.
        FromZooKeeper,
        /// The same, after a migration that was called off before any client wrote. ZooKeeper has accepted writes since.
        FromZooKeeperAgain,
        /// The directories of a stopped etcd cluster.
        FromEtcd,
        /// One backup is restored on every server.
        RestoreAll,
        /// A backup is restored on one server, and its peers are empty.
        RestoreOne,
        /// `quorate recover` on one server, which then starts with all lines beside empty peers.
        Recover,
        /// A standalone server with data gets empty peers.
        Growth,
        /// `quorate etcd` with empty directories.
        EtcdBootstrap,
        /// `quorate etcd` in the directories of a stopped etcd cluster.
        EtcdTakeover,
        /// `quorate etcd` after a restore on every member.
        EtcdRestore,
        /// `quorate etcd --force-new-cluster` on one survivor, and `member add` for its peers.
        EtcdForce,
        /// Like `EtcdForce`, in the directory of a stopped etcd member.
        EtcdForceTakeover,
    }
}

impl Beginning {
    /// The beginnings that have faults timed on the founding.
    pub const ENTRY_POINTS: &[Self] = Self::ALL.split_at(3).1;

    pub fn is_entry_point(self) -> bool {
        Self::ENTRY_POINTS.contains(&self)
    }

    /// Returns true if the first data are read from etcd's files.
    pub(super) fn is_from_etcd(self) -> bool {
        matches!(
            self,
            Self::FromEtcd | Self::EtcdTakeover | Self::EtcdForceTakeover
        )
    }

    /// Overrides the drawn settings that this beginning determines.
    pub(super) fn adjust(self, mut habits: Habits) -> Habits {
        match self {
            Self::One | Self::ThreeAlone => {
                (habits.autocreate, habits.reconfig_enabled) = (true, false);
            }
            Self::Three | Self::Bootstrap => habits.autocreate = true,
            Self::Marker => habits.autocreate = false,
            Self::Growth => habits.reconfig_enabled = false,
            Self::FromEtcd => habits.has_etcd = true,
            Self::FromZooKeeper
            | Self::FromZooKeeperAgain
            | Self::RestoreAll
            | Self::RestoreOne
            | Self::Recover => {}
            Self::EtcdBootstrap
            | Self::EtcdTakeover
            | Self::EtcdRestore
            | Self::EtcdForce
            | Self::EtcdForceTakeover => {
                (habits.has_etcd_flags, habits.has_etcd) = (true, true);
                (habits.autocreate, habits.reconfig_enabled) = (true, true);
            }
        }
        habits
    }
}

impl Operator {
    /// Begins by one of [`Beginning::ENTRY_POINTS`].
    pub(super) async fn enter(&mut self, beginning: Beginning, founding: &Founding) {
        use Beginning as B;
        let trouble_ms = std::mem::take(&mut self.trouble_ms);
        let count = match beginning {
            B::Growth => 1,
            _ => founding.servers,
        };
        let all: Vec<usize> = (0..count).map(|_| self.new_member()).collect();
        self.tell_clients();
        self.employ(0, 4);
        let mut source = None;
        let needs = match beginning {
            B::One | B::Three | B::ThreeAlone | B::Bootstrap => Needs::All { holder: all[0] },
            B::Marker | B::EtcdBootstrap => {
                self.write_markers();
                Needs::Majority
            }
            B::FromZooKeeper => {
                source = Some(self.write_source(Format::ZooKeeper));
                Needs::Majority
            }
            B::FromZooKeeperAgain => {
                let absent = self.random.random_range(0..=1);
                source = Some(self.call_off_migration(absent).await);
                // A server that has missed ZooKeeper's last run keeps the earlier migration until the others have finished.
                [Needs::Majority, Needs::All { holder: all[1] }][absent]
            }
            B::FromEtcd | B::EtcdTakeover => {
                source = Some(self.write_source(Format::Etcd));
                Needs::Majority
            }
            B::RestoreAll | B::EtcdRestore => {
                self.restore_backup(&all).await;
                Needs::Majority
            }
            B::RestoreOne => {
                let holder = self.shuffled()[0];
                self.restore_backup(&[holder]).await;
                Needs::All { holder }
            }
            B::Recover => {
                let holder = self.lose_all_but_one().await;
                self.recover(holder);
                Needs::MajorityWith { holder }
            }
            B::Growth => {
                self.serve_for_a_while().await;
                self.stop_members().await;
                for _ in 1..founding.servers {
                    self.new_member();
                }
                Needs::MajorityWith { holder: all[0] }
            }
            B::EtcdForce => {
                let survivor = self.lose_all_but_one().await;
                self.force_new_cluster(self.id_of(survivor).unwrap_or(1), survivor);
                Needs::Majority
            }
            B::EtcdForceTakeover => {
                let survivor = self.shuffled()[0];
                let source = source.insert(self.write_source(Format::Etcd));
                source.keep_only(all.iter().take_while(|it| **it != survivor).count());
                self.wipe_peers_of(survivor);
                self.force_new_cluster(1, survivor);
                Needs::Majority
            }
        };
        self.found(founding, needs, source.as_ref()).await;
        for machine in all {
            if self.id_of(machine).is_none() && self.member_add(machine).await {
                self.until(PATIENCE, Self::has_converged).await;
                self.disarm();
            }
        }
        self.check_origin(source.as_ref());
        self.trouble_ms = trouble_ms;
    }

    /// `quorate bootstrap` on every member, if the configuration requires it.
    fn write_markers(&mut self) {
        for machine in self.shuffled() {
            self.write_file(machine);
            if !self.habits.autocreate
                && let Err(why) = self.machines[machine].write_marker(&self.habits)
            {
                self.violation(format!("no bootstrap marker was written: {why}"));
            }
        }
    }

    fn write_source(&mut self, format: Format) -> Source {
        let source = Source::draw(format, self.members.len(), &mut self.random);
        self.write_files_of(&source);
        source
    }

    fn write_files_of(&mut self, source: &Source) {
        self.note(&format!("{source:?}"));
        let urls: Vec<String> = self.lines().values().map(|it| it.peer_url()).collect();
        for (member, machine) in self.members.values().enumerate() {
            let disk = &self.machines[*machine].disk;
            let written = source.write(member, &urls, (&disk.data_dir(), &disk.log_dir()));
            written.expect("the temporary directory is writable");
        }
    }

    /// Migrates on a majority or on all servers, without clients. Then ZooKeeper continues on its own files, up to twice.
    /// Its last run lacks `absent` servers.
    async fn call_off_migration(&mut self, absent: usize) -> Source {
        let mut source = self.write_source(Format::ZooKeeper);
        self.stop_writing();
        for absent in [0, absent]
            .into_iter()
            .skip(self.random.random_range(0..=1))
        {
            let mut started = self.shuffled();
            started.truncate(
                self.random
                    .random_range(started.len() / 2 + 1..=started.len()),
            );
            self.start_all(&started).await;
            if !self.until(RECOVERY, |it| it.serve(&started)).await {
                self.violation("a migration does not finish".to_owned());
            }
            self.check_origin(Some(&source));
            self.stop_members().await;
            self.note("-- the migration is called off");
            for machine in &self.machines {
                self.books.abandon(machine.disk_id);
            }
            source.resume(absent);
            self.write_files_of(&source);
        }
        source
    }

    /// Bootstraps the ensemble that precedes the founding, without faults, and lets clients write.
    async fn serve_for_a_while(&mut self) {
        self.write_markers();
        for machine in self.shuffled() {
            self.start(machine);
        }
        let has_written = |it: &Self| it.is_well() && it.books.counts().0 > 0;
        if !self.until(PATIENCE, has_written).await {
            self.violation("a new ensemble does not serve".to_owned());
        }
        self.wait(PAST).await;
    }

    /// Backs up a running server, later loses all disks, and restores the backup on `targets`.
    async fn restore_backup(&mut self, targets: &[usize]) {
        self.serve_for_a_while().await;
        let saved = self.shuffled()[0];
        let (file, held) = (
            self.backup_file(),
            self.books.held(self.machines[saved].disk_id),
        );
        self.note(&format!("back up {}", self.machines[saved].name));
        if let Err(why) = self.machines[saved].back_up(&file) {
            self.violation(format!("no backup was saved: {why}"));
        }
        self.pause(3).await;
        self.stop_members().await;
        for machine in self.shuffled() {
            self.wipe(machine);
        }
        for machine in targets {
            self.note(&format!("restore on {}", self.machines[*machine].name));
            let it = &mut self.machines[*machine];
            self.books.copy(held, it.disk_id);
            self.books.go_on_from(it.disk_id);
            self.books.expect_successor(it.disk_id);
            let restored = it.restore(&file, &mut self.random);
            // What the command has done must be durable.
            it.disk.cut_power();
            if let Err(why) = restored {
                self.violation(format!("the backup was not restored: {why}"));
            }
        }
    }

    fn backup_file(&self) -> PathBuf {
        let scratch = self.scratch.as_ref().expect("an entry point has one");
        scratch.path().join("backup.tar")
    }

    /// Runs an ensemble, and then loses its quorum for good. Returns the survivor.
    async fn lose_all_but_one(&mut self) -> usize {
        self.serve_for_a_while().await;
        self.stop_members().await;
        let survivor = self.shuffled()[0];
        self.books.go_on_from(self.machines[survivor].disk_id);
        self.wipe_peers_of(survivor);
        survivor
    }

    fn wipe_peers_of(&mut self, survivor: usize) {
        for machine in self.shuffled() {
            if machine != survivor {
                self.wipe(machine);
            }
        }
    }

    fn force_new_cluster(&mut self, id: u8, survivor: usize) {
        self.members = BTreeMap::from([(id, survivor)]);
        self.write_file(survivor);
        self.renew(
            survivor,
            "force a new cluster on",
            Machine::force_new_cluster,
        );
    }
}
