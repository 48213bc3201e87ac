//! Log lines: where they go and which of them.
//!
//! A thread of its own writes them: whoever reads standard error may stop doing so (a full pipe, a
//! stopped collector), and the server must go on. Lines that find no room are left out and counted.
//!
//! To standard error, so that standard output stays free, or to a file, for where no journal keeps them. What
//! is logged follows, strongest first: `--log-level`, `QUORATE_LOG_LEVEL`, `RUST_LOG`, `info`.

mod file;

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use clap::value_parser;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

use self::file::LogFile;
use crate::Failure;

/// What is logged unless told otherwise. The Raft library narrates every step at its own info level, and
/// at its warn level every attempt to reach a server that is down. The recipes would speak of a lock's strange children
/// each time that the console looks at it.
const FILTER_DEFAULT: &str = "info,openraft=error,quorate_recipes=error";

pub(crate) const FILE_VARIABLE: &str = "QUORATE_LOG_FILE";

/// Lines that may wait to be written: about a megabyte.
const WAITING_MAX: usize = 4096;
/// How long the end of the process waits for what is still to be written.
const PATIENCE: Duration = Duration::from_secs(1);

/// The way to the thread that writes, for signals.
static LINES: OnceLock<SyncSender<Entry>> = OnceLock::new();

#[derive(clap::Args)]
#[command(next_help_heading = "Log lines")]
#[group(skip)]
pub(crate) struct Options {
    /// error, warn, info, debug, trace, or a filter as in RUST_LOG [default: info]
    #[arg(
        long,
        value_name = "FILTER",
        env = "QUORATE_LOG_LEVEL",
        hide_env_values = true
    )]
    log_level: Option<String>,
    /// Lines for people, or one JSON object a line
    #[arg(long, value_name = "FORMAT", env = "QUORATE_LOG_FORMAT", hide_env_values = true, value_parser = ["text", "json"], default_value = "text")]
    log_format: String,
    /// Write them to this file, which SIGHUP opens again [default: standard error]
    #[arg(long, value_name = "FILE", env = FILE_VARIABLE, hide_env_values = true)]
    log_file: Option<PathBuf>,
    /// At this size the file becomes FILE.1, and another is begun
    #[arg(long, value_name = "BYTES", env = "QUORATE_LOG_FILE_BYTES_MAX", hide_env_values = true, value_parser = value_parser!(u64).range(1..), default_value = "67108864")]
    log_file_bytes_max: u64,
    /// Old files to keep, FILE.1 to FILE.N
    #[arg(long, value_name = "N", env = "QUORATE_LOG_FILES_KEPT", hide_env_values = true, value_parser = value_parser!(u32).range(0..=1000), default_value = "9")]
    log_files_kept: u32,
}

/// To be called once: a process has one place for its log lines. They are all written, if somebody
/// reads them, before the result is dropped.
pub(crate) fn start(options: &Options) -> Result<Flush, Failure> {
    let level = options.log_level.clone();
    let level = level
        .or_else(|| std::env::var(EnvFilter::DEFAULT_ENV).ok())
        .unwrap_or_default();
    let filter = if level.trim().is_empty() {
        FILTER_DEFAULT
    } else {
        level.trim()
    };
    let filter = EnvFilter::try_new(filter).map_err(|error| {
        let filter = filter.escape_debug();
        failure!(Usage: "log level \"{filter}\": {error}: use error, warn, info, debug or trace")
    })?;
    let (queue, waiting) = sync_channel(WAITING_MAX);
    let sink = Sink {
        queue: queue.clone(),
        left_out: Arc::default(),
    };
    let left_out = Arc::clone(&sink.left_out);
    let output = Output {
        file: options
            .log_file
            .clone()
            .map(|path| LogFile::new(path, options.log_file_bytes_max, options.log_files_kept)),
        is_failing: false,
    };
    let is_terminal = output.file.is_none() && io::stderr().is_terminal();
    thread::Builder::new()
        .name("log-lines".to_owned())
        .spawn(move || write_all(&waiting, output, &left_out))
        .map_err(|error| failure!(Other: "logging: no thread: {error}"))?;
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(sink)
        .with_ansi(is_terminal);
    let started = if options.log_format == "json" {
        lines.json().try_init()
    } else {
        lines.try_init()
    };
    match started {
        Ok(()) => {
            // It is called once.
            let _ = LINES.set(queue.clone());
            Ok(Flush(queue))
        }
        Err(error) => Err(failure!(Other: "logging: {error}")),
    }
}

/// Opens the log file again: a program that rotates logs has renamed it, and then sends SIGHUP.
pub(crate) fn reopen() {
    if let Some(lines) = LINES.get() {
        // Where nobody takes lines, a file would not help.
        let _ = lines.try_send(Entry::Reopen);
    }
}

enum Entry {
    Line(Vec<u8>),
    /// All lines before it have been written.
    Mark(SyncSender<()>),
    Reopen,
}

/// Waits, when dropped, until the lines so far are written; not for ever.
pub(crate) struct Flush(SyncSender<Entry>);

impl Drop for Flush {
    fn drop(&mut self) {
        let (done, is_done) = sync_channel(1);
        if self.0.try_send(Entry::Mark(done)).is_ok() {
            let _ = is_done.recv_timeout(PATIENCE);
        }
    }
}

/// Puts lines on their way to [`write_all`].
struct Sink {
    queue: SyncSender<Entry>,
    left_out: Arc<AtomicU64>,
}

impl<'a> MakeWriter<'a> for Sink {
    type Writer = &'a Self;

    fn make_writer(&'a self) -> &'a Self {
        self
    }
}

impl Write for &Sink {
    /// Called once a line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.queue.try_send(Entry::Line(line.to_vec())).is_err() {
            self.left_out.fetch_add(1, Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Where lines go.
struct Output {
    file: Option<LogFile>,
    /// The last line did not get into the file.
    is_failing: bool,
}

impl Output {
    /// What the file does not take (its disk is full, its folder gone) goes to standard error.
    fn write(&mut self, line: &[u8]) {
        let mut errors = io::stderr();
        // There is nobody to tell that nothing can be told.
        let _ = match &mut self.file {
            None => errors.write_all(line),
            Some(file) => match file.write(line) {
                Ok(()) => {
                    self.is_failing = false;
                    Ok(())
                }
                Err(error) => {
                    if !std::mem::replace(&mut self.is_failing, true) {
                        let path = file.path().display();
                        let _ = writeln!(
                            errors,
                            "quorate: log file {path}: {error}: log lines come here until it can be written"
                        );
                    }
                    errors.write_all(line)
                }
            },
        };
    }
}

fn write_all(queue: &Receiver<Entry>, mut output: Output, left_out: &AtomicU64) {
    for entry in queue {
        match entry {
            Entry::Line(line) => output.write(&line),
            Entry::Mark(done) => {
                let _ = done.send(());
            }
            Entry::Reopen => {
                if let Some(file) = &mut output.file {
                    file.reopen();
                }
            }
        }
        let left_out = left_out.swap(0, Relaxed);
        if left_out > 0 {
            let line = format!("{left_out} log lines were left out: nobody read them\n");
            output.write(line.as_bytes());
        }
    }
}
