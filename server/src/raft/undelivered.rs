//! Detects that this server's writes do not reach the leader: no stream can be opened, or one write breaks one stream after
//! another, as on a link that drops large packets.

use parking_lot::Mutex;
use tokio::time::Instant;

use super::leadership::Leadership;

/// The oldest write in flight when the stream to a leader last broke.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Undelivered {
    /// `None` if no stream could be opened.
    pub(crate) write: Option<(u64, u64)>,
    pub(crate) leadership: Leadership,
    /// When the second stream broke with this write.
    pub(crate) since: Option<Instant>,
}

/// Remembers the write of the last broken stream.
#[derive(Debug, Default)]
pub(crate) struct BrokenStreams(Mutex<Option<Undelivered>>);

impl BrokenStreams {
    pub(super) fn note(&self, leadership: Leadership, write: Option<(u64, u64)>) {
        let mut undelivered = self.0.lock();
        let same = undelivered.filter(|it| (it.leadership, it.write) == (leadership, write));
        let since = same.map(|it| it.since.unwrap_or_else(Instant::now));
        *undelivered = Some(Undelivered {
            write,
            leadership,
            since,
        });
    }

    pub(super) fn on_opened(&self) {
        self.0.lock().take_if(|it| it.write.is_none());
    }

    pub(crate) fn last(&self) -> Option<Undelivered> {
        *self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_second_failure_with_the_same_write_and_leader_counts() {
        let streams = BrokenStreams::default();
        let counts = |term, write| {
            streams.note(Leadership::Other { leader: 2, term }, write);
            streams.last().is_some_and(|it| it.since.is_some())
        };
        assert!(!counts(1, Some((1, 1))) && !counts(1, Some((1, 2))) && !counts(2, Some((1, 2))));
        streams.on_opened();
        assert!(counts(2, Some((1, 2))));
        assert!(!counts(2, None) && counts(2, None));
        streams.on_opened();
        assert!(streams.last().is_none());
    }
}
