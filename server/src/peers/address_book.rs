//! The addresses of the other servers.
//!
//! They come from the `server.N` lines of this server's own file. A member without a line here is
//! looked for at the address that the ensemble has for it, set by a `reconfig` or by other servers'
//! lines, but only if this server is itself where the ensemble has it. No other address is ever
//! dialled: a copy of an ensemble's data that is started elsewhere with its own lines must not find
//! the original ensemble.

use std::collections::BTreeMap;

use parking_lot::RwLock;

/// See the module's header. Addresses are `host:port`, and a server may have several.
#[derive(Debug, Default)]
pub struct AddressBook {
    listed: RwLock<BTreeMap<u64, Vec<String>>>,
    agreed: RwLock<BTreeMap<u64, String>>,
}

impl AddressBook {
    /// Begins with the addresses in the configuration.
    pub fn new(listed: BTreeMap<u64, Vec<String>>) -> Self {
        Self {
            listed: RwLock::new(listed),
            agreed: RwLock::default(),
        }
    }

    /// The lines of the file have changed.
    pub(crate) fn set_listed(&self, addresses: BTreeMap<u64, Vec<String>>) {
        *self.listed.write() = addresses;
    }

    /// Sets the ensemble's addresses for its members.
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
    fn the_lines_of_the_file_come_first_and_what_was_agreed_on_adds_to_them() {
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
