//! The replay cache: the authenticators that were accepted and are still within the clock skew.
//!
//! Only authenticated clients add entries. The cache never forgets an authenticator in a way that would admit it again.

use std::collections::{BTreeSet, HashMap};

use sha2::{Digest as _, Sha256};

use crate::principal::Principal;

/// Beyond this, a client's oldest entry is dropped, and its authenticators up to that time are rejected. A client that
/// floods the cache therefore affects only itself.
const PER_CLIENT_MAX: usize = 4096;
/// Beyond this, logins are rejected until entries expire. An entry takes about 40 bytes.
const ENTRIES_MAX: usize = 1 << 18;
const SWEEP_INTERVAL_US: u64 = 10_000_000;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    Replayed,
    Full,
}

#[derive(Debug, Default)]
pub(crate) struct ReplayCache {
    clients: HashMap<Principal, Seen>,
    entries: usize,
    swept_us: i64,
}

#[derive(Debug, Default)]
struct Seen {
    /// The time and a hash of each authenticator.
    authenticators: BTreeSet<(i64, [u8; 16])>,
    dropped_until_us: Option<i64>,
}

impl ReplayCache {
    /// Drops entries from before `oldest_us`, which the check of the clock skew rejects anyway.
    pub(crate) fn sweep(&mut self, oldest_us: i64) {
        if oldest_us.abs_diff(self.swept_us) < SWEEP_INTERVAL_US {
            return;
        }
        self.swept_us = oldest_us;
        self.entries = 0;
        self.clients.retain(|_, seen| {
            seen.authenticators = seen.authenticators.split_off(&(oldest_us, [0; 16]));
            self.entries += seen.authenticators.len();
            !seen.authenticators.is_empty()
        });
    }

    pub(crate) fn admit(
        &mut self,
        client: &Principal,
        time_us: i64,
        ciphertext: &[u8],
    ) -> Result<(), Rejection> {
        if self.entries >= ENTRIES_MAX {
            return Err(Rejection::Full);
        }
        let mut hash = [0; 16];
        hash.copy_from_slice(&Sha256::digest(ciphertext)[..16]);
        let seen = self.clients.entry(client.clone()).or_default();
        if Some(time_us) <= seen.dropped_until_us || !seen.authenticators.insert((time_us, hash)) {
            return Err(Rejection::Replayed);
        }
        if seen.authenticators.len() > PER_CLIENT_MAX {
            seen.dropped_until_us = seen.authenticators.pop_first().map(|(time_us, _)| time_us);
        } else {
            self.entries += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(name: &str) -> Principal {
        Principal::parse(name, Some("R")).expect("a valid name")
    }

    #[test]
    fn a_flood_from_one_client_admits_no_replay_and_affects_no_other_client() {
        let (mut cache, flooder) = (ReplayCache::default(), client("flooder"));
        for time_us in 1..=5000 {
            assert_eq!(cache.admit(&flooder, time_us, b"x"), Ok(()));
        }
        assert_eq!(cache.entries, PER_CLIENT_MAX);
        for time_us in [1, 904, 905, 5000] {
            let replayed = cache.admit(&flooder, time_us, b"x");
            assert_eq!(replayed, Err(Rejection::Replayed));
        }
        assert_eq!(cache.admit(&client("other"), 1, b"y"), Ok(()));
    }

    #[test]
    fn a_full_cache_rejects_logins_until_its_entries_expire() {
        let (mut cache, alice) = (ReplayCache::default(), client("alice"));
        assert_eq!(cache.admit(&alice, 1, b"x"), Ok(()));
        cache.entries = ENTRIES_MAX;
        assert_eq!(cache.admit(&alice, 2, b"y"), Err(Rejection::Full));
        cache.sweep(60_000_000);
        assert!(cache.clients.is_empty());
        assert_eq!(cache.admit(&alice, 60_000_001, b"y"), Ok(()));
    }
}
