//! Enforces the limits that operators set at run time.
//!
//! Each server checks its own clients before it serves or proposes a request, so limits never affect how a command is
//! applied. A hard limit delays or rejects. A soft limit only counts and logs.

mod policy;
mod stored;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use quorate_protocol::Id;

#[cfg(feature = "http")]
pub(crate) use self::policy::PolicyError;
pub(crate) use self::policy::{PATH, Policy, Resource, Scope, Who, user_of};
pub(crate) use self::stored::{Reservation, Stored};
use super::namespaces::Target;
use crate::system::log_limit::LogLimit;

const SECOND_NS: u64 = 1_000_000_000;
/// After a pause, a scope may use one second's worth of its rate without waiting.
const BURST_NS: u64 = SECOND_NS;
/// A request that needs more than this many seconds of a rate is rejected, or it could block its scope for hours.
const REQUEST_SECONDS_MAX: u64 = 10;
/// A count of sessions or watches is refreshed at least this often while it is used.
const RECOUNT_US: u64 = 1_000_000;
/// A recount visits every connection. The next one waits 1 ms for every this many of them.
const RECOUNTED_PER_MS: usize = 100;
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// A hard limit has rejected a request. The request had no effect.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the limit of {} {} for {} is exceeded", .0.value, .0.resource, .0.scope)]
pub struct LimitExceeded(Arc<Rule>);

/// What a request uses of the rate limits.
#[derive(Debug, Default)]
pub(crate) struct Demand<'a> {
    /// One for each operation. A request without any counts as one operation.
    pub(crate) targets: Vec<Target<'a>>,
    pub(crate) write_bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Limits {
    rules: RwLock<Arc<[Arc<Rule>]>>,
    has_rules: AtomicBool,
    enforces_quotas: AtomicBool,
    pub(super) placing: Mutex<()>,
    /// The stored limits cannot be decoded, so the rules are those from before.
    is_stored_invalid: AtomicBool,
    /// Requests that a rate limit has rejected.
    pub(crate) throttled: AtomicU64,
    /// Requests that have waited for a rate limit.
    pub(crate) delayed: AtomicU64,
}

/// A limit, with its use on this server.
#[derive(Debug)]
pub(crate) struct Rule {
    pub(crate) scope: Scope,
    pub(crate) resource: Resource,
    pub(crate) is_soft: bool,
    pub(crate) value: u64,
    /// Requests that were beyond the limit.
    pub(crate) exceeded: AtomicU64,
    /// For a rate: the time until which the requests so far have used it up.
    used_until_ns: AtomicU64,
    count: Mutex<Count>,
    stored: Mutex<Stored>,
    warnings: LogLimit,
}

/// The sessions or watches of a scope. Their ends are not reported, so they are recounted when the limit may be reached.
#[derive(Debug, Default)]
struct Count {
    counted: u64,
    admitted_since: u64,
    may_recount_us: u64,
    must_recount_us: u64,
}

impl LimitExceeded {
    /// Returns true if the limit is on requests or written bytes per second.
    pub fn is_rate(&self) -> bool {
        matches!(self.0.resource, Resource::Requests | Resource::WriteBytes)
    }
}

impl Limits {
    pub(crate) fn has_rules(&self) -> bool {
        self.has_rules.load(Relaxed)
    }

    pub(crate) fn enforces_quotas(&self) -> bool {
        self.enforces_quotas.load(Relaxed)
    }

    pub(crate) fn rules(&self) -> Arc<[Arc<Rule>]> {
        Arc::clone(&self.rules.read())
    }

    pub(crate) fn is_stored_invalid(&self) -> bool {
        self.is_stored_invalid.load(Relaxed)
    }

    /// Puts the stored limits into force. If they are not valid, the previous ones stay in force.
    pub(crate) fn load(&self, stored: &[u8]) {
        let decoded = Policy::decode(stored);
        self.is_stored_invalid.store(decoded.is_err(), Relaxed);
        let policy = match decoded {
            Ok(policy) => policy,
            Err(error) => {
                let limits = self.rules().len();
                tracing::error!(%error, limits, "{PATH} is not valid, so the limits that were loaded before stay in force: correct or delete it as the superuser");
                return;
            }
        };
        let ignored = self.replace(&policy);
        let (limits, enforce_quotas) = (policy.limits.len(), policy.enforce_quotas);
        tracing::info!(limits, enforce_quotas, "loaded the limits");
        if ignored > 0 {
            tracing::warn!(
                ignored,
                "some limits in {PATH} are not enforced here: they are invalid or need a later release"
            );
        }
    }

    /// Puts a policy into force. Limits that have not changed keep their use. Returns how many entries were ignored.
    pub(crate) fn replace(&self, policy: &Policy) -> usize {
        let mut rules = self.rules.write();
        let entries = policy.limits.iter().take(policy::ENTRIES_MAX);
        let new =
            entries.filter_map(|entry| {
                let (scope, resource) = entry.meaning()?;
                let is_same = |rule: &&Arc<Rule>| {
                    rule.scope == scope
                        && (rule.resource, rule.is_soft, rule.value)
                            == (resource, entry.soft, entry.value)
                };
                let old = rules.iter().find(is_same).cloned();
                Some(old.unwrap_or_else(|| {
                    Arc::new(Rule::new(scope, resource, entry.soft, entry.value))
                }))
            });
        *rules = new.collect();
        self.has_rules.store(!rules.is_empty(), Relaxed);
        self.enforces_quotas.store(policy.enforce_quotas, Relaxed);
        policy.limits.len() - rules.len()
    }

