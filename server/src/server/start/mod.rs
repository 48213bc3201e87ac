//! Takes a server from its directories to data that Raft can run with.
//!
//! A start opens the directories, finds or founds an ensemble if they belong to none, and compares the data with the peers'.
//! Whenever the data have to be set aside, it begins again.

pub(super) mod check;
mod data;
mod error;
mod founder;
mod members;
mod peer_port;
mod peer_side;

pub use self::error::StartError;
pub(crate) use self::peer_side::PeerSide;

use std::sync::Arc;

use quorate_protocol::Zxid;

use self::data::Data;
use self::founder::{Local, Outcome, Seed};
use crate::config::Config;
use crate::membership::bootstrap::contact::exchange::{Exchange, ReportedMembership};
use crate::membership::bootstrap::contact::formation::{
    FormationError, Misfit, Plan, TWO_ENSEMBLES,
};
use crate::membership::bootstrap::rules::origin::{Kind, Origin};
use crate::membership::record::MemberRecord;
use crate::membership::server_lines::is_loopback;
use crate::peers::Links;
use crate::raft::timings::rollback_notice_within;
use crate::repair::bootstrap::first_start::check_folders;
use crate::repair::bootstrap::ledger::{LedgerDir, Stored};
use crate::repair::bootstrap::zookeeper::{WentOn, ZookeeperData};
use crate::repair::bootstrap::{RecoveredData, is_prepared, zookeeper};
use crate::repair::offline::Folders;
use crate::server::environment::Environment;
use crate::server::random;
use crate::storage::data_dir::Continued;
use crate::storage::{DataDir, StorageError, unusable};

/// A start under way.
pub(crate) struct Start {
    environment: Environment,
    /// As the operator has written it.
    given: Config,
    record: Option<MemberRecord>,
    /// With the [members](members::to_contact) that a server without data also contacts.
    config: Config,
    links: Links,
    /// What peers report about the data that were compared last, with their ensemble's id.
    compared: Option<(Arc<Exchange>, u64)>,
}

/// What is held open while the data are examined.
struct Opened {
    peer_side: PeerSide,
    /// Holds the lock on the directories.
    dir: DataDir,
    zookeeper: ZookeeperData,
    /// The data were installed as those of a new ensemble's voter.
    is_founder: bool,
}

/// What to do with the data that a start has examined.
enum Next {
    Run(Plan),
    /// Set them aside: the server has acknowledged more than its disk has.
    Refetch,
    /// Set them aside for ZooKeeper's, unless clients have written to both.
    GiveWay(WentOn),
}

/// What the steps before leave to a server that runs.
pub(crate) struct Ready {
    pub(crate) config: Config,
    pub(crate) peer_side: PeerSide,
    pub(crate) dir: DataDir,
    pub(crate) beginning: Beginning,
}

/// The data to run the Raft library with, and how.
pub(crate) struct Beginning {
    pub(crate) data: Data,
    pub(crate) plan: Plan,
    /// Older ensembles that the data come from.
    pub(crate) continued: Continued,
    /// Whether ZooKeeper got the data, and may serve clients now.
    pub(crate) is_given_back: bool,
    /// Whether this process has taken part in bootstrapping the ensemble.
    pub(crate) is_founder: bool,
    /// Whether the data directory has the marker of a joining server.
    pub(crate) is_joining: bool,
    /// See [`Parts::lost_up_to`](crate::consensus::Parts).
    pub(crate) lost_up_to: Option<u64>,
    /// See [`Parts::joined_at`](crate::consensus::Parts).
    pub(crate) joined_at: Option<(u64, u64)>,
}

impl Start {
    pub(crate) fn new(
        environment: Environment,
        config: Config,
        record: Option<MemberRecord>,
        links: Links,
    ) -> Self {
        Self {
            environment,
            given: config.clone(),
            record,
            compared: None,
            config,
            links,
        }
    }

    /// Returns once there are data to run Raft with.
    pub(crate) async fn prepare(&mut self) -> Result<Ready, StartError> {
        loop {
            let mut opened = self.open().await?;
            let (data, went_on) = match self.examine(&mut opened).await {
                Ok((data, Next::Run(plan))) => return Ok(self.hand_over(opened, data, plan)),
                Ok((data, Next::Refetch)) => (data, None),
                Ok((data, Next::GiveWay(went_on))) => (data, Some(went_on)),
                Err(error) => {
                    opened.peer_side.close().await;
                    return Err(error);
                }
            };
            // The next attempt must find the files complete, and the port free.
            opened.peer_side.close().await;
            data.log.finish().await?;
            drop(opened);
            match went_on {
                Some(went_on) => self.give_way(went_on)?,
                None => self.set_aside(
                    "the data is older than what this server has acknowledged, as if restored from a copy",
                )?,
            }
        }
    }

