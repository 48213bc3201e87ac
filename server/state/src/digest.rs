//! Hashes that every replica, every release and every machine computes alike.
//!
//! They serve two ends: finding a znode by its path, and the digest by which replicas prove that
//! they agree. Neither is a defence against somebody who looks for collisions: one costs a few more
//! comparisons, the other hides nothing from an honest replica. std's hashers promise no stability
//! from release to release.

/// The subject of a fact, so that equal words in different facts count differently.
#[derive(Clone, Copy)]
pub(crate) enum Fact {
    Znode = 1,
    ChildList = 2,
    Session = 3,
    Quota = 4,
    Acl = 5,
    Incarnation = 6,
    Store = 7,
    Version = 8,
    Lease = 9,
}

/// Odd numbers without a pattern: the fractional parts of the square roots of 2, 3 and 5.
const ROOT_2: u64 = 0x6a09_e667_f3bc_c909;
const ROOT_3: u64 = 0xbb67_ae85_84ca_a73b;
const ROOT_5: u64 = 0x3c6e_f372_fe94_f82b;

/// The hash of the path `/`, from which all others are chained.
pub(crate) const ROOT_PATH: u64 = ROOT_5;

/// A hash that is being computed.
#[derive(Clone, Copy)]
pub(crate) struct Fingerprint(u64);

impl Fingerprint {
    pub(crate) fn of(fact: Fact, identity: u64) -> Self {
        Self(ROOT_2).word(fact as u64).word(identity)
    }

    pub(crate) fn word(self, word: u64) -> Self {
        Self(fold(self.0 ^ word, ROOT_3).wrapping_add(word))
    }

    pub(crate) fn number(self, number: i64) -> Self {
        self.word(number.cast_unsigned())
    }

    /// The bytes and how many there are.
    pub(crate) fn bytes(self, bytes: &[u8]) -> Self {
        self.bytes_from(bytes, 0)
    }

    /// Computes [`Self::bytes`] for two inputs. Each multiplication of a hash waits for the previous one, so two hashes in one
    /// loop take little longer than one.
    pub(crate) fn bytes_of_both(first: (Self, &[u8]), second: (Self, &[u8])) -> (Self, Self) {
        let ((mut a, a_bytes), (mut b, b_bytes)) = (first, second);
        let (a_pairs, b_pairs) = (a_bytes.as_chunks::<16>().0, b_bytes.as_chunks::<16>().0);
        for (a_pair, b_pair) in a_pairs.iter().zip(b_pairs) {
            a.0 = fold_pair(a.0, a_pair);
            b.0 = fold_pair(b.0, b_pair);
        }
        let hashed = a_pairs.len().min(b_pairs.len()) * 16;
        (a.bytes_from(a_bytes, hashed), b.bytes_from(b_bytes, hashed))
    }

    /// Continues [`Self::bytes`] after the first `hashed` bytes, a multiple of 16.
    fn bytes_from(self, bytes: &[u8], hashed: usize) -> Self {
        let mut state = self.0;
        let (pairs, rest) = bytes[hashed..].as_chunks::<16>();
        for pair in pairs {
            state = fold_pair(state, pair);
        }
        if !rest.is_empty() {
            let mut pair = [0; 16];
            pair[..rest.len()].copy_from_slice(rest);
            state = fold_pair(state, &pair);
        }
        Self(state).word(bytes.len() as u64)
    }

    pub(crate) fn finish(self) -> u64 {
        fold(self.0 ^ ROOT_5, ROOT_2)
    }
}

/// Computes [`Fingerprint::bytes`] of everything that is written to it, without keeping the bytes.
pub(crate) struct Streamed {
    state: u64,
    pair: [u8; 16],
    length: usize,
}

impl Streamed {
    pub(crate) fn after(start: Fingerprint) -> Self {
        Self {
            state: start.0,
            pair: [0; 16],
            length: 0,
        }
    }

    pub(crate) fn end(mut self) -> Fingerprint {
        let filled = self.length % 16;
        if filled > 0 {
            self.pair[filled..].fill(0);
            self.state = fold_pair(self.state, &self.pair);
        }
        Fingerprint(self.state).word(self.length as u64)
    }
}

impl std::io::Write for Streamed {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let filled = self.length % 16;
        let (pairs, _) = bytes.as_chunks::<16>();
        if filled == 0 && !pairs.is_empty() {
            self.state = pairs.iter().fold(self.state, fold_pair);
            self.length += pairs.len() * 16;
            return Ok(pairs.len() * 16);
        }
        let taken = bytes.len().min(16 - filled);
        self.pair[filled..filled + taken].copy_from_slice(&bytes[..taken]);
        self.length += taken;
        if filled + taken == 16 {
            self.state = fold_pair(self.state, &self.pair);
        }
        Ok(taken)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// The hash of a path from that of its parent.
pub(crate) fn step(parent: u64, name: &[u8]) -> u64 {
    Fingerprint(parent).bytes(name).0
}

/// The hash of a path. An ill-formed path has one as well; no znode answers to it.
pub(crate) fn path(path: &str) -> u64 {
    match path.strip_prefix('/').unwrap_or(path) {
        "" => ROOT_PATH,
        names => names
            .as_bytes()
            .split(|byte| *byte == b'/')
            .fold(ROOT_PATH, step),
    }
}

fn fold_pair(state: u64, pair: &[u8; 16]) -> u64 {
    let [low, high] = pair.as_chunks::<8>().0 else {
        unreachable!("16 bytes are two words");
    };
    fold(
        u64::from_le_bytes(*low) ^ ROOT_5,
        u64::from_le_bytes(*high) ^ state,
    )
    .wrapping_add(state)
}

/// Both halves of a product, into one word: every bit of the factors reaches every bit of it.
#[expect(clippy::cast_possible_truncation, reason = "the halves of a product")]
pub(crate) fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product as u64) ^ ((product >> 64) as u64)
}

#[cfg(test)]
mod tests {
    use super::{Fact, Fingerprint, Streamed};

    #[test]
    fn two_hashes_in_one_loop_equal_the_separate_hashes() {
        let [a, b] = [1, 2].map(|identity| Fingerprint::of(Fact::Znode, identity));
        let bytes = Vec::from_iter(1..=140_u8);
        for (a_len, b_len) in (0..=70).flat_map(|a_len| (0..=70).map(move |it| (a_len, it))) {
            let (a_bytes, b_bytes) = (&bytes[..a_len], &bytes[70..][..b_len]);
            let both = Fingerprint::bytes_of_both((a, a_bytes), (b, b_bytes));
            assert_eq!(both.0.finish(), a.bytes(a_bytes).finish());
            assert_eq!(both.1.finish(), b.bytes(b_bytes).finish());
        }
    }

    #[test]
    fn a_streamed_hash_equals_that_of_the_whole() {
        use std::io::Write as _;

        let (start, bytes) = (Fingerprint::of(Fact::Store, 0), Vec::from_iter(1..=70_u8));
        for (length, piece) in (0..=70).flat_map(|length| [1, 7, 16, 40].map(|it| (length, it))) {
            let mut streamed = Streamed::after(start);
            for part in bytes[..length].chunks(piece) {
                streamed.write_all(part).unwrap();
            }
            assert_eq!(streamed.end().0, start.bytes(&bytes[..length]).0);
        }
    }
}
