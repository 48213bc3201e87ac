//! Checks that a restore fits the limits that it shares with other clients, before its first write.
//!
//! A restore that stops at a limit leaves its own data half restored, and no capacity for the writes of others.

use std::collections::BTreeMap;

use quorate_etcd::wire::{CapacityResponse, Empty, StatusResponse};
use quorate_state::VERSION_BYTES;

use super::key_writes::Write;
use super::tree_plan::Plan;
use crate::online::counters::parent_of;
use crate::online::ensemble::Ensemble;
use crate::online::etcd::{Etcd, is_unimplemented};
use crate::online::verb::*;
use crate::online::znode::quota::hard_limits;

/// What a znode takes in memory beside its name and data.
const ZNODE_BYTES: u64 = 100;
/// A restore leaves other clients as much as it takes itself, up to one part in this many of the quota.
const QUOTA_SHARE_KEPT: u64 = 20;

fn kib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 10)
}

/// Returns why `bytes` of new data do not fit the ensemble's capacity, if they do not.
fn memory_shortage(bytes: u64, free_bytes: Option<u64>) -> Option<String> {
    // The allocator rounds sizes up.
    let needed = bytes + bytes / 8;
    let free = free_bytes.filter(|free| needed > *free)?;
    Some(format!(
        "the restore needs {} KiB of the ensemble's capacity, and {} KiB are free: delete other data, enlarge the servers, or restore less",
        kib(needed),
        kib(free)
    ))
}

/// A sum, and the highest value that it has had.
#[derive(Clone, Copy, Default)]
struct Peak {
    sum: i64,
    highest: u64,
}

impl Peak {
    fn plus(self, amount: i64) -> Self {
        let sum = self.sum + amount;
        let highest = self.highest.max(sum.max(0).unsigned_abs());
        Self { sum, highest }
    }
}

/// Returns why the znodes cannot be restored, if they cannot.
pub(super) async fn of_tree(client: &Client, plan: &Plan) -> Result<Option<String>, Error> {
    let growing = plan.growth();
    if !growing
        .clone()
        .any(|(_, (count, bytes))| count > 0 || bytes > 0)
    {
        return Ok(None);
    }
    let Some(ensemble) = Ensemble::read(client).await? else {
        return Ok(None);
    };
    if ensemble.enforces_quotas {
        let limits = hard_limits(&client.at_root()).await?;
        let mut added: BTreeMap<&str, (Peak, Peak)> = BTreeMap::new();
        for (path, (count, bytes)) in growing.clone() {
            // Only the deepest quota counts a znode.
            let path = client.chroot().absolute(path);
            let mut ancestors = std::iter::successors(Some(&*path), |path| parent_of(path));
            if let Some((top, _)) = ancestors.find_map(|it| limits.get_key_value(it)) {
                let sums = added.entry(top).or_default();
                *sums = (sums.0.plus(count), sums.1.plus(bytes));
            }
        }
        for (top, (count, bytes)) in added {
            let [count_left, bytes_left] = limits[top];
            for (added, left, unit) in [
                (count.highest, count_left, "znodes"),
                (bytes.highest, bytes_left, "bytes"),
            ] {
                if added > left {
                    return Ok(Some(format!(
                        "the restore adds {added} {unit}, and the hard quota of {top} allows {left} more: raise it with \
                         'quorate quota set'"
                    )));
                }
            }
        }
    }
    let name_bytes = |path: &str| path.rsplit('/').next().map_or(0, str::len) as u64;
    let bytes = growing.map(|(path, (count, bytes))| {
        bytes + count * (ZNODE_BYTES + name_bytes(path)).cast_signed()
    });
    let bytes = bytes.fold(Peak::default(), Peak::plus).highest;
    Ok(memory_shortage(bytes, ensemble.free_bytes))
}

/// What the key-value store can still take.
pub(super) struct Store {
    status: StatusResponse,
    /// `None` for etcd.
    capacity: Option<CapacityResponse>,
}

impl Store {
    pub(super) async fn read(etcd: &Etcd) -> Result<Self, Failure> {
        let request = Empty::default();
        let capacity = match etcd.call("/quorate.Restore/Capacity", &request).await {
            Err(failure) if is_unimplemented(&failure) => None,
            capacity => Some(capacity?),
        };
        let status = StatusResponse::default();
        let mut store = Self { status, capacity };
        store.update_quota(etcd).await?;
        Ok(store)
    }

    pub(super) async fn update_quota(&mut self, etcd: &Etcd) -> Result<(), Failure> {
        self.status = etcd
            .call("/etcdserverpb.Maintenance/Status", &Empty::default())
            .await?;
        Ok(())
    }

    fn quota_bytes_of<'a>(&self, writes: impl Iterator<Item = &'a Write>) -> u64 {
        let capacity = self.capacity.as_ref();
        let per_version = capacity.map_or(VERSION_BYTES, |it| {
            it.quota_bytes_per_version.unsigned_abs()
        });
        writes.map(|it| it.bytes() as u64 + per_version).sum()
    }

    /// Returns why these writes would reach the quota, if they would. That raises an alarm, which stops all clients' puts.
    pub(super) fn quota_shortage<'a>(
        &self,
        writes: impl Iterator<Item = &'a Write>,
    ) -> Option<String> {
        let (needed, status) = (self.quota_bytes_of(writes), &self.status);
        let (quota, used) = (
            status.db_size_quota.unsigned_abs(),
            status.db_size.unsigned_abs(),
        );
        let margin = needed.min(quota / QUOTA_SHARE_KEPT);
        let fits = quota == 0 || used + needed + margin <= quota;
        (needed > 0 && !fits).then(|| {
            format!(
                "the restore needs {} KiB of etcd.quotaBytes and leaves {} KiB for other clients, but {} KiB are free: run \
                 'etcdctl compact', which does not affect the history in --from, or raise the quota",
                kib(needed),
                kib(margin),
                kib(quota.saturating_sub(used))
            )
        })
    }

    /// Returns why these writes cannot be made in this order, if they cannot.
    pub(super) fn shortage(&self, writes: &[Write]) -> Option<String> {
        let puts = || writes.iter().filter(|it| it.value.is_some());
        if let Some(why) = self.quota_shortage(puts()) {
            return Some(why);
        }
        let capacity = self.capacity.as_ref()?;
        for limit in &capacity.limits {
            let covered = writes.iter().filter(|it| it.key.starts_with(&limit.prefix));
            let growth = covered.map(|it| match limit.counts_keys {
                true => i64::from(it.value.is_some()) - i64::from(it.mod_revision != 0),
                false => it.growth(),
            });
            let added = growth.fold(Peak::default(), Peak::plus).highest;
            let unit = if limit.counts_keys { "keys" } else { "bytes" };
            if added > limit.left {
                return Some(format!(
                    "the restore adds {added} {unit}, and the limit of the prefix {} allows {} more: raise it with 'quorate \
                     limits set'",
                    String::from_utf8_lossy(&limit.prefix),
                    limit.left
                ));
            }
        }
        // Each key also reserves the memory for its deletion.
        let bytes = puts().map(|it| it.bytes() as u64 + 2 * VERSION_BYTES).sum();
        memory_shortage(bytes, u64::try_from(capacity.free_bytes).ok())
    }
}
