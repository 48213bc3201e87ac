//! Clients that create znodes with unique names, change the ACL of some and delete some, and record every
//! acknowledgement. They know only a connect string.

use std::sync::Arc;
use std::time::Duration;

use quorate_checker::history::{CreateKind, Request};
use quorate_protocol::{AclEntry, Perms};
use quorate_server::system::network::Network;
use quorate_workload::{Connected, Dice, Manners, Raw, Recorder, Servers};
use tokio::sync::watch;

use super::books::{Acknowledged, Books, Change};

/// How long a client waits for an answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// One client.
pub struct Client {
    pub number: u32,
    pub site: usize,
    pub network: Arc<dyn Network>,
    /// Its connect string, as the operator tells it.
    pub told: watch::Receiver<Servers>,
    pub books: Books,
    pub recorder: Recorder,
    pub dice: Dice,
}

impl Client {
    /// Writes until it is dropped.
    pub async fn run(mut self) {
        let (network, nobody) = (Arc::clone(&self.network), Servers::default());
        let recorder = self.recorder.clone();
        let mut raw = Raw::new(self.number, network, nobody, recorder, Manners::default());
        let mut written = 0;
        loop {
            let servers = Servers::clone(&self.told.borrow());
            if servers.is_empty() {
                raw.leave();
            }
            raw.set_servers(servers);
            tokio::time::sleep(self.dice.millis(100, 700)).await;
            if !raw.is_connected() {
                let server = raw.another_server(&mut self.dice);
                if raw.connect(server).await != Connected::Yes {
                    continue;
                }
            }
            written += 1;
            let path = format!("/c{}-{written}", self.number);
            let who = (self.number, self.site);
            for (change, permille) in [
                (Change::Create, 1000),
                (Change::SetAcl, 150),
                (Change::Delete, 150),
            ] {
                if self.dice.permille(permille)
                    && !write(&mut raw, &self.books, who, change, &path, Vec::new()).await
                {
                    break;
                }
            }
            // Now and then to another server, as clients that begin anew do.
            if self.dice.permille(30) {
                raw.leave();
            }
        }
    }
}

/// Sends one write for a client of a site, and records its acknowledgement. Returns true if there was one.
pub(super) async fn write(
    raw: &mut Raw,
    books: &Books,
    (client, site): (u32, usize),
    change: Change,
    path: &str,
    data: Vec<u8>,
) -> bool {
    let request = match change {
        Change::Create => Request::Create {
            path: path.into(),
            data: data.into(),
            kind: CreateKind::Persistent,
            acl: None,
            with_stat: false,
        },
        Change::SetAcl => Request::SetAcl {
            path: path.into(),
            acl: vec![AclEntry::new(Perms::READ, "world", "anyone")],
            version: -1,
        },
        Change::Delete => Request::Delete {
            path: path.into(),
            version: -1,
        },
    };
    let server = raw.server().unwrap_or_default();
    let Some(sequence) = raw.send(request) else {
        raw.leave();
        return false;
    };
    if change == Change::Delete {
        books.expect_delete(path);
    }
    let Some(outcome) = raw.answer_to(sequence, PATIENCE).await else {
        raw.leave();
        return false;
    };
    if change == Change::Delete {
        books.settle_delete(path, &outcome);
    }
    if outcome.is_done() {
        books.acknowledge(Acknowledged {
            client,
            site,
            change,
            path: path.to_owned(),
            server,
            at_ms: books.now_ms(),
        });
    }
    outcome.is_done()
}
