//! The public constructors of [`Server`], which take views of the settings.

use std::path::Path;

use super::config::{Config, FullConfig};
use crate::peers::Links;
use crate::server::Server;
use crate::server::environment::Environment;
use crate::server::start_up::{self, StartError};

impl Server {
    /// Starts a server: recovers the data on disk, then serves clients. The [crate documentation](crate) has an example.
    ///
    /// Pass [`Environment::system`] and `Links::default()`, unless a test replaces the clock, network or disk, or cuts links
    /// between servers. The client port is bound first, so a server that cannot get its port never touches the data.
    ///
    /// # Errors
    ///
    /// [`StartError`], whose message is one line that includes the remedy.
    pub async fn start_with(
        environment: Environment,
        config: FullConfig,
        links: Links,
    ) -> Result<Self, StartError> {
        Self::launch(
            environment,
            config.to_settings(),
            config.file.as_deref(),
            links,
        )
        .await
    }

    /// Starts a server with only the settings of [`Config`].
    ///
    /// Prefer [`Server::start_with`], which applies all settings.
    ///
    /// # Errors
    ///
    /// As [`Server::start_with`].
    pub async fn start(config: Config) -> Result<Self, StartError> {
        Self::start_linked(config, Links::default()).await
    }

    /// Like [`Server::start`], for a configuration that was loaded from `file`.
    ///
    /// Prefer [`Server::start_with`], which applies all settings.
    ///
    /// With `reconfigEnabled=true`, the server records members that a `reconfig` adds in `<file>.members`. If it loses
    /// its data directory, it finds them there and rejoins.
    ///
    /// # Errors
    ///
    /// As [`Server::start_with`].
    pub async fn start_from_file(config: Config, file: &Path) -> Result<Self, StartError> {
        let full = FullConfig {
            file: Some(file.to_owned()),
            ..config.into()
        };
        Self::start_with(Environment::system(), full, Links::default()).await
    }

    /// Like [`Server::start`], with links to the peers that the caller can cut.
    ///
    /// Prefer [`Server::start_with`], which applies all settings.
    ///
    /// # Errors
    ///
    /// As [`Server::start_with`].
    pub async fn start_linked(config: Config, links: Links) -> Result<Self, StartError> {
        Self::start_in(Environment::system(), config, links).await
    }

    /// Like [`Server::start_linked`], with the caller's clock, randomness, network and disk.
    ///
    /// Prefer [`Server::start_with`], which applies all settings.
    ///
    /// # Errors
    ///
    /// As [`Server::start_with`].
    pub async fn start_in(
        environment: Environment,
        config: Config,
        links: Links,
    ) -> Result<Self, StartError> {
        Self::start_with(environment, config.into(), links).await
    }

    /// Runs the checks of a start that change nothing, and that need neither the ports nor the data.
    ///
    /// # Errors
    ///
    /// As [`Server::start_with`].
    #[doc(hidden)]
    pub fn check(config: &FullConfig) -> Result<(), StartError> {
        start_up::check::check(&config.to_settings())
    }
}
