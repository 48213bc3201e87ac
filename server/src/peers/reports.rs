//! Progress reports and claims, on every lane except that for snapshots. Both are [`Kind::Busy`](super::wire::Kind::Busy) frames.
//!
//! The receiver of a lane sends a [`Report`] at a fixed interval, so the dialler can tell a slow connection from a dead one, and
//! no middlebox sees an idle connection. The dialler sends a claim when it begins to use a connection. The claim's call number is the
//! [`LaneId`], and the receiver then closes the connection that was claimed before. Its body is the number of reports that the dialler has read.
//!
//! On a lane for forwarded writes, the dialler repeats the claim after every report: see [`Freshness`].

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::wire::Lane;

/// The time between two reports.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// What the receiver of a connection has done so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Report {
    /// The bytes that it has read since the handshake.
    pub(super) received_bytes: u64,
    /// It is not reading, because earlier requests are waiting for its disk or for its Raft library.
    pub(super) is_busy: bool,
}

/// Decides whether forwarded writes may have been delayed by an outage. Their clients may have continued on another server, where
/// a late write would undo their work, and a connection can deliver it long after its sender has given up.
#[derive(Debug, Default)]
pub(super) struct Freshness {
    /// The dialler has promised to acknowledge the reports.
    is_claimed: bool,
    reports: u64,
    received_bytes: u64,
    /// Consecutive reports without a byte from the dialler.
    silent_reports: u32,
    /// Whatever the dialler has sent before it read this many reports is stale.
    stale_before: Option<u64>,
}

impl Freshness {
    /// A false alarm costs one marker.
    const SILENT_REPORTS_MAX: u32 = 3;

    pub(super) fn on_report(&mut self, report: Report) {
        let is_silent = report.received_bytes == self.received_bytes && !report.is_busy;
        (self.reports, self.received_bytes) = (self.reports + 1, report.received_bytes);
        self.silent_reports = match is_silent {
            true => self.silent_reports.saturating_add(1),
            false => 0,
        };
        if self.is_claimed && self.silent_reports >= Self::SILENT_REPORTS_MAX {
            self.stale_before = Some(self.reports);
        }
    }

    pub(super) fn on_claim(&mut self, reports_read: u64) {
        self.is_claimed = true;
        self.stale_before.take_if(|it| reports_read >= *it);
    }

    pub(super) fn is_stale(&self) -> bool {
        self.stale_before.is_some()
    }
}

/// One of the connections that a server dials to a peer. The numbers are sent, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LaneId {
    Control = 0,
    Heartbeat = 1,
    Replication = 2,
    Forward = 3,
    /// A second control lane, for tests with large packets. A dropped packet blocks everything behind it.
    Echo = 4,
    /// Never borrowed: each snapshot transfer opens its own connection, which has no reports or claims.
    Snapshot = 5,
}

impl LaneId {
    pub(super) const ALL: [Self; 6] = [
        Self::Control,
        Self::Heartbeat,
        Self::Replication,
        Self::Forward,
        Self::Echo,
        Self::Snapshot,
    ];

    pub(super) fn from_number(number: u64) -> Option<Self> {
        Self::ALL.into_iter().find(|id| *id as u64 == number)
    }

    /// The kind of traffic, for the handshake.
    pub(super) fn kind(self) -> Lane {
        match self {
            Self::Control | Self::Echo => Lane::Control,
            Self::Heartbeat => Lane::Heartbeat,
            Self::Replication => Lane::Replication,
            Self::Forward => Lane::Forward,
            Self::Snapshot => Lane::Snapshot,
        }
    }
}

impl From<Lane> for LaneId {
    fn from(lane: Lane) -> Self {
        match lane {
            Lane::Control => Self::Control,
            Lane::Heartbeat => Self::Heartbeat,
            Lane::Replication => Self::Replication,
            Lane::Forward => Self::Forward,
            Lane::Snapshot => Self::Snapshot,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::peers::wire::{FrameReader, FrameWriter, Kind};

    /// The claim of a lane for entries, and then a report.
    const SAMPLE: &[u8] = include_bytes!("samples/peer-protocol-4");
    const REPORT: Report = Report {
        received_bytes: 70_000,
        is_busy: true,
    };

    #[test]
    fn writes_are_stale_after_a_silence_until_the_dialler_has_read_the_last_report_of_it() {
        let after = |report: fn(u64) -> (u64, bool)| {
            let mut freshness = Freshness::default();
            freshness.on_claim(0);
            for (received_bytes, is_busy) in (0..10).map(report) {
                freshness.on_report(Report {
                    received_bytes,
                    is_busy,
                });
            }
            freshness
        };
        assert!(!after(|count| (count / 2, false)).is_stale(), "a thin link");
        assert!(!after(|_| (0, true)).is_stale(), "a busy leader");
        let mut interrupted = after(|_| (0, false));
        interrupted.on_claim(9);
        assert!(interrupted.is_stale());
        interrupted.on_claim(10);
        assert!(!interrupted.is_stale());
    }

    #[tokio::test]
    async fn version_4_frames_are_read_and_written_as_in_the_sample() {
        let mut reader = FrameReader::new(SAMPLE);
        reader.handshake_done();
        let claim = reader.next().await.unwrap().unwrap();
        assert_eq!((claim.kind, claim.decode().unwrap()), (Kind::Busy, 3_u64));
        assert_eq!(LaneId::from_number(claim.call), Some(LaneId::Replication));
        let report = reader.next().await.unwrap().unwrap();
        assert_eq!(
            (report.kind, report.decode().unwrap()),
            (Kind::Busy, REPORT)
        );

        let (sending, mut receiving) = tokio::io::duplex(1024);
        let mut writer = FrameWriter::new(sending);
        writer.handshake_done();
        let lane = LaneId::Replication as u64;
        writer.queue(Kind::Busy, lane, &3_u64).unwrap();
        writer.queue(Kind::Busy, 0, &REPORT).unwrap();
        writer.flush().await.unwrap();
        drop(writer);
        let mut written = Vec::new();
        receiving.read_to_end(&mut written).await.unwrap();
        assert_eq!(written, SAMPLE);
    }
}
