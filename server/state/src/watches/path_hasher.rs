//! Hashes of paths, which clients choose and cannot make collide.

use std::hash::{DefaultHasher, Hasher};

/// The key of a hash: it is fed in front of what is hashed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seed(pub(super) u64);

impl Seed {
    fn hasher(self) -> DefaultHasher {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.0);
        hasher
    }
}

/// Hashes a path one component after another, so that the hashes of all its ancestors come for free:
/// looking each of them up on its own would take time quadratic in the depth of the path.
pub(super) struct PathHasher(DefaultHasher);

impl PathHasher {
    pub(super) fn hash(seed: Seed, path: &str) -> u64 {
        let mut hasher = Self(seed.hasher());
        let mut start = 0;
        while let Some(end) = next_slash(path, start) {
            hasher.0.write(&path.as_bytes()[start..end]);
            start = end;
        }
        hasher.0.write(&path.as_bytes()[start..]);
        hasher.0.finish()
    }

    /// Calls `visit` with the hash and the path of each ancestor, from the root down.
    pub(super) fn for_each_ancestor(seed: Seed, path: &str, mut visit: impl FnMut(u64, &str)) {
        const ROOT: &str = "/";
        if path == ROOT {
            return;
        }
        visit(Self::hash(seed, ROOT), ROOT);
        let mut hasher = Self(seed.hasher());
        let mut start = 0;
        while let Some(end) = next_slash(path, start) {
            hasher.0.write(&path.as_bytes()[start..end]);
            visit(hasher.0.clone().finish(), &path[..end]);
            start = end;
        }
    }
}

/// Where the component that starts at `start` ends, unless it is the last.
fn next_slash(path: &str, start: usize) -> Option<usize> {
    let after = start + 1;
    let offset = path
        .as_bytes()
        .get(after..)?
        .iter()
        .position(|byte| *byte == b'/')?;
    Some(after + offset)
}