    /// Deals with data that Raft has refused to run with, so that [`Start::prepare`] can be called again.
    pub(crate) fn resolve(&mut self, misfit: Misfit) -> Result<(), StartError> {
        let data_dir = self.config.data_dir.display().to_string();
        match misfit {
            Misfit::NotListed { members } => {
                Err(FormationError::NotListed { members, data_dir }.into())
            }
            Misfit::OldCopy => self.set_aside(&format!(
                "the data in {data_dir} is an old copy of this server's disk from when it was the only member, and any writes \
                 that it has accepted since the rollback remain only in the set-aside directory"
            )),
        }
    }

    async fn open(&mut self) -> Result<Opened, StartError> {
        self.config = members::to_contact(&self.environment, &self.given, self.record.as_ref())?;
        let (environment, config) = (&self.environment, &self.config);
        let listeners =
            peer_port::bind(&*environment.network, config, &config.etcd.peer_listeners).await?;
        let mut dir = open_folders(environment, config)?;
        let (disk, data_dir, _) = dir.places();
        unusable::check(&**disk, data_dir)?;
        // Only data that a command has prepared can be given to another server.
        if let Err(foreign) = dir.check_server(config.server_id.into())
            && !(config.is_ensemble() && is_prepared(&Folders::of(&dir)?)?)
        {
            return Err(foreign.into());
        }
        clean_up_installation(&mut dir, environment, config)?;
        // Damaged data must not take part in a founding as an empty directory.
        if dir.identity().is_none() {
            dir.check_new()?;
        }
        // Before the others can ask: what they learn has to be true.
        let is_simulated = !environment.sees_system_files(&config.data_dir);
        let zookeeper = ZookeeperData::load(is_simulated, config, &dir).await?;
        let peer_side = PeerSide::new(
            config,
            u32::from_le_bytes(random(&*environment.randomness)),
            &dir,
            &zookeeper,
            listeners,
            self.links.clone(),
            environment.clone(),
        );
        if config.etcd.has_random_peer_ports() {
            peer_side.forget_own_address();
        }
        Ok(Opened {
            peer_side,
            dir,
            zookeeper,
            is_founder: false,
        })
    }

    async fn examine(&mut self, opened: &mut Opened) -> Result<(Data, Next), StartError> {
        let config = &self.config;
        let own = opened.zookeeper.identity_beside(&opened.dir);
        let own = own.map(|_| Data::open(&opened.dir, config)).transpose()?;
        let went_on = own
            .as_ref()
            .and_then(|it| opened.zookeeper.went_on(it.last_zxid()));
        let data = match (own, went_on) {
            (Some(data), Some(went_on)) => return Ok((data, Next::GiveWay(went_on))),
            (Some(data), None) if !data.is_undecided(&opened.dir, config)? => {
                opened.resume(&data, config).await?;
                data
            }
            (undecided, _) => match opened.agree(undecided, config).await? {
                (data, Some(join)) => return Ok((data, Next::Run(join))),
                (data, None) => data,
            },
        };
        let next = self.compare(opened, &data).await?;
        Ok((data, next))
    }

    /// Asks the peers whether they know more than the data have.
    async fn compare(&mut self, opened: &Opened, data: &Data) -> Result<Next, StartError> {
        let peer_side = &opened.peer_side;
        self.compared = Some((Arc::clone(peer_side.exchange()), data.identity.cluster));
        // Members without a line here can only call this server. Its clients wait for that, rather than use an old copy.
        let has_record = self.record.as_ref().is_some_and(|it| it.path().exists());
        let may_have_unlisted = has_record || !peer_side.has_others();
        peer_side.publish_addresses(data);
        let origin = peer_side.exchange().party().origin;
        let has_source = origin.is_some_and(|it| it.kind != Kind::Empty);
        if may_have_unlisted
            && (data.has_had_leader() || has_source)
            && self.config.this_member().is_some()
        {
            tokio::time::sleep(rollback_notice_within(self.config.heartbeat_ms)).await;
        }
        let (joining, is_ignored) = (opened.dir.joining(), self.config.ignore_zookeeper_data);
        peer_side.compare(data, &joining, is_ignored).await
    }

    fn set_aside(&mut self, why: &str) -> Result<(), StartError> {
        tracing::warn!("{why}: setting the data aside and fetching the ensemble's data");
        let compared = self.compared.take();
        let reported = compared.and_then(|(exchange, cluster)| exchange.reported(cluster));
        let real = reported.unwrap_or_default();
        leave_rolled_back(&self.environment, &self.config, real, None)
    }

