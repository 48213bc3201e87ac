//! Hashes all events of a run. Two runs of a seed are identical if their hashes match.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_workload::Recorder;
use tokio::time::Instant;

/// A running hash of all events. Clones share the trace.
#[derive(Clone)]
pub struct Trace {
    inner: Arc<Mutex<Inner>>,
    begun: Instant,
}

struct Inner {
    hash: u64,
    events: u64,
    /// Whether to print each event, to find where two runs diverge.
    prints: bool,
    hashes_payloads: bool,
    violations: Vec<String>,
    /// Kept apart, so that they never displace a violation.
    missed_bounds: Vec<String>,
}

/// Maximum number of violations kept per run.
const VIOLATIONS_MAX: usize = 50;

impl Trace {
    /// Starts a trace at the current virtual time.
    pub fn new(prints: bool) -> Self {
        Self {
            inner: Arc::new(Mutex::new(Inner {
                hash: 0xcbf2_9ce4_8422_2325,
                events: 0,
                prints,
                hashes_payloads: true,
                violations: Vec::new(),
                missed_bounds: Vec::new(),
            })),
            begun: Instant::now(),
        }
    }

    /// From now on, hashes only the time and the route of a delivery.
    pub fn ignore_payloads(&self) {
        self.inner.lock().hashes_payloads = false;
    }

    /// Records a network delivery.
    pub fn note_delivery(&self, from: u32, to: u32, bytes: &[u8]) {
        let at = self.now_us();
        let mut inner = self.inner.lock();
        inner.events += 1;
        inner.mix(at);
        inner.mix(u64::from(from) << 32 | u64::from(to));
        if inner.hashes_payloads {
            inner.mix_bytes(bytes);
        }
        if inner.prints {
            let hash = inner.hash;
            drop(inner);
            tracing::info!(target: "trace", at, from, to, length = bytes.len(), hash = format!("{hash:016x}"), "delivered");
        }
    }

    /// Records an event other than a delivery.
    pub fn note(&self, what: &str) {
        let at = self.now_us();
        let mut inner = self.inner.lock();
        inner.events += 1;
        inner.mix(at);
        inner.mix_bytes(what.as_bytes());
        drop(inner);
        tracing::info!(target: "nemesis", at_ms = at / 1000, "{what}");
    }

    /// Records the violation of a guarantee.
    pub fn violation(&self, what: String) {
        self.note(&what);
        let violations = &mut self.inner.lock().violations;
        if violations.len() < VIOLATIONS_MAX {
            violations.push(what);
        }
    }

    /// Notes that a time bound was missed. The caller must also report a violation, unless the run recovers with nothing lost.
    pub fn missed_bound(&self, what: String) {
        self.note(&what);
        let missed = &mut self.inner.lock().missed_bounds;
        if missed.len() < VIOLATIONS_MAX {
            missed.push(what);
        }
    }

    /// The time bounds that were missed so far.
    pub fn missed_bounds(&self) -> Vec<String> {
        self.inner.lock().missed_bounds.clone()
    }

    /// Returns the violations so far.
    pub fn violations(&self) -> Vec<String> {
        self.inner.lock().violations.clone()
    }

    /// Returns a recorder for clients that uses this trace's clock.
    pub fn recorder(&self) -> Recorder {
        let clock = self.clone();
        Recorder::with_clock(move || clock.now_ns())
    }

    /// Returns the current hash and the number of events.
    pub fn hash(&self) -> (u64, u64) {
        let inner = self.inner.lock();
        (inner.hash, inner.events)
    }

    /// Microseconds of virtual time.
    pub fn now_us(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Nanoseconds of virtual time.
    pub fn now_ns(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

impl Inner {
    /// Mixes in a word by multiplying and folding, which is fast and sensitive to every bit.
    fn mix(&mut self, word: u64) {
        let product = u128::from(self.hash ^ word) * 0x9e37_79b9_7f4a_7c15;
        #[expect(clippy::cast_possible_truncation, reason = "both halves are folded in")]
        let folded = product as u64 ^ (product >> 64) as u64;
        self.hash = folded.rotate_left(23) ^ word.wrapping_mul(0x2545_f491_4f6c_dd1d);
    }

    fn mix_bytes(&mut self, bytes: &[u8]) {
        self.mix(bytes.len() as u64);
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.mix(u64::from_le_bytes(word));
        }
    }
}
