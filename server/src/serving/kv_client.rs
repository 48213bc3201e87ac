//! The way in for a connection of the etcd API: the same limits, fairness and usage reports as for ZooKeeper clients.

use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_protocol::Id;
use quorate_state::State;
use quorate_state::kv::{Answer, Caller, Op, Request, Store};

use super::capacity::{Allowance, NoRoom, WindowShare, growth};
use super::kv::KvError;
use super::kv::{PATIENCE, Writer};
use super::memory::{ETCD_WATCH_BYTES, LowMemory, MemoryClaim, POLL_INTERVAL};
use super::node::Node;
use crate::traffic::limits::{Demand, Reservation, Resource};
use crate::traffic::namespaces::Target;
use crate::traffic::{Account, Client, LimitExceeded, Protocol, targets};

/// Calls are independent, so one that waits for a rate limit delays no keep-alive.
const DELAY_MAX_US: u64 = 1_000_000;
/// Releases of locks that bypass the limits, for each connection. Further ones are checked like other writes.
const RELEASES_PER_SECOND: usize = 1_000;
const SCHEME: &str = "etcd";

/// One connection to the key-value store. It counts as a session from its first call until it is dropped.
#[derive(Debug)]
pub struct KvClient {
    server: Arc<Node>,
    client: Client,
    allowance: Allowance,
}

/// A write that the limits have admitted, for [`KvClient::write`].
#[derive(Debug)]
pub struct AdmittedWrite {
    caller: Caller,
    request: Request,
    _reservation: Reservation,
    growth_bytes: u64,
    window_share: WindowShare,
}

/// Counts one watch against the limits until it is dropped.
#[derive(Debug)]
pub struct AdmittedWatch(Arc<Account>);

impl Drop for AdmittedWatch {
    fn drop(&mut self) {
        self.0.etcd_watches.fetch_sub(1, Relaxed);
    }
}

fn identities_of(caller: &Caller) -> Vec<Id> {
    Vec::from_iter(caller.user().map(|user| Id::new(SCHEME, user)))
}

fn keys_of(request: &Request) -> Vec<Target<'_>> {
    let mut keys = Vec::new();
    if let Request::Op(op) = request {
        targets::add_keys(op, &mut keys);
    }
    keys
}

impl KvClient {
    pub fn connect(server: Arc<Node>, address: IpAddr) -> Self {
        let client = server.traffic.connect(address, Protocol::Etcd);
        Self {
            server,
            client,
            allowance: Allowance::default(),
        }
    }

    /// Notes who makes a call. The connection counts for the last user that it has named.
    pub fn on_call(&self, caller: &Caller) {
        if !self.client.has_session_of(caller.user()) {
            let (identities, now_us) = (identities_of(caller).into(), self.now_us());
            // Without a place, the connection's requests are rejected one by one.
            self.client.open_session(identities, false, now_us).ok();
        }
    }

    /// Waits until the limits admit a read, which is `op` or is about no key.
    ///
    /// # Errors
    ///
    /// [`LimitExceeded`].
    pub async fn admit_read(&self, caller: &Caller, op: Option<&Op>) -> Result<(), LimitExceeded> {
        if !self.server.traffic.limits.has_rules() {
            return Ok(());
        }
        let mut demand = Demand::default();
        if let Some(op) = op {
            targets::add_keys(op, &mut demand.targets);
        }
        self.pace(caller, &demand).await
    }

    /// Counts a read that has returned this many bytes.
    pub fn count_read(&self, op: Option<&Op>, bytes: usize) {
        let mut keys = Vec::new();
        if let Some(op) = op {
            targets::add_keys(op, &mut keys);
        }
        let account = self.client.account();
        account.count_read(keys.first().copied(), bytes, self.now_us());
    }

