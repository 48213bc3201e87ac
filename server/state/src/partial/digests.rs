//! Stubs that stand for long values within a scope: the first bytes of the value, its length, and its digest.

use std::fmt;
use std::sync::Arc;

/// A stub compares like its value with anything that is no longer than this.
pub(crate) const KEPT_BYTES: usize = 64;
/// Every value of at least this length is replaced, so a value of exactly this length is a stub.
const STUB_BYTES: usize = KEPT_BYTES + size_of::<u32>() + size_of::<Digest>();

/// Identifies a value.
pub type Digest = [u8; 16];

/// Computes digests. It is called with every value that is replaced.
#[derive(Clone)]
pub struct Digester(Arc<DigestFn>);

type DigestFn = dyn Fn(&[u8]) -> Digest + Send + Sync;

impl Digester {
    pub fn new(digest: impl Fn(&[u8]) -> Digest + Send + Sync + 'static) -> Self {
        Self(Arc::new(digest))
    }

    /// Returns the stub of a value, unless the value is kept.
    pub fn stub(&self, value: &[u8]) -> Option<Vec<u8>> {
        let length = u32::try_from(value.len()).ok()?.to_le_bytes();
        (value.len() >= STUB_BYTES)
            .then(|| [&value[..KEPT_BYTES], &length, &self.0(value)].concat())
    }
}

impl fmt::Debug for Digester {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Digester")
    }
}

impl PartialEq for Digester {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Digester {}

/// Returns the length and the digest of the value that `stored` stands for, if that is a stub. `stored` must be from within
/// the scope of a state that [has digests](super::PartialState::has_digests).
pub fn digest_in_stub(stored: &[u8]) -> Option<(usize, Digest)> {
    let (length, digest) = stored.get(KEPT_BYTES..)?.split_first_chunk()?;
    Some((
        u32::from_le_bytes(*length) as usize,
        digest.try_into().ok()?,
    ))
}
