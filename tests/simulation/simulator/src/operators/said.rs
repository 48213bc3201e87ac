//! Captures the log messages of each server.
//!
//! A server that is not serving must log why. This module collects the lines that an operator would
//! read from every simulated process, and attributes each line by the task that logged it.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_server::system::tasks::seed_of_this_host;
use tokio::time::Instant;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::{EnvFilter, Layer};

/// Maximum number of lines kept per process.
const LINES_MAX: usize = 200;
/// Messages that do not explain why a server is not serving.
const BESIDE_THE_POINT: &[&str] = &[
    "listening for the other servers on all addresses",
    "there is no leader",
    "there is a leader",
];

/// A log line.
#[derive(Clone, Debug)]
pub struct Line {
    pub at: Instant,
    pub level: Level,
    pub text: String,
}

impl Line {
    /// Returns true if the line may tell an operator why the server is not serving: it is a warning
    /// or an error, or names what the server is waiting for.
    pub fn may_tell_why(&self) -> bool {
        let is_beside = BESIDE_THE_POINT.iter().any(|it| self.text.contains(it));
        !is_beside && (self.level <= Level::WARN || self.text.starts_with("waiting"))
    }
}

/// All captured log lines. Clones share them.
#[derive(Clone, Default)]
pub struct Said(Arc<Mutex<BTreeMap<u64, Vec<Line>>>>);

impl Said {
    /// Returns the lines logged at or after `since` by the process whose host has this `seed`.
    pub fn since(&self, seed: u64, since: Instant) -> Vec<Line> {
        let said = self.0.lock();
        let lines = said.get(&seed).into_iter().flatten();
        lines.filter(|line| line.at >= since).cloned().collect()
    }

    /// Runs `life` on this thread and captures its logs. Also prints the lines that `RUST_LOG`
    /// selects.
    pub fn listen<T>(&self, life: impl FnOnce() -> T) -> T {
        let heard = Targets::new().with_target("quorate_server", LevelFilter::INFO);
        let shown = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("off"));
        let printer = tracing_subscriber::fmt::layer()
            .with_writer(std::io::stderr)
            .without_time()
            .with_ansi(false);
        let subscriber = tracing_subscriber::registry()
            .with(Ear(self.clone()).with_filter(heard))
            .with(printer.with_filter(shown));
        tracing::subscriber::with_default(subscriber, life)
    }
}

struct Ear(Said);

impl<S: Subscriber> Layer<S> for Ear {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let Some(seed) = seed_of_this_host() else {
            return;
        };
        let mut text = Text::default();
        event.record(&mut text);
        let mut said = self.0.0.lock();
        let lines = said.entry(seed).or_default();
        if lines.len() >= LINES_MAX {
            lines.remove(0);
        }
        lines.push(Line {
            at: Instant::now(),
            level: *event.metadata().level(),
            text: text.message + &text.fields,
        });
    }
}

/// Formats an event as one line.
#[derive(Default)]
struct Text {
    message: String,
    fields: String,
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string does not fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