    /// Checks that the server is far enough from its memory limit.
    ///
    /// # Errors
    ///
    /// [`LowMemory`].
    pub fn claim_memory(&self, claim: MemoryClaim) -> Result<(), LowMemory> {
        let (backstop, watches) = (&self.server.backstop, &self.client.account().etcd_watches);
        match claim {
            MemoryClaim::Client => {
                let held = || watches.load(Relaxed) * ETCD_WATCH_BYTES;
                backstop.claim_watch(ETCD_WATCH_BYTES, &self.allowance, held)
            }
            claim => backstop.claim(claim),
        }
    }

    /// Resolves when the server can afford this connection's buffers, which it allocates for the first request. Cancel safe.
    pub async fn until_buffers_fit(&self) {
        while !self.server.backstop.admits_buffers() && !self.server.connections.are_few() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the window for writes that add data has room for `write`. `copied_bytes` are those of existing values that it
    /// stores again. [`KvClient::claim_growth`] must follow. Cancel safe.
    ///
    /// # Errors
    ///
    /// [`KvError::Busy`]: the window has not drained in time, as without a quorum.
    pub async fn enter_window(
        &self,
        write: &mut AdmittedWrite,
        copied_bytes: u64,
    ) -> Result<(), KvError> {
        let bytes = growth::of_kv_request(&write.request).saturating_add(copied_bytes);
        let (guard, sizes) = (&self.server.capacity, (self.server.stored_bytes(), bytes));
        write.growth_bytes = bytes;
        write.window_share = match guard.try_enter(sizes, || self.purpose_of(&write.request, bytes))
        {
            Some(share) => share,
            None => Box::pin(tokio::time::timeout(PATIENCE, guard.enter(sizes)))
                .await
                .map_err(|_| KvError::Busy)?,
        };
        Ok(())
    }

    /// Checks that there is room for what a write adds to the store. Deletes and keep-alives always pass.
    ///
    /// # Errors
    ///
    /// [`NoRoom`].
    pub fn claim_growth(&self, write: &AdmittedWrite) -> Result<(), NoRoom> {
        let purpose = || self.purpose_of(&write.request, write.growth_bytes);
        self.server
            .claim_growth(write.growth_bytes, &self.allowance, purpose)
    }

    /// Resolves when writes are about to be refused, and much of the data that a download still refers to may have been compacted since this
    /// call. The client sets the pace of a download, so writes cannot wait for it. Cancel safe.
    pub async fn until_download_keeps_too_much(&self) {
        let (server, backstop) = (&self.server, &self.server.backstop);
        let look = |state: &State| (state.kv().map(Store::compacted), state.freed_bytes());
        let (compacted_before, freed_before) = server.replica.inspect(look);
        // Only a compaction frees what the download refers to. The count also includes znodes.
        let has_freed_much = || {
            let (compacted, freed) = server.replica.inspect(look);
            compacted != compacted_before
                && freed.saturating_sub(freed_before) > backstop.kept_for_locks().unsigned_abs()
        };
        while !(backstop.is_nearly_short() && has_freed_much()) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn purpose_of(&self, request: &Request, bytes: u64) -> growth::Purpose {
        let purpose = |store: &_| growth::purpose_of_kv_request(request, bytes, store);
        let purpose = self.server.inspect_kv(purpose);
        purpose.unwrap_or(growth::Purpose::Data)
    }

    /// Estimates how much data can still be added. `None` if nothing limits that.
    pub fn free_bytes(&self) -> Option<u64> {
        self.server.free_bytes()
    }

    /// Lists the hard limits on what is stored under a prefix: the prefix, whether it counts keys or else bytes, and how many
    /// more it allows.
    pub fn prefix_limits(&self) -> Vec<(Bytes, bool, u64)> {
        let rules = self.server.traffic.limits.rules();
        let limits = rules
            .iter()
            .filter(|rule| !rule.is_soft)
            .filter_map(|rule| {
                let prefix = rule.stored_keys()?.key;
                self.server.inspect_kv(|store| rule.follow(store)).ok();
                let left = rule.value.saturating_sub(rule.stored_amount()?);
                Some((prefix, rule.resource == Resource::Keys, left))
            });
        limits.collect()
    }

    /// Admits one more watch.
    ///
    /// # Errors
    ///
    /// [`LimitExceeded`].
    pub fn admit_watch(&self, caller: &Caller) -> Result<AdmittedWatch, LimitExceeded> {
        let (identities, account) = (identities_of(caller), self.client.account());
        let admitted = || {
            account.etcd_watches.fetch_add(1, Relaxed);
            AdmittedWatch(Arc::clone(account))
        };
        if !self.client.has_watch_limit(&identities) {
            return Ok(admitted());
        }
        self.server.replica.inspect_watches(|table| {
            let checked = self
                .client
                .admit_watches(1, &identities, table, self.now_us());
            checked.inspect_err(|_| account.count_limited(self.now_us()))?;
            Ok(admitted())
        })
    }

    /// Waits until the limits admit a write. Keep-alives and releases of locks always pass.
    ///
    /// # Errors
    ///
    /// [`LimitExceeded`].
    pub async fn admit_write(
        &self,
        caller: Caller,
        request: Request,
    ) -> Result<AdmittedWrite, LimitExceeded> {
        let (server, mut reservation) = (&self.server, Reservation::default());
        let limits = &server.traffic.limits;
        let is_exempt = || {
            matches!(request, Request::Renew { .. })
                || server.inspect_kv(|store| targets::is_kv_release(&request, store)) == Ok(true)
                    && self
                        .client
                        .admit_release(RELEASES_PER_SECOND, self.now_us())
        };
        if limits.has_rules() && !is_exempt() {
            let demand = Demand {
                targets: keys_of(&request),
                write_bytes: request.bytes_put(),
            };
            self.pace(&caller, &demand).await?;
            let address = self.client.who(&[]).address;
            if let Request::Op(op) = &request
                && let Ok(reserved) = server.inspect_kv(|store| limits.reserve(store, op, address))
            {
                let account = self.client.account();
                reservation = reserved.inspect_err(|_| account.count_limited(self.now_us()))?;
            }
        }
        Ok(AdmittedWrite {
            caller,
            request,
            _reservation: reservation,
            growth_bytes: 0,
            window_share: None,
        })
    }

    /// Like `Node::write_kv_while`, but shares the write path fairly with
    /// other connections.
    ///
    /// # Errors
    ///
    /// [`KvError`].
    pub async fn write(&self, waits: Weak<()>, write: AdmittedWrite) -> Result<Answer, KvError> {
        let AdmittedWrite {
            caller,
            request,
            _reservation,
            window_share,
            ..
        } = write;
        let (keys, bytes) = (keys_of(&request), request.bytes_put());
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        let account = self.client.account();
        let uncounted = account.count_write(keys.first().copied(), bytes, self.now_us());
        // Keep-alives must be on time, however many a connection has.
        let is_queued = !matches!(request, Request::Renew { .. });
        let writer = is_queued.then_some(Writer {
            client: &self.client,
            operations: keys.len(),
            window_share,
        });
        let written = self.server.write_kv_as(writer, waits, caller, request);
        let answer = written.await?;
        if let Some(write) = uncounted {
            account.count_applied(&write, self.now_us());
        }
        Ok(answer)
    }

    async fn pace(&self, caller: &Caller, demand: &Demand<'_>) -> Result<(), LimitExceeded> {
        let (identities, now_us) = (identities_of(caller), self.now_us());
        let delay_us = self.client.admit(&identities, demand, DELAY_MAX_US, now_us);
        if !matches!(delay_us, Ok(0)) {
            self.client.count_limited(&delay_us, now_us);
            tokio::time::sleep(Duration::from_micros(delay_us?)).await;
        }
        Ok(())
    }

    fn now_us(&self) -> u64 {
        self.server.clock.monotonic_us()
    }
}
