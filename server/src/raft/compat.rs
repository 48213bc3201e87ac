//! Deprecated names of release `c3bb978`. The modules that had them re-export them.
#![expect(deprecated, reason = "the deprecated items refer to each other")]

use quorate_protocol::Zxid;

use super::runtime::LibraryRuntime;

/// The former name of [`LibraryRuntime`].
#[deprecated(note = "renamed to `LibraryRuntime`")]
pub type EngineRuntime = LibraryRuntime;

/// Converts log indexes to zxids.
#[deprecated(note = "a zxid is the log index plus a base that is constant for an ensemble")]
#[derive(Debug, Default)]
pub struct Zxids {
    base: i64,
}

impl Zxids {
    /// Takes the base from one entry: the one at `index` was applied as `zxid`.
    pub fn of(zxid: Zxid, index: u64) -> Self {
        let base = zxid.0.saturating_sub_unsigned(index);
        Self { base }
    }

    /// Returns the zxid of the entry at `index`.
    pub fn zxid(&self, index: u64) -> Zxid {
        Zxid(self.base.saturating_add_unsigned(index))
    }
}
