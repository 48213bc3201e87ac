//! Warnings about valid settings that may admit or reject other clients than the operator expects.

use super::Config;
use super::error::{ConfigWarning, Note, Place};
use super::raw::RawSettings;

const SUPERUSER: &str = "X509AuthenticationProvider.superUser";
const STAGES: &str = "the peer port now also accepts certificates that are valid only for clients, so it must not trust your \
     applications' CA";

pub(super) fn warnings(config: &Config, set: &RawSettings) -> Vec<ConfigWarning> {
    let mut warnings = Vec::new();
    let mut warn = |key, text: &str| {
        let (place, note) = (set.place(key), Note::Advice(text.to_owned()));
        warnings.push(ConfigWarning { place, note });
    };
    let mut ports = config.tls.client.iter().chain(&config.admin.tls);
    if ports.any(|it| it.trust_prefix == Some("ssl.server."))
        && set.path("ssl.trustStore.location").is_some()
    {
        warn(
            "ssl.server.trustStore.location",
            "only this store verifies clients, not ssl.trustStore.location: check that it has the CAs of all \
             clients, and then remove ssl.trustStore.location",
        );
    }
    if let Some(peers) = &config.tls.peers {
        if peers.outgoing_trust_store.is_some() {
            warn(
                "ssl.quorum.server.trustStore.location",
                &format!("only this store verifies peers that connect; {STAGES}"),
            );
        }
        if peers.outgoing_key_store.is_some() {
            warn(
                "ssl.quorum.client.keyStore.location",
                &format!("this server connects to its peers with this certificate; {STAGES}"),
            );
        }
    }
    let superuser = set.set_text(SUPERUSER).filter(|it| !it.is_empty());
    match (
        config.identifies_by_uri,
        superuser.map(|it| it.starts_with("URI=")),
    ) {
        (true, Some(false)) => warn(
            SUPERUSER,
            "matches no client, because ssl.clientIdentity=uri identifies a certificate by its URI name: give the superuser's \
             certificate one, and write it here as URI=spiffe://...",
        ),
        (false, Some(true)) => warn(
            SUPERUSER,
            "matches no client, because certificates are identified by their subject: write the subject here, or set \
             ssl.clientIdentity=uri",
        ),
        _ => {}
    }
    let listed = config
        .this_member()
        .and_then(|it| it.client.as_ref()?.host.as_deref());
    if let Some(host) = listed.filter(|host| *host != "::")
        && config.client_address.ip().is_unspecified()
        && matches!(set.place("clientPortAddress"), Place::Line { .. })
    {
        let text = format!(
            "the client port listens on all addresses, whereas ZooKeeper would listen only on {host} from the server.N line: \
             remove this line to do the same"
        );
        warn("clientPortAddress", &text);
    }
    warnings
}
