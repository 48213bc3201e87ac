//! The clients of a run with gray failures. Each runs on its server's machine.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use quorate_checker::history::{CreateKind, Data, Outcome, Reply, Request};
use quorate_workload::{Connected, Manners, Pumped, Raw, Recorder};
use tokio::time::{Instant, sleep};

use crate::ensemble::{Ensemble, node};
use crate::network::SimNetwork;

/// The default maximum, so that no client gives up before a limit of the run is reached.
pub(super) const SESSION_TIMEOUT: Duration = Duration::from_secs(40);
const RETRY: Duration = Duration::from_millis(50);

/// Opens a session at a server, however long that takes.
pub async fn session_at(network: &SimNetwork, server: u64) -> Raw {
    let manners = Manners {
        session_timeout: SESSION_TIMEOUT,
        handshake_max: SESSION_TIMEOUT,
        ..Manners::default()
    };
    let servers = vec![(server, Ensemble::client_address(server))].into();
    let mut raw = Raw::new(
        0,
        network.of(node(server)),
        servers,
        Recorder::new(),
        manners,
    );
    while raw.connect(server).await != Connected::Yes {
        sleep(RETRY).await;
    }
    raw
}

/// Overwrites the root znode `count` times, pipelined. Returns true once all writes are acknowledged.
pub async fn overwrite(raw: &mut Raw, count: usize) -> bool {
    let set = |_| {
        raw.send(Request::SetData {
            path: "/".into(),
            data: Data::default(),
            version: -1,
        })
    };
    let Some(last) = (0..count).map(set).fold(None, |_, sequence| sequence) else {
        return false;
    };
    let outcome = raw.answer_to(last, SESSION_TIMEOUT).await;
    outcome.is_some_and(|outcome| outcome.is_done())
}

/// Creates znodes, and remembers those that were acknowledged.
pub(super) struct Writes {
    network: SimNetwork,
    next: Cell<u64>,
    acknowledged: RefCell<Vec<(String, Data)>>,
}

impl Writes {
    pub(super) fn new(network: SimNetwork) -> Self {
        Self {
            network,
            next: Cell::new(0),
            acknowledged: RefCell::default(),
        }
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.acknowledged.borrow().len()
    }

    /// Opens sessions at a server until one write of this size succeeds.
    pub(super) async fn write_at(&self, server: u64, bytes: usize) {
        loop {
            let mut raw = session_at(&self.network, server).await;
            if self.burst(&mut raw, 1, bytes).await {
                return;
            }
            sleep(RETRY).await;
        }
    }

    /// Sends writes 5 ms apart. Returns true once all are acknowledged, and false if the connection ends.
    pub(super) async fn burst(&self, raw: &mut Raw, count: usize, bytes: usize) -> bool {
        let (mut sent, mut done) = (Vec::new(), 0);
        let mut send_at = Instant::now();
        while done < count {
            match raw.pump(send_at).await {
                Pumped::Due if sent.len() < count => {
                    let number = self.next.replace(self.next.get() + 1);
                    let value = format!("{number:07} ").into_bytes().into_iter().cycle();
                    let data = Data::from(value.take(bytes).collect::<Vec<u8>>());
                    let path = format!("/w{number}");
                    let sequence = raw.send(Request::Create {
                        path: path.as_str().into(),
                        data: data.clone(),
                        kind: CreateKind::Persistent,
                        acl: None,
                        with_stat: false,
                    });
                    sent.push((sequence, path, data));
                    send_at += Duration::from_millis(5);
                }
                Pumped::Due => send_at += SESSION_TIMEOUT,
                Pumped::Answer(answer) => {
                    if let Some((_, path, data)) =
                        sent.iter().find(|it| it.0 == Some(answer.sequence))
                    {
                        if !answer.outcome.is_done() {
                            return false;
                        }
                        self.acknowledged
                            .borrow_mut()
                            .push((path.clone(), data.clone()));
                        done += 1;
                    }
                }
                Pumped::Event => {}
                Pumped::Ended => return false,
            }
        }
        true
    }

    /// Reads every acknowledged znode back.
    pub(super) async fn verify(&self, server: u64) -> Result<(), String> {
        let mut raw = session_at(&self.network, server).await;
        let acknowledged = self.acknowledged.borrow().clone();
        for (path, written) in acknowledged {
            let read = Request::GetData {
                path: path.as_str().into(),
                watch: false,
            };
            match raw.call(read, SESSION_TIMEOUT).await {
                Some(Outcome::Done {
                    reply: Reply::Data { data, .. },
                    ..
                }) if data == written => {}
                _ => {
                    return Err(format!(
                        "{path} was acknowledged, and is missing or has another value"
                    ));
                }
            }
        }
        Ok(())
    }
}
