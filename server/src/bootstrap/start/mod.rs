//! How a server starts: [`Step`] says what comes next, and [`Start`] does it.

pub(crate) mod alone;
pub(crate) mod data;
mod members;
mod peer_side;
pub(crate) mod step;

pub(crate) use self::peer_side::PeerSide;

use std::sync::Arc;

use quorate_protocol::Zxid;

use self::data::Data;
use self::step::{Found, Outdated, OwnData, WentOn};
use crate::bootstrap::contact::exchange::{Exchange, ReportedMembership};
use crate::bootstrap::contact::formation::{FormationError, Misfit, Plan, TWO_ENSEMBLES};
use crate::bootstrap::files::first_start::check_folders;
use crate::bootstrap::files::ledger::{LedgerDir, Stored};
use crate::bootstrap::files::zookeeper::{self, TakeoverError, ZookeeperData};
use crate::bootstrap::files::{Legacy, is_prepared};
use crate::bootstrap::founder::{Local, Outcome, Seed};
use crate::bootstrap::rules::origin::{Kind, Origin};
use crate::bootstrap::rules::startup::lone_start;
use crate::cluster::record::MemberRecord;
use crate::cluster::server_lines::is_loopback;
use crate::config::Settings;
use crate::consensus::timings::rollback_notice_within;
use crate::peers::Links;
use crate::repair::offline::Folders;
use crate::server::environment::Environment;
use crate::server::random;
use crate::server::start_up::{StartError, peer_port};
use crate::storage::data_dir::Continued;
use crate::storage::{DataDir, StorageError, unusable};

/// A start under way.
pub(crate) struct Start {
    environment: Environment,
    /// As the operator has written it.
    given: Settings,
    record: Option<MemberRecord>,
    /// With the [members](members::to_contact) that a server without data also contacts.
    config: Settings,
    links: Links,
    opened: Option<Opened>,
    /// What peers report about the data that were compared last, with their ensemble's id.
    compared: Option<(Arc<Exchange>, u64)>,
}

/// What is held open from one step to the next.
struct Opened {
    peer_side: PeerSide,
    /// Holds the lock on the directories.
    dir: DataDir,
    zookeeper: ZookeeperData,
    /// `None` before there are any.
    data: Option<Data>,
}

/// What the steps before leave to a server that runs.
pub(crate) struct Ready {
    pub(crate) config: Settings,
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
    /// Whether the data directory has the marker of a joining server.
    pub(crate) is_joining: bool,
    /// See [`Parts::lost_up_to`](crate::consensus::Parts).
    pub(crate) lost_up_to: Option<u64>,
}

