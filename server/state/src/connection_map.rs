//! Maps by connection.

use std::hash::{BuildHasherDefault, Hasher};

use hashbrown::HashMap;

use crate::digest;

/// Values that a server keeps for each of its connections, by the connection's number.
pub type ConnectionMap<V> = HashMap<u64, V, BuildHasherDefault<NumberHasher>>;

/// Hashes the numbers of connections. The server chooses these, so clients cannot make them
/// collide.
#[derive(Clone, Copy, Debug, Default)]
pub struct NumberHasher(u64);

impl Hasher for NumberHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64((*byte).into());
        }
    }

    fn write_u64(&mut self, number: u64) {
        // An odd number without a pattern: the fractional part of the golden ratio.
        self.0 = digest::fold(self.0 ^ number, 0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