    /// Returns how long a request must wait for the rate limits. A rejected request uses up nothing.
    pub(super) fn pace(
        &self,
        who: Who<'_>,
        demand: &Demand<'_>,
        delay_max_us: u64,
        now_us: u64,
    ) -> Result<u64, LimitExceeded> {
        let (rules, now_ns) = (self.rules.read(), now_us.saturating_mul(1000));
        let charges = rules.iter().map(|rule| (rule, rule.amount(who, demand)));
        let charges: Vec<_> = charges.filter(|(_, amount)| *amount > 0).collect();
        let is_rejected = |(rule, amount): &&(&Arc<Rule>, u64)| {
            let is_too_large = *amount > rule.value.saturating_mul(REQUEST_SECONDS_MAX);
            !rule.is_soft && (is_too_large || rule.delay_us(now_ns) > delay_max_us)
        };
        if let Some((rule, _)) = charges.iter().find(is_rejected) {
            return rule.on_exceeded(who.address).map(|()| 0);
        }
        let mut delay_us = 0;
        for (rule, amount) in charges {
            let own_us = rule.delay_us(now_ns);
            if own_us > 0 && rule.on_exceeded(who.address).is_err() {
                delay_us = delay_us.max(own_us);
            }
            // Excess over a soft limit is not a debt: it stops counting when the rate drops.
            if own_us == 0 || !rule.is_soft {
                rule.charge(amount, now_ns);
            }
        }
        Ok(delay_us.min(delay_max_us))
    }
}

impl Rule {
    fn new(scope: Scope, resource: Resource, is_soft: bool, value: u64) -> Self {
        Self {
            scope,
            resource,
            is_soft,
            value,
            exceeded: AtomicU64::new(0),
            used_until_ns: AtomicU64::new(0),
            count: Mutex::default(),
            stored: Mutex::default(),
            warnings: LogLimit::new(1, WARNING_INTERVAL),
        }
    }

    pub(super) fn applies(&self, resource: Resource, who: Who<'_>) -> bool {
        self.resource == resource && self.scope.covers(who) && !is_exempt(who)
    }

    /// Returns how much of this rate a request uses.
    fn amount(&self, who: Who<'_>, demand: &Demand<'_>) -> u64 {
        let operations = match self.scope.covers(who) {
            true => demand.targets.len().max(1),
            false => {
                let targets = demand.targets.iter();
                targets.filter(|it| self.scope.contains(**it)).count()
            }
        };
        match self.resource {
            _ if operations == 0 || is_exempt(who) => 0,
            Resource::Requests => operations as u64,
            Resource::WriteBytes => demand.write_bytes,
            _ => 0,
        }
    }

    /// A request's own size does not count, so one that is larger than the burst still passes. Later ones wait for it.
    fn delay_us(&self, now_ns: u64) -> u64 {
        let debt_ns = self.used_until_ns.load(Relaxed).saturating_sub(now_ns);
        match self.value {
            0 => u64::MAX,
            _ => debt_ns.saturating_sub(BURST_NS).div_ceil(1000),
        }
    }

    fn charge(&self, amount: u64, now_ns: u64) {
        let cost_ns = amount.saturating_mul(SECOND_NS) / self.value.max(1);
        let cost_ns = cost_ns.min(REQUEST_SECONDS_MAX * SECOND_NS);
        let later = |until_ns: u64| until_ns.max(now_ns).saturating_add(cost_ns);
        self.used_until_ns.update(Relaxed, Relaxed, later);
    }

    /// Admits `more` sessions or watches. `recount` returns how many there are, and how many connections it has visited.
    pub(super) fn admit(
        self: &Arc<Self>,
        more: u64,
        address: IpAddr,
        now_us: u64,
        recount: impl FnOnce() -> (u64, usize),
    ) -> Result<(), LimitExceeded> {
        let mut count = self.count.lock();
        let may_be_full = count.counted + count.admitted_since + more > self.value;
        if now_us >= count.must_recount_us || may_be_full && now_us >= count.may_recount_us {
            let (counted, visited) = recount();
            *count = Count {
                counted,
                admitted_since: 0,
                may_recount_us: now_us + (visited / RECOUNTED_PER_MS) as u64 * 1000,
                must_recount_us: now_us + RECOUNT_US,
            };
        }
        if count.counted + more > self.value {
            self.on_exceeded(address)?;
        }
        count.admitted_since += more;
        Ok(())
    }

    /// Counts and logs a request that is beyond the limit. Fails if the limit is hard.
    fn on_exceeded(self: &Arc<Self>, client: IpAddr) -> Result<(), LimitExceeded> {
        self.exceeded.fetch_add(1, Relaxed);
        let exceeded = LimitExceeded(Arc::clone(self));
        if let Some(left_out) = self.warnings.next() {
            let effect = match self.is_soft {
                true => "it is a soft limit, so requests are still served",
                false if exceeded.is_rate() => "requests are delayed or rejected",
                false => "requests are rejected",
            };
            tracing::warn!(%client, left_out, "{exceeded}: {effect}; see `quorate limits`");
        }
        match self.is_soft {
            true => Ok(()),
            false => Err(exceeded),
        }
    }
}

/// No limit applies to the superuser, so that an operator can always undo one.
fn is_exempt(who: Who<'_>) -> bool {
    who.identities.iter().any(Id::is_superuser)
}
