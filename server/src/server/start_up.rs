//! How a server starts: [`Step`] says what comes next, and [`Start`] does it.

pub(crate) mod alone;
pub(crate) mod data;
mod error;
mod peer_port;
mod peer_side;
pub(crate) mod step;

pub use self::error::StartError;
pub(crate) use self::peer_side::PeerSide;

use self::data::Data;
use self::step::{Found, Outdated, OwnData, WentOn};
use crate::cluster::formation::{FormationError, Misfit, Plan, TWO_ENSEMBLES};
use crate::cluster::rules::ownership::lone_start;
use crate::cluster::server_lines::is_loopback;
use crate::config::Config;
use crate::peers::Links;
use crate::repair::founding;
use crate::repair::founding::first_start::check_folders;
use crate::repair::takeover::{TakeoverError, ZookeeperData};
use crate::server::environment::Environment;
use crate::server::random;
use crate::storage::data_dir::Continued;
use crate::storage::{DataDir, StorageError};

/// A start under way.
pub(crate) struct Start {
    environment: Environment,
    config: Config,
    links: Links,
    opened: Option<Opened>,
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
}

impl Start {
    pub(crate) fn new(environment: Environment, config: Config, links: Links) -> Self {
        Self {
            environment,
            config,
            links,
            opened: None,
        }
    }

    /// [`Step::Open`](step::Step::Open).
    pub(crate) async fn open(&mut self, is_quiet: bool) -> Result<Found, StartError> {
        let Self {
            environment,
            config,
            links,
            opened,
        } = self;
        let listeners = peer_port::bind(&*environment.network, config).await?;
        let dir = open_folders(environment, config)?;
        dir.check_server(config.server_id.into())?;
        // Before the others can ask: what they learn has to be true.
        let zookeeper = ZookeeperData::load(environment.disk.is_some(), config, &dir).await?;
        let peer_side = PeerSide::new(
            config,
            u32::from_le_bytes(random(&*environment.randomness)),
            &dir,
            &zookeeper,
            listeners,
            links.clone(),
            environment.clone(),
        );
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
            return Ok(Found::NoData);
        };
        let is_joining = opened.dir.joining().is_so()?;
        Ok(opened.peer_side.compare(data, is_joining).await?)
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
        let own = data.as_ref().map(|data| data.identity);
        if let Some(data) = &data {
            peer_side.announce_founding(data.identity, &data.loaded);
        }
        let (identity, plan) = peer_side.decide(config, own, zookeeper).await?;
        if own == Some(identity) {
            return Ok(Found::Begun(plan));
        }
        match data.take() {
            // Its ensemble never had a leader, so nothing is lost.
            Some(unused) => {
                unused.log.finish().await?;
                dir.set_aside(peer_side.now_ms())?;
                data::begin(dir, identity, &plan, config)?;
            }
            None => {
                let left = std::mem::take(zookeeper);
                data::begin_after_zookeeper(dir, identity, &plan, config, left)?;
            }
        }
        *data = Some(Data::open(dir, config)?);
        Ok(Found::Begun(plan))
    }

    /// [`Step::SetAside`](step::Step::SetAside).
    pub(crate) async fn set_aside(&mut self, why: Outdated) -> Result<Found, StartError> {
        let older = match why {
            Outdated::LacksEntries => {
                "the data is older than what this server has acknowledged, as if restored from a \
                 copy"
                    .to_owned()
            }
            Outdated::OldCopy => FormationError::OldData {
                server: self.config.server_id.into(),
                data_dir: self.config.data_dir.display().to_string(),
            }
            .to_string(),
        };
        tracing::warn!("{older}: setting the data aside and fetching the ensemble's data");
        self.close().await?;
        let mut dir = open_folders(&self.environment, &self.config)?;
        dir.set_aside(self.environment.clock.wall_ms())?;
        Ok(Found::Cleared)
    }

    /// [`Step::GiveWay`](step::Step::GiveWay).
    pub(crate) async fn give_way(&mut self, went_on: WentOn) -> Result<Found, StartError> {
        let WentOn { last_zxid, since } = went_on;
        self.close().await?;
        let mut dir = open_folders(&self.environment, &self.config)?;
        if let Some(since) = since {
            let own = founding::Legacy::of(&dir)?.newest_write();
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
        alone::continue_alone(&self.environment, &self.config, self.links.clone()).await?;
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
        if dir.continued().fenced().next().is_some() && is_unreachable {
            tracing::warn!(
                "a new ensemble was created from this data; if it is a copy that runs beside the \
                 old ensemble, no action is needed; if it replaces the old ensemble, give this \
                 server a server.N line with the host that its former peers know, or they may \
                 serve their old data when they start"
            );
        }
        Some(Ready {
            peer_side,
            beginning: Beginning {
                data,
                plan,
                continued: dir.continued(),
                is_given_back: matches!(zookeeper, ZookeeperData::GivenBack),
                // If in doubt, the server waits to be named before it votes.
                is_joining: dir.joining().is_so().unwrap_or(true),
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
    fn look(&self, config: &Config, is_quiet: bool) -> Result<Found, StartError> {
        let Some(data) = &self.data else {
            return Ok(Found::NoData);
        };
        match self.zookeeper.check_own(data.last_zxid()) {
            Err(TakeoverError::WentOn { last_zxid, since }) => {
                return Ok(Found::ZookeeperWentOn(WentOn { last_zxid, since }));
            }
            checked => checked?,
        }
        // Without its own line no server could connect to it.
        let may_be_called = config.this_member().is_some() && !is_quiet;
        Ok(Found::Data(OwnData {
            is_looked_for: may_be_called
                && self.dir.continued().has_other_servers()
                && !data.has_had_leader(),
            has_no_entry: data.has_no_entry(),
            has_others: self.peer_side.has_others(),
        }))
    }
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
    let legacy = founding::Legacy::of(&dir)?;
    // What the ensemble began with is kept elsewhere, unless a command chose these data.
    let continued = dir.continued();
    let is_origin_kept = legacy.is_unused() || continued.is_of_zookeeper() || continued.is_fork();
    if is_origin_kept && !legacy.was_written() {
        dir.set_aside(environment.clock.wall_ms())?;
    }
    Ok(())
}
