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