impl Start {
    pub(crate) fn new(
        environment: Environment,
        config: Settings,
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
            opened: None,
        }
    }

    /// [`Step::Open`](step::Step::Open).
    pub(crate) async fn open(&mut self, is_quiet: bool) -> Result<Found, StartError> {
        self.config = members::to_contact(&self.environment, &self.given, self.record.as_ref())?;
        let Self {
            environment,
            config,
            links,
            opened,
            ..
        } = self;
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
            links.clone(),
            environment.clone(),
        );
        if config.etcd.has_random_peer_ports() {
            peer_side.forget_own_address();
        }
        let opened = opened.insert(Opened {
            peer_side,
            dir,
            zookeeper,
            data: None,
        });
        if opened.dir.identity().is_some() {
            opened.data = Some(Data::open(&opened.dir, config)?);
        }
        opened.look(config, is_quiet)
    }

    /// [`Step::Listen`](step::Step::Listen).
    pub(crate) async fn listen(&mut self) -> Result<Found, StartError> {
        let Some(opened) = &self.opened else {
            return Ok(Found::Cleared);
        };
        let advice = format!("whose data is about to become a separate ensemble: {TWO_ENSEMBLES}");
        opened.peer_side.until_quiet(&advice).await;
        opened.look(&self.config, true)
    }

    /// [`Step::Compare`](step::Step::Compare).
    pub(crate) async fn compare(&mut self) -> Result<Found, StartError> {
        let Some(opened) = &self.opened else {
            return Ok(Found::Cleared);
        };
        let Some(data) = &opened.data else {
            return Ok(Found::Undecided);
        };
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

    /// [`Step::Agree`](step::Step::Agree).
    pub(crate) async fn agree(&mut self) -> Result<Found, StartError> {
        let Some(opened) = &mut self.opened else {
            return Ok(Found::Cleared);
        };
        let Opened {
            peer_side,
            dir,
            zookeeper,
            data,
        } = opened;
        let config = &self.config;
        let cluster = data.as_ref().map_or(0, |data| data.identity.cluster);
        let local = match data {
            Some(data) => data.take_local(dir, config)?,
            None => Local {
                spent: zookeeper.check_founding().err().map(|it| it.to_string()),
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
        let found = match outcome {
            Outcome::Install(first) => {
                let starts_short = !config.etcd.listens_before_bootstrap && !peer_side.has_others();
                data::install(dir, &first, config, starts_short, now_ms)?;
                zookeeper.note_migrated(dir.places().1)?;
                Found::Founded
            }
            Outcome::Join {
                identity,
                is_listed,
                origin,
                continued,
            } => {
                if !is_kept {
                    zookeeper.note_migrated(dir.places().1)?;
                    if dir.identity().is_some() {
                        dir.set_aside(now_ms)?;
                    }
                    data::begin_to_join(dir, identity, (origin, continued), config)?;
                }
                Found::Joining { is_listed }
            }
            Outcome::Resume => Found::Founded,
        };
        peer_side.publish_member(dir, found == Found::Founded);
        ledger.remove()?;
        if data.is_none() {
            *data = Some(Data::open(dir, config)?);
        }
        Ok(found)
    }

    /// [`Step::SetAside`](step::Step::SetAside).
    pub(crate) async fn set_aside(&mut self, why: Outdated) -> Result<Found, StartError> {
        let older = match why {
            Outdated::LacksEntries => {
                "the data is older than what this server has acknowledged, as if restored from a \
                 copy"
                    .to_owned()
            }
            Outdated::OldCopy => format!(
                "the data in {} is an old copy of this server's disk from when it was the only member, and any writes that it has \
                 accepted since the rollback remain only in the set-aside directory",
                self.config.data_dir.display()
            ),
        };
        tracing::warn!("{older}: setting the data aside and fetching the ensemble's data");
        self.close().await?;
        let compared = self.compared.take();
        let reported = compared.and_then(|(exchange, cluster)| exchange.reported(cluster));
        leave_rolled_back(
            &self.environment,
            &self.config,
            reported.unwrap_or_default(),
            None,
        )?;
        Ok(Found::Cleared)
    }

    /// [`Step::GiveWay`](step::Step::GiveWay).
    pub(crate) async fn give_way(&mut self, went_on: WentOn) -> Result<Found, StartError> {
        let WentOn { last_zxid, since } = went_on;
        self.close().await?;
        let mut dir = open_folders(&self.environment, &self.config)?;
        if let Some(since) = since {
            let own = Legacy::of(&dir)?.newest_write();
            if own > since {
                return Err(StartError::Takeover(TakeoverError::BothWentOn {
                    zookeeper: last_zxid,
                    own,
                    data_dir: self.config.data_dir.clone(),
                }));
            }
        }
        tracing::warn!(
            "ZooKeeper has run on this server's data and written up to zxid {last_zxid}: moving \
             this server's data aside and importing ZooKeeper's"
        );
        dir.set_aside(self.environment.clock.wall_ms())?;
        Ok(Found::Cleared)
    }

    /// [`Step::GoOnAlone`](step::Step::GoOnAlone).
    pub(crate) async fn go_on_alone(&mut self) -> Result<Found, StartError> {
        let listen_at = &self.config.etcd.peer_listeners;
        alone::continue_alone(
            &self.environment,
            &self.config,
            listen_at,
            self.links.clone(),
        )
        .await?;
        Ok(Found::Renewed)
    }

    /// [`Step::Refuse`](step::Step::Refuse).
    pub(crate) fn refuse(&self, members: usize) -> StartError {
        let data_dir = self.config.data_dir.display().to_string();
        FormationError::NotListed { members, data_dir }.into()
    }

    /// For [`Step::Run`](step::Step::Run). `None` if nothing was opened.
    pub(crate) fn hand_over(&mut self, plan: Plan) -> Option<Ready> {
        let Opened {
            peer_side,
            dir,
            zookeeper,
            data,
        } = self.opened.take()?;
        let data = data?;
        peer_side.set_identity(data.identity);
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
        Some(Ready {
            config: self.config.clone(),
            peer_side,
            beginning: Beginning {
                data,
                plan,
                continued: dir.continued(),
                is_given_back: matches!(zookeeper, ZookeeperData::GivenBack),
                // If in doubt, the server waits to be named before it votes.
                is_joining: dir.joining().is_so().unwrap_or(true),
                lost_up_to: dir.joining().lost_up_to().unwrap_or(Some(u64::MAX)),
            },
            dir,
        })
    }

    /// What follows where the Raft library does not run with the data.
    pub(crate) fn misfit(&self, misfit: Misfit) -> Found {
        let lone_start = lone_start(
            self.config.this_member().is_some(),
            !self.config.db_autocreate,
        );
        Found::Misfit { misfit, lone_start }
    }

    /// Gives up what is open, after an error.
    pub(crate) async fn abandon(&mut self) {
        if let Some(mut opened) = self.opened.take() {
            opened.peer_side.close().await;
        }
    }

    /// Whoever opens the files next finds them complete, and the port free.
    async fn close(&mut self) -> Result<(), StorageError> {
        if let Some(mut opened) = self.opened.take() {
            opened.peer_side.close().await;
            if let Some(data) = opened.data {
                data.log.finish().await?;
            }
        }
        Ok(())
    }
}

impl Opened {
    /// What the data say by themselves.
    fn look(&self, config: &Settings, is_quiet: bool) -> Result<Found, StartError> {
        let Some(data) = &self.data else {
            return Ok(Found::Undecided);
        };
        match self.zookeeper.check_own(data.last_zxid()) {
            Err(TakeoverError::WentOn { last_zxid, since }) => {
                return Ok(Found::ZookeeperWentOn(WentOn { last_zxid, since }));
            }
            checked => checked?,
        }
        let is_undecided = data.is_undecided(&self.dir, config)?;
        if !is_undecided || !data.began_alone() {
            self.dir.check_server(config.server_id.into())?;
        }
        if is_undecided {
            return Ok(Found::Undecided);
        }
        let ledger = LedgerDir::of(&self.dir);
        if !data.has_had_leader() && data.began_alone() {
            refuse_to_abandon(&ledger, data.identity.incarnation)?;
        }
        ledger.remove()?;
        self.peer_side.publish_member(&self.dir, true);
        // Without its own line no server could connect to it.
        let may_be_called = config.this_member().is_some() && !is_quiet;
        Ok(Found::Data(OwnData {
            is_looked_for: may_be_called
                && self.dir.continued().has_other_servers()
                && data.began_alone()
                && !data.has_had_leader(),
        }))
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
    config: &Settings,
) -> Result<(), StartError> {
    let Some(stored) = LedgerDir::of(dir).load()? else {
        return Ok(());
    };
    let origin = dir.origin().and_then(Origin::from_stored);
    match (dir.identity(), origin) {
        (None, _) if stored.is_installing => drop(dir.set_aside(environment.clock.wall_ms())?),
        (Some(_), Some(origin)) if environment.sees_system_files(&config.data_dir) => {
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
    config: &Settings,
    real: ReportedMembership,
    started_at: Option<Zxid>,
) -> Result<(), StartError> {
    let mut dir = open_folders(environment, config)?;
    let has_own_writes = match started_at {
        _ if real.is_of_other_ensemble => Legacy::of(&dir)?.was_written(),
        Some(zxid) => Legacy::of(&dir)?.has_client_write_after(zxid),
        None => false,
    };
    if has_own_writes {
        return Ok(dir.mark_unusable(&format!(
            "it is an old copy of a server's disk, and clients have written to it while its ensemble ({}) has continued \
             without it: save those writes with `quorate snapshot save DIR FILE`, then move all but myid out of \
             the directory, and start the server with all members listed",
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
    config: &Settings,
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
    config: &Settings,
) -> Result<(), StartError> {
    let mut dir = open_folders(environment, config)?;
    // Includes the last entries: they may have been acknowledged without being known as committed
    // here.
    let legacy = Legacy::of(&dir)?;
    // What the ensemble began with is kept elsewhere, unless a command chose these data.
    let continued = dir.continued();
    let is_origin_kept = legacy.is_unused() || continued.is_of_zookeeper() || continued.is_fork();
    if is_origin_kept && !legacy.was_written() {
        dir.set_aside(environment.clock.wall_ms())?;
    }
    Ok(())
}
