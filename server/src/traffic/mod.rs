//! What each client connection uses, and how much it may use. The ZooKeeper and etcd ports share all of it.
//!
//! Each connection is a `Client`. Its requests are counted, checked against the limits that operators have set, and its
//! writes share the write path fairly with those of other connections. Nothing here does I/O or reads the state: callers
//! pass in the time and the facts.

mod client;
pub(crate) mod fairness;
pub(crate) mod limits;
mod meter;
pub(crate) mod namespaces;
pub(crate) mod targets;
mod usage;

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;

pub(crate) use self::client::{Account, Client, Protocol};
use self::fairness::Fairness;
pub use self::limits::LimitExceeded;
use self::limits::Limits;
pub use self::meter::Rates;
use self::namespaces::Namespaces;
pub use self::usage::{ClientUsage, NamespaceUsage, Usage};

/// Closed connections that stay in usage reports, so that a client that reconnects for each request is visible.
const CLOSED_MAX: usize = 4_096;

#[derive(Debug)]
pub struct Traffic {
    pub(crate) fairness: Arc<Fairness>,
    pub(crate) limits: Limits,
    pub(crate) namespaces: Arc<Namespaces>,
    accounts: Mutex<Accounts>,
}

#[derive(Debug, Default)]
struct Accounts {
    next_id: u64,
    open: BTreeMap<u64, Arc<Account>>,
    /// Oldest first.
    closed: VecDeque<Arc<Account>>,
}

// Released types that contain these are unwind safe, and must stay so. A panic can leave only a count inexact here.
impl RefUnwindSafe for Traffic {}
impl RefUnwindSafe for Account {}
impl UnwindSafe for fairness::Ticket {}

impl Traffic {
    pub(crate) fn new(bulk_writes_min: u32) -> Arc<Self> {
        Arc::new(Self {
            fairness: Arc::new(Fairness::new(bulk_writes_min)),
            limits: Limits::default(),
            namespaces: Arc::default(),
            accounts: Mutex::default(),
        })
    }

    /// Registers a connection until the result is dropped.
    pub(crate) fn connect(self: &Arc<Self>, address: IpAddr, protocol: Protocol) -> Client {
        let mut accounts = self.accounts.lock();
        accounts.next_id += 1;
        let id = accounts.next_id;
        let account = Account::new(id, address, protocol, Arc::clone(&self.namespaces));
        let account = Arc::new(account);
        accounts.open.insert(id, Arc::clone(&account));
        Client::new(Arc::clone(self), account)
    }

    fn disconnect(&self, account: &Arc<Account>) {
        self.fairness.forget(&account.writer);
        let was_active = account.close();
        let mut accounts = self.accounts.lock();
        accounts.open.remove(&account.id);
        if was_active {
            if accounts.closed.len() == CLOSED_MAX {
                accounts.closed.pop_front();
            }
            accounts.closed.push_back(Arc::clone(account));
        }
    }

    /// Returns the number of open connections to the etcd port, and of their watches.
    pub(crate) fn etcd_clients(&self) -> (u64, u64) {
        let (connections, _) = self.sum(|it| (it.protocol == Protocol::Etcd).into());
        let (watches, _) = self.sum(|it| it.etcd_watches.load(Relaxed));
        (connections, watches)
    }

    /// Sums `amount` over the open connections. Also returns their number.
    fn sum(&self, amount: impl Fn(&Account) -> u64) -> (u64, usize) {
        let accounts = self.accounts.lock();
        let sum = accounts.open.values().map(|account| amount(account)).sum();
        (sum, accounts.open.len())
    }
}