    fn give_way(&self, went_on: WentOn) -> Result<(), StartError> {
        let mut dir = open_folders(&self.environment, &self.config)?;
        if went_on.since.is_some() {
            went_on.refuse_conflict(&RecoveredData::of(&dir)?)?;
        }
        let last_zxid = went_on.last_zxid;
        tracing::warn!(
            "ZooKeeper has run on this server's data and written up to zxid {last_zxid}: moving \
             this server's data aside and importing ZooKeeper's"
        );
        dir.set_aside(self.environment.clock.wall_ms())?;
        Ok(())
    }

    fn hand_over(&self, opened: Opened, data: Data, plan: Plan) -> Ready {
        let Opened {
            peer_side,
            dir,
            zookeeper,
            is_founder,
        } = opened;
        peer_side.set_identity(data.identity);
        // Before Raft runs, so a majority is fenced when the first write is acknowledged.
        if self.environment.sees_system_files(&self.config.data_dir) {
            let origin = dir.origin().and_then(Origin::from_stored);
            zookeeper::fence(&self.config, origin, self.environment.clock.wall_ms());
        }
        // A copy for a test may be meant to be unreachable, so no port is opened for it.
        let is_unreachable = self.config.this_member().is_none_or(is_loopback);
        if dir.continued().fenced().next().is_some() && is_unreachable && !peer_side.has_others() {
            tracing::warn!(
                "a new ensemble was created from this data; if it is a copy that runs beside the \
                 old ensemble, no action is needed; if it replaces the old ensemble, give this \
                 server a server.N line with the host that its former peers know, or they may \
                 serve their old data when they start"
            );
        }
        Ready {
            config: self.config.clone(),
            peer_side,
            beginning: Beginning {
                data,
                plan,
                continued: dir.continued(),
                is_given_back: matches!(zookeeper, ZookeeperData::GivenBack),
                is_founder,
                // If in doubt, the server waits to be named before it votes.
                is_joining: dir.joining().is_so().unwrap_or(true),
                lost_up_to: dir.joining().lost_up_to().unwrap_or(Some(u64::MAX)),
                joined_at: dir.joining().joined_at().unwrap_or(None),
            },
            dir,
        }
    }
}

impl Opened {
    /// Continues with the data of an ensemble.
    async fn resume(&self, data: &Data, config: &Config) -> Result<(), StartError> {
        self.dir.check_server(config.server_id.into())?;
        let ledger = LedgerDir::of(&self.dir);
        let is_renewed = !data.has_had_leader() && data.began_alone();
        if is_renewed {
            refuse_to_abandon(&ledger, data.identity.incarnation)?;
        }
        ledger.remove()?;
        self.peer_side.publish_member(&self.dir, true);
        // Without its own line no server could connect to it.
        let may_be_called = config.this_member().is_some();
        if may_be_called && is_renewed && self.dir.continued().has_other_servers() {
            let advice =
                format!("whose data is about to become a separate ensemble: {TWO_ENSEMBLES}");
            self.peer_side.until_quiet(&advice).await;
        }
        Ok(())
    }

    /// Finds or founds an ensemble, and initialises the directory for it. Returns a plan if the server joins as a learner.
    async fn agree(
        &mut self,
        mut data: Option<Data>,
        config: &Config,
    ) -> Result<(Data, Option<Plan>), StartError> {
        let Self {
            peer_side,
            dir,
            zookeeper,
            is_founder,
        } = self;
        if data.as_ref().is_some_and(|it| !it.began_alone()) {
            dir.check_server(config.server_id.into())?;
        }
        let cluster = data.as_ref().map_or(0, |data| data.identity.cluster);
        let local = match &mut data {
            Some(data) => data.take_local(dir, config)?,
            None => Local {
                spent: zookeeper.check_founding().err().map(|it| it.to_string()),
                rolled_back_from: zookeeper.stale_until(),
                seed: zookeeper.take_source().map(|(source, state)| Seed {
                    source,
                    state,
                    prepared: None,
                }),
                ..Local::default()
            },
        };
        let ledger = LedgerDir::of(dir);
        let decided = peer_side.decide(config, (cluster, local), zookeeper, ledger.clone());
        let (outcome, now_ms) = (decided.await?, peer_side.now_ms());
        let is_kept = match &outcome {
            Outcome::Install(_) => false,
            Outcome::Join { identity, .. } => dir.identity() == Some(*identity),
            Outcome::Resume => true,
        };
        if let Some(replaced) = data.take_if(|_| !is_kept) {
            replaced.log.finish().await?;
        }
        let join = match outcome {
            Outcome::Install(first) => {
                let starts_short = !config.etcd.listens_before_bootstrap && !peer_side.has_others();
                data::install(dir, &first, config, starts_short, now_ms)?;
                zookeeper.note_migrated(dir.places().1)?;
                *is_founder = true;
                None
            }
            Outcome::Join {
                identity,
                is_listed,
                origin,
                continued,
                joined_at,
            } => {
                if !is_kept {
                    zookeeper.note_migrated(dir.places().1)?;
                    if dir.identity().is_some() {
                        dir.set_aside(now_ms)?;
                    }
                    data::begin_to_join(dir, identity, (origin, continued), joined_at, config)?;
                }
                Some(Plan::Join { is_listed })
            }
            Outcome::Resume => None,
        };
        peer_side.publish_member(dir, join.is_none());
        ledger.remove()?;
        Ok((data.map_or_else(|| Data::open(dir, config), Ok)?, join))
    }
}

