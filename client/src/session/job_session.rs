//! A second, longer session for the locks of periodic jobs, so that a short outage does not disturb a run.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{Client, ClientBuilder};

/// The longest timeout that servers grant by default. Work is signalled to stop after two thirds of it.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(40);
/// A job's session pings and reconnects like a session with this timeout, so that it is confirmed again within seconds
/// of an outage's end. Its old connection is no help then, because TCP's retransmissions have backed off.
pub(crate) const PACE: Duration = Duration::from_secs(12);
/// The limit of one attempt to resume the session while its lease lasts, and of the pause between rounds.
pub(crate) const ATTEMPT_MAX: Duration = Duration::from_secs(4);
pub(crate) const ROUND_PAUSE_MAX: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct JobSession {
    /// The first client's settings, until the session is opened. `None` if the program has chosen its own timeout.
    settings: Mutex<Option<Box<ClientBuilder>>>,
    client: watch::Sender<Option<Client>>,
}

impl JobSession {
    pub(crate) fn new(settings: Option<ClientBuilder>) -> Self {
        Self {
            settings: Mutex::new(settings.map(Box::new)),
            client: watch::Sender::default(),
        }
    }

    /// Returns the session's client, if it has been opened.
    pub(crate) fn get(&self) -> Option<Client> {
        self.client.borrow().clone()
    }

    /// Starts connecting, unless that has been done. It must be called within a Tokio runtime.
    pub(crate) fn open(&self) -> Option<Client> {
        let mut settings = self.settings.lock();
        if let Some(builder) = settings.take() {
            // The first client has started with these settings, so they are valid.
            self.client.send_replace(builder.start().ok());
        }
        self.get()
    }

    /// Returns the client to close, if there is one. None is opened afterwards.
    pub(crate) fn end(&self) -> Option<Client> {
        self.settings.lock().take();
        self.get()
    }

    /// Waits until the session has been opened.
    #[cfg(unix)]
    pub(crate) async fn opened(&self) -> Option<Client> {
        let mut clients = self.client.subscribe();
        clients.wait_for(Option::is_some).await.ok()?.clone()
    }

    /// Adds credentials that the first client has received.
    pub(crate) fn authenticate(&self, scheme: &str, proof: &[u8]) {
        let mut settings = self.settings.lock();
        *settings = (settings.take()).map(|it| Box::new(it.authenticate(scheme, proof)));
        // The first client reports a rejection.
        drop(self.get().map(|it| it.authenticate(scheme, proof)));
    }
}
