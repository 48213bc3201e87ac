//! One connection's part in the traffic: who it is, and what it uses.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use parking_lot::Mutex;
use quorate_protocol::Id;
use quorate_state::WatchTable;

use super::Traffic;
use super::fairness::{Load, Turn, Writer};
use super::limits::{Demand, LimitExceeded, Resource, Rule, Scope, Who};
use super::meter::{Access, Meter, Rates};
use super::namespaces::{Namespace, Namespaces, Target, UncountedWrite};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// With the connection's number in the table of watches.
    ZooKeeper(u64),
    Etcd,
}

/// A registered connection. Dropping it frees its places under the session limits.
#[derive(Debug)]
pub(crate) struct Client {
    traffic: Arc<Traffic>,
    account: Arc<Account>,
}

/// The part of a [`Client`] that others read.
#[derive(Debug)]
pub(crate) struct Account {
    pub(super) id: u64,
    pub(super) address: IpAddr,
    pub(super) protocol: Protocol,
    pub(super) writer: Arc<Writer>,
    pub(crate) etcd_watches: AtomicU64,
    namespaces: Arc<Namespaces>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    identities: Arc<[Id]>,
    address_place: Place,
    user_place: Place,
    /// The end of the current second, and how many releases may still bypass the limits in it.
    releases: (u64, usize),
    meter: Meter,
    namespace: Option<Arc<Namespace>>,
}

/// A connection's standing under the session limits of one kind of scope.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Place {
    /// It has no session.
    #[default]
    None,
    Wanted,
    Held,
}

impl State {
    fn place_in(&self, scope: &Scope) -> Place {
        match scope {
            Scope::User(_) => self.user_place,
            _ => self.address_place,
        }
    }
}

impl Account {
    pub(super) fn new(
        id: u64,
        address: IpAddr,
        protocol: Protocol,
        namespaces: Arc<Namespaces>,
    ) -> Self {
        Self {
            id,
            address: address.to_canonical(),
            protocol,
            writer: Arc::new(Writer::new(id)),
            etcd_watches: AtomicU64::new(0),
            namespaces,
            state: Mutex::default(),
        }
    }

    pub(crate) fn count_read(&self, target: Option<Target<'_>>, bytes: usize, now_us: u64) {
        self.count(target, (Access::Read, bytes as u64), now_us);
    }

    /// Counts a write before it is proposed. Pass the result to [`Account::count_applied`] if the write succeeds.
    pub(crate) fn count_write(
        &self,
        target: Option<Target<'_>>,
        bytes: usize,
        now_us: u64,
    ) -> Option<UncountedWrite> {
        self.count(target, (Access::Write, bytes as u64), now_us)
    }

    pub(crate) fn count_applied(&self, write: &UncountedWrite, now_us: u64) {
        self.namespaces.count_applied(write, now_us);
    }

    fn count(
        &self,
        target: Option<Target<'_>>,
        request: (Access, u64),
        now_us: u64,
    ) -> Option<UncountedWrite> {
        let mut state = self.state.lock();
        state.meter.at(now_us).add_request(request.0, request.1);
        self.namespaces
            .count(&mut state.namespace, target?, request, now_us)
    }

    /// Counts a request that a hard limit has delayed or rejected.
    pub(crate) fn count_limited(&self, now_us: u64) {
        self.state.lock().meter.at(now_us).limited_per_second += 1;
    }

    pub(crate) fn identities(&self) -> Arc<[Id]> {
        Arc::clone(&self.state.lock().identities)
    }

    /// Returns the rates, and whether the connection has a session.
    pub(super) fn activity(&self, now_us: u64) -> (Rates, bool) {
        let state = self.state.lock();
        let has_session = state.address_place == Place::Held;
        (state.meter.last_second(now_us), has_session)
    }

    /// Returns true if the connection has made any request.
    pub(super) fn close(&self) -> bool {
        let mut state = self.state.lock();
        (state.address_place, state.user_place) = (Place::None, Place::None);
        state.namespace = None;
        !state.meter.is_unused()
    }

    pub(super) fn watches(&self, table: &WatchTable) -> u64 {
        match self.protocol {
            Protocol::ZooKeeper(number) => table.count_of(number) as u64,
            Protocol::Etcd => self.etcd_watches.load(Relaxed),
        }
    }

    /// Returns `None` if the connection is not in the scope.
    fn standing_in(&self, scope: &Scope) -> Option<Place> {
        let state = self.state.lock();
        let who = Who {
            address: self.address,
            identities: &state.identities,
        };
        scope.covers(who).then(|| state.place_in(scope))
    }
}

impl Client {
    pub(super) fn new(traffic: Arc<Traffic>, account: Arc<Account>) -> Self {
        Self { traffic, account }
    }

    pub(crate) fn account(&self) -> &Arc<Account> {
        &self.account
    }

