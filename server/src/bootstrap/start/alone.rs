//! A server whose configuration names only itself while its data have other members.
//!
//! As in ZooKeeper, it runs standalone: its data become a new ensemble. That does not end the old one, which keeps serving
//! if it has a quorum. A peer that still contacts this server shows that the configuration is a mistake, so the server
//! waits for as long as any does.

use super::data::log_options;
use super::open_folders;
use super::peer_side::PeerSide;
use crate::bootstrap::files::zookeeper::ZookeeperData;
use crate::bootstrap::files::{Legacy, Terms};
use crate::bootstrap::rules::encounter::Descent;
use crate::config::Settings;
use crate::peers::Links;
use crate::raft::timings::QUIET_PERIOD;
use crate::server::environment::Environment;
use crate::server::start_up::StartError;
use crate::server::start_up::peer_port::bind_for_all;

/// Makes a new ensemble of this server's data, once no other member connects any more.
pub(crate) async fn continue_alone(
    environment: &Environment,
    config: &Settings,
    links: Links,
) -> Result<(), StartError> {
    let listeners =
        bind_for_all(&*environment.network, config, &config.etcd.peer_listeners).await?;
    let mut dir = open_folders(environment, config)?;
    let mut peer_side = PeerSide::new(
        config,
        0,
        &dir,
        &ZookeeperData::None,
        listeners,
        links,
        environment.clone(),
    );
    tracing::warn!(
        "the configuration lists only this server, but its data lists other members: continuing \
         standalone unless a peer connects within {} s",
        QUIET_PERIOD.as_secs()
    );
    peer_side
        .until_quiet(
            "whose configuration lists no peers: restore their server.N lines; only if this server \
             should run standalone, stop the peers",
        )
        .await;
    peer_side.close().await;
    let renewed = Legacy::of(&dir)?.renew_by(
        Descent::Fork,
        &mut dir,
        &Terms {
            clock: &*environment.clock,
            randomness: &*environment.randomness,
            log: log_options(config),
            server: None,
            member: config.this_member(),
            past_damage: false,
        },
    )?;
    tracing::warn!(
        ensemble = %format_args!("{:016x}", renewed.identity.cluster),
        old_files = %renewed.aside.data.display(),
        "this server runs standalone, as a new ensemble with the data that it had; it lacks any writes that its peers \
         committed without it, and they keep serving if they have a quorum; to fence them, stop this server and run \
         `quorate recover`"
    );
    Ok(())
}
