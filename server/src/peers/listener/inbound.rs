//! The receiving end of one lane: reads its requests, writes its responses, and reports its progress.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::time::Sleep;
use tokio_util::sync::CancellationToken;

use super::{Ended, Reader, Writer};
use crate::peers::reports::{Freshness, LaneId, REPORT_INTERVAL, Report};
use crate::peers::wire::{Frame, Kind};
use crate::system::ticks::{next_tick, tick};

/// With this many bytes of responses that the dialler has not read, no more of its requests are read.
const UNSENT_BYTES_MAX: usize = 16 << 20;

/// Held by the task that appends a server's forwarded writes.
pub(super) type Turn = Arc<tokio::sync::Mutex<()>>;

/// The connection that each peer uses for each of its lanes.
#[derive(Debug, Default)]
pub(super) struct Claims {
    lanes: Mutex<BTreeMap<(u64, LaneId), Claim>>,
    connections: AtomicU64,
}

#[derive(Debug, Default)]
struct Claim {
    connection: u64,
    replaced: CancellationToken,
    turn: Turn,
}

impl Claims {
    /// Numbers a connection. Call this before its handshake is answered, so that the numbers follow the dialler's order.
    pub(super) fn register(&self, server: u64) -> Claimant<'_> {
        Claimant {
            claims: self,
            server,
            connection: self.connections.fetch_add(1, Relaxed) + 1,
            replaced: CancellationToken::new(),
        }
    }
}

/// One connection, which may claim a lane.
pub(super) struct Claimant<'a> {
    claims: &'a Claims,
    server: u64,
    connection: u64,
    /// Cancelled when a later connection has claimed the same lane.
    pub(super) replaced: CancellationToken,
}

impl Claimant<'_> {
    /// Ends the older of this connection and the lane's current one. Frames of an old connection can arrive after those of a
    /// new one.
    pub(super) fn claim(&self, id: LaneId) -> Turn {
        let mut lanes = self.claims.lanes.lock();
        let claim = lanes.entry((self.server, id)).or_default();
        if claim.connection > self.connection {
            self.replaced.cancel();
        } else if claim.connection < self.connection {
            claim.replaced.cancel();
            (claim.connection, claim.replaced) = (self.connection, self.replaced.clone());
        }
        Arc::clone(&claim.turn)
    }
}

pub(super) struct Inbound<'a> {
    pub(super) reader: Reader,
    pub(super) writer: Writer,
    pub(super) claimant: Claimant<'a>,
    pub(super) freshness: Freshness,
    is_claimed: bool,
    next_report: Pin<Box<Sleep>>,
}

impl<'a> Inbound<'a> {
    pub(super) fn new((reader, writer): (Reader, Writer), claimant: Claimant<'a>) -> Self {
        Self {
            reader,
            writer,
            claimant,
            freshness: Freshness::default(),
            is_claimed: false,
            next_report: Box::pin(tick(REPORT_INTERVAL)),
        }
    }

    /// Returns the next request, or `None` at the end of the connection. Writes responses and reports in the meantime, and
    /// does only that if `is_busy`. Cancel safe.
    pub(super) async fn next(&mut self, is_busy: bool) -> Result<Option<Frame>, Ended> {
        loop {
            let may_read = !is_busy && self.writer.unsent_bytes() < UNSENT_BYTES_MAX;
            let report_is_due = async {
                self.next_report.as_mut().await;
                self.next_report.as_mut().reset(next_tick(REPORT_INTERVAL));
            };
            let frame = tokio::select! {
                biased;
                written = self.writer.write_some(), if !self.writer.is_empty() => {
                    written?;
                    continue;
                }
                // The dialler sees progress in whatever is still being written.
                () = report_is_due, if self.writer.is_empty() => {
                    let received_bytes = self.reader.read_bytes();
                    let report = Report { received_bytes, is_busy };
                    self.writer.queue(Kind::Busy, 0, &report)?;
                    self.freshness.on_report(report);
                    continue;
                }
                frame = self.reader.next(), if may_read => frame?,
            };
            match frame {
                Some(frame) if frame.kind == Kind::Busy => self.on_claim(&frame)?,
                frame => return Ok(frame),
            }
        }
    }

    fn on_claim(&mut self, frame: &Frame) -> Result<(), Ended> {
        self.freshness.on_claim(frame.decode()?);
        if !std::mem::replace(&mut self.is_claimed, true) {
            // From now on, only the dialler decides when to give this connection up.
            self.writer.io().allow_pauses()?;
            if let Some(id) = LaneId::from_number(frame.call) {
                self.claimant.claim(id);
            }
        }
        Ok(())
    }

    /// Runs `work` instead of reading, and reports that. The work is finished even if the connection fails.
    pub(super) async fn while_busy<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Result<T, Ended> {
        let mut work = pin!(work);
        let failed = tokio::select! {
            biased;
            done = &mut work => return Ok(done),
            failed = self.next(true) => failed,
        };
        let done = work.await;
        failed.map(|_| done)
    }
}