/// Restored data that have been accepted as the beginning of a larger ensemble must not also serve standalone: the peers may
/// have finished that founding.
fn refuse_to_abandon(ledger: &LedgerDir, incarnation: u64) -> Result<(), StorageError> {
    const ADVICE: &str = "list those servers again; only to abandon that ensemble, stop its servers, empty their data \
                          directories, and delete this directory";
    let stored = ledger.load()?.unwrap_or_default().ledger;
    match stored
        .record()
        .filter(|_| stored.incarnation != incarnation)
    {
        None => Ok(()),
        Some(record) => {
            let reason = format!(
                "it has begun to bootstrap an ensemble of servers {:?}",
                record.voters
            );
            Err(StorageError::refused(
                "run standalone with",
                ledger.path(),
                &reason,
                ADVICE,
            ))
        }
    }
}

/// Completes or undoes the installation of a first snapshot, if a crash has interrupted it.
fn clean_up_installation(
    dir: &mut DataDir,
    environment: &Environment,
    config: &Config,
) -> Result<(), StartError> {
    let Some(stored) = LedgerDir::of(dir).load()? else {
        return Ok(());
    };
    let origin = dir.origin().and_then(Origin::from_stored);
    match (dir.identity(), origin) {
        (None, _) if stored.is_installing => drop(dir.set_aside(environment.clock.wall_ms())?),
        // Otherwise the data are from before this ledger, and so is their origin.
        (Some(own), Some(origin))
            if own.incarnation == stored.ledger.incarnation
                && environment.sees_system_files(&config.data_dir) =>
        {
            zookeeper::complete_mark(config, origin, Zxid(dir.continued().since))?;
        }
        _ => {}
    }
    Ok(())
}

/// Moves an old copy of a server's disk aside. From then on the server contacts the `real` members too, and founds no ensemble.
///
/// If the copy has writes that the real ensemble lacks, it is kept and marked as unusable instead. `started_at` is its last zxid
/// before it served clients in this run.
pub(crate) fn leave_rolled_back(
    environment: &Environment,
    config: &Config,
    real: ReportedMembership,
    started_at: Option<Zxid>,
) -> Result<(), StartError> {
    let mut dir = open_folders(environment, config)?;
    let has_own_writes = match started_at {
        _ if real.is_of_other_ensemble => RecoveredData::of(&dir)?.was_written(),
        Some(zxid) => RecoveredData::of(&dir)?.has_client_write_after(zxid),
        None => false,
    };
    if has_own_writes {
        return Ok(dir.mark_unusable(&format!(
            "it is an old copy of a server's disk, and clients have written to it while its ensemble ({}) has continued \
             without it: save those writes with `quorate snapshot save DIR FILE`, then empty the server with \
             `quorate set-aside`, and start it with all members listed",
            real.lines.join(", ")
        ))?);
    }
    LedgerDir::of(&dir).store(&Stored {
        former_members: Some(real.lines),
        ..Stored::default()
    })?;
    dir.set_aside(environment.clock.wall_ms())?;
    Ok(())
}

/// Opens and locks the data directories.
pub(crate) fn open_folders(
    environment: &Environment,
    config: &Config,
) -> Result<DataDir, StartError> {
    let (data, log) = (&config.data_dir, &config.log_dir);
    Ok(match environment.disk.clone() {
        Some(disk) => DataDir::open_on(disk, data, log)?,
        None => {
            check_folders(config)?;
            DataDir::open(data, log)?
        }
    })
}

/// Moves a server's data aside, unless clients have used them.
pub(crate) fn set_aside_unused(
    environment: &Environment,
    config: &Config,
) -> Result<(), StartError> {
    let mut dir = open_folders(environment, config)?;
    // Includes the last entries: they may have been acknowledged without being known as committed
    // here.
    let recovered = RecoveredData::of(&dir)?;
    // What the ensemble began with is kept elsewhere, unless a command chose these data.
    let continued = dir.continued();
    let is_origin_kept =
        recovered.is_unused() || continued.is_of_zookeeper() || continued.is_fork();
    if is_origin_kept && !recovered.was_written() {
        dir.set_aside(environment.clock.wall_ms())?;
    }
    Ok(())
}
