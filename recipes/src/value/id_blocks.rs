//! Unique ids, in blocks: one write for many of them.
//!
//! The znode says in JSON which id comes next (`{"recipe":"id-blocks","next":1000}`); a handle takes as
//! many as a block has and hands them out by itself. What a handle has not handed out when it is
//! dropped is lost: ids have gaps, and never come twice.

use std::ops::Range;
use std::sync::Arc;

use quorate_client::{AclEntry, Client, Outcome};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::Error;
use crate::shared::directory::Kind;
use crate::value::cas::Cell;

/// As many ids as a block has, by default.
const BLOCK: u64 = 1_000;
/// Attempts at a block while answers are lost.
const ATTEMPTS: u32 = 8;

/// The znode's data.
#[derive(Debug, Serialize, Deserialize)]
struct Record {
    recipe: Kind,
    next: u64,
}

/// A generator of ids that are unique across all handles on the same path, allocated in blocks.
///
/// Ids increase within one handle but are not ordered across handles. There are gaps: dropping a
/// handle discards the rest of its block, and dropping an allocation request can discard a whole
/// block.
///
/// Cheap to clone; clones share the current block.
///
/// ```no_run
/// # use quorate_client::Client;
/// # use quorate_recipes::{Error, IdBlocks};
/// # async fn example(client: &Client) -> Result<(), Error> {
/// let ids = IdBlocks::new(client, "/ids/orders").block(10_000);
/// let order = ids.next().await?; // 9,999 times out of 10,000 without a request
/// # Ok(())
/// # }
/// ```
///
/// # Limitations
///
/// Ids stay unique only as long as the znode is neither deleted nor restored from a backup.
#[derive(Clone, Debug)]
pub struct IdBlocks {
    cell: Cell,
    block: u64,
    first: u64,
    /// The ids that are not handed out yet.
    left: Arc<Mutex<Range<u64>>>,
}

impl IdBlocks {
    /// Creates a handle for the recipe at `path`. The znode is created on first use.
    pub fn new(client: &Client, path: &str) -> Self {
        let mut cell = Cell::new(client, path);
        cell.set_kind(Kind::IdBlocks);
        Self {
            cell,
            block: BLOCK,
            first: 0,
            left: Arc::new(Mutex::new(0..0)),
        }
    }

    /// Sets how many ids each write reserves, at least 1. Default: 1,000. Handles may use different
    /// sizes.
    #[must_use]
    pub fn block(mut self, ids: u64) -> Self {
        self.block = ids;
        self
    }

    /// Sets the first id, used if this handle creates the znode. Default: 0.
    #[must_use]
    pub fn first(mut self, id: u64) -> Self {
        self.first = id;
        self
    }

    /// Sets the ACL used if this handle creates the znode. Default: open. Writers also need CREATE
    /// permission on the znode.
    #[must_use]
    pub fn acl(mut self, acl: impl Into<Vec<AclEntry>>) -> Self {
        self.cell.set_acl(acl.into());
        self
    }

    /// Returns the next id. Contacts a server only when the current block is exhausted.
    ///
    /// Cancel safe: the ids of a block that was being reserved are skipped.
    ///
    /// # Errors
    ///
    /// Same as [`IdBlocks::take_block`].
    pub async fn next(&self) -> Result<u64, Error> {
        let mut left = self.left.lock().await;
        loop {
            if let Some(id) = left.next() {
                return Ok(id);
            }
            *left = self.take_block(self.block).await?;
        }
    }

    /// Reserves a range of `ids` consecutive ids for the caller.
    ///
    /// Cancel safe: the ids of a block that was being reserved are skipped.
    ///
    /// # Errors
    ///
    /// [`Error::InvalidArgument`] if `ids` is 0; [`Error::OtherRecipe`] or [`Error::Foreign`] if
    /// the znode is not an id generator; [`Error::Overflow`] if the 64-bit range is exhausted;
    /// [`Error::Contended`]; client errors.
    pub async fn take_block(&self, ids: u64) -> Result<Range<u64>, Error> {
        if ids == 0 {
            let what = "a block needs at least one id";
            return Err(Error::InvalidArgument(what.to_owned()));
        }
        let mut attempt = 1;
        loop {
            let updated = self.cell.update(|data| {
                let next = data.map_or(Ok(self.first), |data| self.decode(data))?;
                let block = next..next
                    .checked_add(ids)
                    .ok_or_else(|| self.overflow(next, ids))?;
                let recipe = Kind::IdBlocks;
                let record = Record {
                    recipe,
                    next: block.end,
                };
                let data = serde_json::json!(record).to_string();
                Ok((Some(data.into_bytes()), block))
            });
            match updated.await {
                Ok(updated) => return Ok(updated.answer),
                // If it was applied that block is lost; the next one is as good.
                Err(error) if error.outcome() == Outcome::Unknown && attempt < ATTEMPTS => {
                    attempt += 1;
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn decode(&self, data: &[u8]) -> Result<u64, Error> {
        match serde_json::from_slice(data) {
            Ok(Record {
                recipe: Kind::IdBlocks,
                next,
            }) => Ok(next),
            // Another recipe's is refused when it is read.
            _ => Err(Error::Foreign {
                path: self.cell.path().to_owned(),
                found: format!("{} bytes of unrecognized data", data.len()),
                wanted: "an id generator record",
            }),
        }
    }

    fn overflow(&self, next: u64, ids: u64) -> Error {
        let clamp = |ids: u64| i64::try_from(ids).unwrap_or(i64::MAX);
        Error::Overflow {
            path: self.cell.path().to_owned(),
            value: clamp(next),
            change: clamp(ids),
        }
    }
}