    /// Takes places under the session limits. An `exempt` connection takes them even beyond a limit.
    ///
    /// A connection that is refused a place asks again with each request.
    pub(crate) fn open_session(
        &self,
        identities: Arc<[Id]>,
        exempt: bool,
        now_us: u64,
    ) -> Result<(), LimitExceeded> {
        let place = if exempt { Place::Held } else { Place::Wanted };
        let mut state = self.account.state.lock();
        if state.address_place != Place::Held {
            state.address_place = place;
        }
        if state.user_place != Place::Held || state.identities != identities {
            state.user_place = place;
        }
        state.identities = identities;
        drop(state);
        self.take_places(now_us)
    }

    /// Returns true if the connection has asked for a session, and `user` is `None` or the one that it counts for.
    pub(crate) fn has_session_of(&self, user: Option<&str>) -> bool {
        let state = self.account.state.lock();
        let is_user = |user: &str| state.identities.iter().any(|id| id.id == user);
        state.address_place != Place::None && user.is_none_or(is_user)
    }

    fn take_places(&self, now_us: u64) -> Result<(), LimitExceeded> {
        for is_user in [false, true] {
            let place = |state: &State| match is_user {
                true => state.user_place,
                false => state.address_place,
            };
            if place(&self.account.state.lock()) != Place::Wanted {
                continue;
            }
            let identities = self.account.identities();
            let rules = self.traffic.limits.rules();
            let applies = |rule: &&Arc<Rule>| {
                rule.applies(Resource::Sessions, self.who(&identities))
                    && matches!(rule.scope, Scope::User(_)) == is_user
            };
            // Until the place is noted, a recount by another connection would miss it.
            let _one_at_a_time = self.traffic.limits.placing.lock();
            for rule in rules.iter().filter(applies) {
                let holds = |account: &Account| {
                    u64::from(account.standing_in(&rule.scope) == Some(Place::Held))
                };
                rule.admit(1, self.account.address, now_us, || self.traffic.sum(holds))?;
            }
            let mut state = self.account.state.lock();
            match is_user {
                true => state.user_place = Place::Held,
                false => state.address_place = Place::Held,
            }
        }
        Ok(())
    }

    /// Checks a request against the session and rate limits. Returns how long it must wait, at most `delay_max_us`.
    pub(crate) fn admit(
        &self,
        identities: &[Id],
        demand: &Demand<'_>,
        delay_max_us: u64,
        now_us: u64,
    ) -> Result<u64, LimitExceeded> {
        self.take_places(now_us)?;
        let limits = &self.traffic.limits;
        limits.pace(self.who(identities), demand, delay_max_us, now_us)
    }

    /// Counts a request that has been delayed or rejected with this result of [`Client::admit`].
    pub(crate) fn count_limited(&self, admitted: &Result<u64, LimitExceeded>, now_us: u64) {
        self.account.count_limited(now_us);
        let limits = &self.traffic.limits;
        let counter = match admitted {
            Ok(_) => &limits.delayed,
            Err(exceeded) if exceeded.is_rate() => &limits.throttled,
            Err(_) => return,
        };
        counter.fetch_add(1, Relaxed);
    }

    pub(crate) fn has_watch_limit(&self, identities: &[Id]) -> bool {
        let applies = |rule: &Arc<Rule>| rule.applies(Resource::Watches, self.who(identities));
        self.traffic.limits.rules().iter().any(applies)
    }

    /// Checks `more` watches against the watch limits.
    pub(crate) fn admit_watches(
        &self,
        more: u64,
        identities: &[Id],
        table: &WatchTable,
        now_us: u64,
    ) -> Result<(), LimitExceeded> {
        for rule in self.traffic.limits.rules().iter() {
            if rule.applies(Resource::Watches, self.who(identities)) {
                let watches = |account: &Account| match account.standing_in(&rule.scope) {
                    Some(_) => account.watches(table),
                    None => 0,
                };
                rule.admit(more, self.account.address, now_us, || {
                    self.traffic.sum(watches)
                })?;
            }
        }
        Ok(())
    }

    /// Returns true if a release of a lock may bypass the limits. `per_second` bounds how many may, because a release that
    /// fails can be repeated for ever.
    pub(crate) fn admit_release(&self, per_second: usize, now_us: u64) -> bool {
        let mut state = self.account.state.lock();
        let (until_us, left) = &mut state.releases;
        if now_us >= *until_us {
            (*until_us, *left) = (now_us + 1_000_000, per_second);
        }
        let is_admitted = *left > 0;
        *left = left.saturating_sub(1);
        is_admitted
    }

    /// Queues a write behind those that it has to share the write path with.
    pub(crate) fn write_turn(&self, load: Load, now_us: u64) -> Turn {
        let fairness = &self.traffic.fairness;
        fairness.enter(&self.account.writer, load, now_us)
    }

    /// The number tells this connection from the others of one run of this server.
    pub(crate) fn address_and_number(&self) -> (IpAddr, u64) {
        (self.account.address, self.account.id)
    }

    pub(crate) fn who<'a>(&self, identities: &'a [Id]) -> Who<'a> {
        let address = self.account.address;
        Who {
            address,
            identities,
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.traffic.disconnect(&self.account);
    }
}
