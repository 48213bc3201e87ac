//! The addresses of this server's peers.
//!
//! Addresses come from the `server.N` lines of this server's configuration file. The replicated
//! membership adds addresses that were set by a `reconfig` or by other servers' lines, but only if
//! this server's own address matches the membership. No other address is ever dialled: a copy of an
//! ensemble's data that is started elsewhere with its own lines must not reach the original
//! ensemble.

use std::collections::BTreeMap;

use parking_lot::RwLock;

/// The configured and replicated addresses of each peer. Addresses are `host:port`, and a server
/// may have several.
#[derive(Debug, Default)]
pub struct AddressBook {
    listed: RwLock<BTreeMap<u64, Vec<String>>>,
    agreed: RwLock<BTreeMap<u64, String>>,
}

impl AddressBook {
    /// Creates an address book from the addresses in the configuration.
    pub fn new(listed: BTreeMap<u64, Vec<String>>) -> Self {
        Self {
            listed: RwLock::new(listed),
            agreed: RwLock::default(),
        }
    }

    /// Replaces the configured addresses after the file has changed.
    pub(crate) fn set_listed(&self, addresses: BTreeMap<u64, Vec<String>>) {
        *self.listed.write() = addresses;
    }

    /// Sets the addresses from the replicated membership.
    pub(crate) fn set_agreed(&self, addresses: BTreeMap<u64, String>) {
        *self.agreed.write() = addresses;
    }

    /// Addresses to try, in this order. Empty if none is known.
    pub fn addresses(&self, server: u64) -> Vec<String> {
        let mut addresses = self.listed.read().get(&server).cloned().unwrap_or_default();
        if let Some(address) = self.agreed.read().get(&server)
            && !addresses.contains(address)
        {
            addresses.push(address.clone());
        }
        addresses
    }

    /// Whether there is an address for `server`.
    pub(crate) fn knows(&self, server: u64) -> bool {
        self.listed.read().contains_key(&server) || self.agreed.read().contains_key(&server)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_addresses_precede_replicated_ones() {
        let listed = BTreeMap::from([(1, vec!["a:1".to_owned(), "b:1".to_owned()])]);
        let book = AddressBook::new(listed);
        assert!(!book.knows(2));
        book.set_agreed(BTreeMap::from([
            (1, "c:1".to_owned()),
            (2, "d:1".to_owned()),
        ]));
        assert_eq!(book.addresses(1), ["a:1", "b:1", "c:1"]);
        assert_eq!(book.addresses(2), ["d:1"]);
        book.set_agreed(BTreeMap::new());
        assert_eq!(book.addresses(2), Vec::<String>::new());
        assert_eq!(book.addresses(1), ["a:1", "b:1"]);
    }
}
