//! The port for administrators, for further pages on it: the same commands, rights and audit.

use std::sync::Arc;

use axum::http::{Request, header};
use quorate_protocol::Id;

use super::access::authorize;
use super::http::Peer;
use super::port::Shared;
use super::{commands, run};
use crate::serving::node::Node;

/// See the module.
#[derive(Clone)]
pub struct AdminHandle(pub(super) Arc<Shared>);

impl std::fmt::Debug for AdminHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AdminHandle").finish_non_exhaustive()
    }
}

impl AdminHandle {
    /// Returns the running server.
    ///
    /// # Errors
    ///
    /// The reason why no server is running.
    pub fn node(&self) -> Result<Arc<Node>, &'static str> {
        self.0.node()
    }

    /// Judges what the header `Authorization` would show, and writes that down as `operation`.
    ///
    /// # Errors
    ///
    /// Why it is refused.
    pub async fn admit(
        &self,
        peer: &Peer,
        operation: &'static str,
        authorization: &str,
    ) -> Result<(), String> {
        let server = self.0.node()?;
        let verdict = authorize(&server, &self.0.key, peer.address, Some(authorization));
        let noted = run::note(&self.0, &server, peer, (operation, None), verdict).await;
        noted.map_err(|refusal| refusal.to_string())
    }

    /// Who somebody is that was [admitted](Self::admit), as long as that still would be. The key is the superuser's.
    pub fn identities(&self, peer: &Peer, authorization: &str) -> Option<Vec<Id>> {
        let server = self.0.node().ok()?;
        let verdict = authorize(&server, &self.0.key, peer.address, Some(authorization));
        verdict.result.is_ok().then(|| verdict.authority())
    }

    /// Runs a command as a request for `NAME?QUERY` does.
    ///
    /// # Errors
    ///
    /// What its answer would have as the error.
    pub async fn run(
        &self,
        peer: &Peer,
        name: &str,
        query: &str,
        authorization: &str,
    ) -> Result<(), String> {
        let command = commands::find(name).ok_or("unknown admin command")?;
        let request = Request::builder().uri(format!("/?{query}"));
        // As bytes, because a string would have to be ASCII, and a password need not be.
        let request = request
            .header(header::AUTHORIZATION, authorization.as_bytes())
            .body(());
        let (request, ()) = request.map_err(|error| error.to_string())?.into_parts();
        match run::run(&self.0, peer, command, &request).await {
            run::Outcome::Failed(_, why) => Err(why),
            _ => Ok(()),
        }
    }
}
