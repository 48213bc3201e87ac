//! Who uses what, as rates: the report behind `quorate top`, the console and the `usage` command.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_state::WatchTable;
use serde::{Deserialize, Serialize};

use super::limits::user_of;
use super::{Account, Protocol, Rates, Traffic};

/// Lines of each kind in one server's report, which has to fit a peer frame.
const LINES_MAX: usize = 100;
const USER_CHARS_MAX: usize = 100;
/// Connections whose watches are counted under one lock.
const COUNTED_AT_ONCE: usize = 1_000;

/// The busiest clients and namespaces, busiest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Usage {
    pub clients: Vec<ClientUsage>,
    pub namespaces: Vec<NamespaceUsage>,
    /// The members that did not report.
    pub missing_servers: Vec<u64>,
}

/// The connections that have one address, user and protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClientUsage {
    pub address: String,
    /// `scheme:name`, or empty for anonymous clients.
    pub user: String,
    /// `zookeeper` or `etcd`.
    pub protocol: String,
    pub sessions: u64,
    pub watches: u64,
    #[serde(flatten)]
    pub rates: Rates,
}

/// A top-level znode, or `etcd:` and the first two directories of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NamespaceUsage {
    pub namespace: String,
    #[serde(flatten)]
    pub rates: Rates,
}

impl Usage {
    /// Adds up the lines that have the same name, and sorts them.
    pub(crate) fn merged(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut clients = BTreeMap::<_, ClientUsage>::new();
        let mut namespaces = BTreeMap::<_, Rates>::new();
        let mut missing_servers = Vec::new();
        for part in parts {
            for line in part.clients {
                let sum = clients.entry((line.address, line.user, line.protocol));
                let sum = sum.or_default();
                sum.sessions += line.sessions;
                sum.watches += line.watches;
                sum.rates += line.rates;
            }
            for line in part.namespaces {
                *namespaces.entry(line.namespace).or_default() += line.rates;
            }
            missing_servers.extend(part.missing_servers);
        }
        let clients = clients
            .into_iter()
            .map(|((address, user, protocol), sum)| ClientUsage {
                address,
                user,
                protocol,
                ..sum
            });
        let namespaces = namespaces
            .into_iter()
            .map(|(namespace, rates)| NamespaceUsage { namespace, rates });
        let mut all = Self {
            clients: clients.collect(),
            namespaces: namespaces.collect(),
            missing_servers,
        };
        all.clients
            .sort_by_key(|line| Reverse((line.rates.weight(), line.watches, line.sessions)));
        all.namespaces
            .sort_by_key(|line| Reverse(line.rates.weight()));
        all
    }
}

impl Traffic {
    /// Reports this server's usage. It visits every connection, so it belongs on a thread that may block.
    pub(crate) fn usage(
        &self,
        with_watches: impl Fn(&mut dyn FnMut(&WatchTable)),
        now_us: u64,
    ) -> Usage {
        let accounts: Vec<Arc<Account>> = {
            let accounts = self.accounts.lock();
            let all = accounts.open.values().chain(&accounts.closed);
            all.cloned().collect()
        };
        let mut watches = Vec::new();
        for some in accounts.chunks(COUNTED_AT_ONCE) {
            with_watches(&mut |table| watches.extend(some.iter().map(|it| it.watches(table))));
        }
        let clients = accounts.iter().zip(watches);
        let clients = clients.filter_map(|(account, watches)| line_of(account, watches, now_us));
        let namespaces = self.namespaces.read(now_us).into_iter();
        let namespaces = namespaces.filter(|(_, rates, _)| *rates != Rates::default());
        let namespaces = namespaces.map(|(name, rates, _)| NamespaceUsage {
            namespace: (*name).to_owned(),
            rates,
        });
        let mut usage = Usage::merged([Usage {
            clients: clients.collect(),
            namespaces: namespaces.collect(),
            missing_servers: Vec::new(),
        }]);
        usage.clients.truncate(LINES_MAX);
        usage.namespaces.truncate(LINES_MAX);
        usage
    }
}

fn line_of(account: &Account, watches: u64, now_us: u64) -> Option<ClientUsage> {
    let (rates, has_session) = account.activity(now_us);
    // An unspecified address is the server's own session, which stores the limits.
    if !has_session && rates == Rates::default() || account.address.is_unspecified() {
        return None;
    }
    let identities = account.identities();
    let users = identities.iter().filter_map(user_of);
    let users: Vec<String> = users
        .map(|(scheme, name)| format!("{scheme}:{name}"))
        .collect();
    Some(ClientUsage {
        address: account.address.to_string(),
        user: users.join(", ").chars().take(USER_CHARS_MAX).collect(),
        protocol: match account.protocol {
            Protocol::ZooKeeper(_) => "zookeeper".to_owned(),
            Protocol::Etcd => "etcd".to_owned(),
        },
        sessions: has_session.into(),
        watches,
        rates,
    })
}
