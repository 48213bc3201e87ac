//! Long lists of children, made in turns with others served in between.
//!
//! A hundred thousand names take milliseconds. They only change with their parent's `pzxid`: if that is still the same
//! in the last turn, what was gathered is the list of that moment, and is given with it. If not, or if a write of the same
//! client waits behind it, the list is made in one turn like a short one.

use bytes::{BufMut as _, BytesMut};
use quorate_protocol::{Stat, Zxid, jute};
use quorate_state::State;
use tokio::sync::OwnedSemaphorePermit;

/// So many lists are made in turns at a time, which bounds their memory. Others are made in one.
pub(super) const LISTINGS_MAX: usize = 4;

/// How many of so many children are listed in a turn: a tenth of a millisecond's work. Where assertions are on
/// nearly all lists take several, so that tests and simulations see what that does.
pub(super) fn names_per_turn(children: usize) -> usize {
    match cfg!(debug_assertions) {
        true => 2.max(children.div_ceil(3)),
        false => 4_096,
    }
}

/// The names that have been gathered for a connection's first pending reply.
#[derive(Debug)]
pub(super) struct Listing {
    /// The parent's `czxid` and `pzxid`.
    of: (Zxid, Zxid),
    /// As they are sent, their number first.
    encoded: BytesMut,
    left: usize,
    /// The last of them; empty at first.
    last: String,
    _room: OwnedSemaphorePermit,
}

impl Listing {
    pub(super) fn new(parent: &Stat, room: OwnedSemaphorePermit) -> Self {
        let mut encoded = BytesMut::new();
        encoded.put_i32(parent.num_children);
        Self {
            of: (parent.czxid, parent.pzxid),
            encoded,
            left: usize::try_from(parent.num_children).unwrap_or(0),
            last: String::new(),
            _room: room,
        }
    }

    /// Whether the parent has the children that it had at first.
    pub(super) fn is_of(&self, parent: &Stat) -> bool {
        self.of == (parent.czxid, parent.pzxid)
    }

    /// Adds at most so many names of the children of `parent`, and returns whether these were the last. Returns `None` if the
    /// list would exceed `bytes_max`.
    pub(super) fn add(
        &mut self,
        state: &State,
        parent: &str,
        max: usize,
        bytes_max: usize,
    ) -> Option<bool> {
        let names: Vec<&str> = state.names_after(parent, &self.last).take(max).collect();
        self.left = self.left.saturating_sub(names.len());
        let begun = self.encoded.len();
        if begun + names.iter().map(|name| 4 + name.len()).sum::<usize>() > bytes_max {
            return None;
        }
        for name in &names {
            // A name has come in a frame, so it fits one.
            self.encoded
                .put_i32(i32::try_from(name.len()).unwrap_or(i32::MAX));
            self.encoded.extend_from_slice(name.as_bytes());
        }
        let Some(last) = names.last().filter(|_| self.left > 0) else {
            return Some(true);
        };
        if self.last.is_empty() {
            // The others are about as long, and to grow would copy it again and again.
            let each = (self.encoded.len() - begun) / names.len();
            self.encoded
                .reserve(bytes_max.min(self.left * each.min(64)));
        }
        (*last).clone_into(&mut self.last);
        Some(false)
    }

    /// Writes the body of the reply, which has the parent's stat if that is given.
    pub(super) fn encode(&self, stat: Option<Stat>, out: &mut BytesMut) -> Result<(), jute::Error> {
        out.reserve(self.encoded.len() + Stat::JUTE_BYTES);
        out.extend_from_slice(&self.encoded);
        stat.map_or(Ok(()), |stat| jute::encode(&stat, out))
    }
}
