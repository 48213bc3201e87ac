//! Log output and filtering.
//!
//! A dedicated thread writes the log, because the server must keep running if the reader of
//! standard error stalls (a full pipe, a stopped collector). Lines that do not fit in the queue are
//! dropped and counted.
//!
//! Logs go to standard error, which keeps standard output free, or to a file on systems without a
//! journal. The filter comes from, in order of precedence: `--log-level`, `QUORATE_LOG_LEVEL`,
//! `RUST_LOG`, and the default of `info`.

pub(crate) mod etcd;
mod file;

use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use clap::value_parser;
use quorate_server::system::text::{printable, printable_except};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FormatFields, MakeWriter};

use self::file::LogFile;
use crate::Failure;

/// The filter for libraries, unless the level is `debug` or `trace`. The Raft library logs every step at its info level, and every attempt to
/// reach a server that is down at its warn level. The recipes would report a lock's unexpected children whenever the console
/// reads it.
pub(crate) const FILTER_LIBRARIES: &str = "openraft=error,quorate_recipes=error";

pub(crate) const FORMAT_VARIABLE: &str = "QUORATE_LOG_FORMAT";
pub(crate) const FILE_VARIABLE: &str = "QUORATE_LOG_FILE";

/// The capacity of the queue in lines, which amounts to about a megabyte.
const WAITING_MAX: usize = 4096;
/// How long the process waits at exit for queued lines to be written.
const PATIENCE: Duration = Duration::from_secs(1);
/// Extra time for the write that is in progress when [`PATIENCE`] runs out.
const LAST_WRITE: Duration = Duration::from_millis(250);

/// The writer thread's queue, used to request a reopen on SIGHUP.
static LINES: OnceLock<SyncSender<Entry>> = OnceLock::new();

#[derive(clap::Args)]
#[command(next_help_heading = "Logging")]
#[group(skip)]
pub(crate) struct Options {
    /// Log level: error, warn, info, debug, trace, or a RUST_LOG filter [default: info]
    #[arg(
        long,
        value_name = "FILTER",
        env = "QUORATE_LOG_LEVEL",
        hide_env_values = true
    )]
    log_level: Option<String>,
    /// Log format; json writes one object per line
    #[arg(long, value_name = "FORMAT", env = FORMAT_VARIABLE, hide_env_values = true, value_parser = ["text", "json"], default_value = "text")]
    log_format: String,
    /// Log to this file, which is reopened on SIGHUP [default: standard error]
    #[arg(long, value_name = "FILE", env = FILE_VARIABLE, hide_env_values = true)]
    log_file: Option<PathBuf>,
    /// Rotate the log file to FILE.1 at this size
    #[arg(long, value_name = "BYTES", env = "QUORATE_LOG_FILE_BYTES_MAX", hide_env_values = true, value_parser = value_parser!(u64).range(1..), default_value = "67108864")]
    log_file_bytes_max: u64,
    /// Number of rotated log files to keep, FILE.1 to FILE.N
    #[arg(long, value_name = "N", env = "QUORATE_LOG_FILES_KEPT", hide_env_values = true, value_parser = value_parser!(u32).range(0..=1000), default_value = "9")]
    log_files_kept: u32,
    #[arg(skip)]
    pub(crate) style: Style,
}

/// The choices that only `quorate etcd` has.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Style {
    /// Takes precedence over `--log-format`.
    pub(crate) format: Option<etcd::Format>,
    pub(crate) to_stdout: bool,
    /// Log to standard error even if there is another output.
    pub(crate) to_stderr: bool,
}

/// Parses the log level.
pub(crate) fn filter(options: &Options) -> Result<EnvFilter, Failure> {
    let level = options.log_level.clone();
    let level = level
        .or_else(|| std::env::var(EnvFilter::DEFAULT_ENV).ok())
        .unwrap_or_default();
    let filter = match level.trim() {
        "" => "info",
        filter => filter,
    };
    // A single word that is not a level is a valid filter for a module of that name.
    let is_word = filter.chars().all(char::is_alphabetic);
    if is_word && filter.parse::<LevelFilter>().is_err() && filter != "quorate" {
        say!(err: "warning: \"{filter}\" is not a log level, so only a module of that name will log: use error, warn, info, debug or trace");
    }
    EnvFilter::try_new(with_quiet_libraries(filter)).map_err(|error| {
        let filter = filter.escape_debug();
        failure!(Usage: "log level \"{filter}\": {error}: use error, warn, info, debug or trace")
    })
}

/// Applies [`FILTER_LIBRARIES`] at the levels `info` and `warn`. It comes first, so a directive for a library overrides it.
fn with_quiet_libraries(filter: &str) -> String {
    let mut levels = filter.split(',').map(str::parse::<LevelFilter>);
    match levels.any(|level| matches!(level, Ok(LevelFilter::INFO | LevelFilter::WARN))) {
        true => format!("{FILTER_LIBRARIES},{filter}"),
        false => filter.to_owned(),
    }
}

/// Installs the global logger; call it only once per process. Dropping the result flushes the
/// queued lines, provided that the output is being read.
pub(crate) fn start(options: &Options) -> Result<Flush, Failure> {
    let filter = filter(options)?;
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
        style: options.style,
    };
    let is_terminal =
        output.file.is_none() && !output.style.to_stdout && io::stderr().is_terminal();
    let flush = spawn_writer(queue.clone(), waiting, output, left_out)
        .map_err(|error| failure!(Other: "cannot start the logging thread: {error}"))?;
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(sink)
        .with_ansi(is_terminal);
    let started = match options.style.format {
        Some(format) => lines.event_format(format).try_init(),
        None if options.log_format == "json" => lines.json().try_init(),
        None => lines.fmt_fields(PrintableFields).try_init(),
    };
    match started {
        Ok(()) => {
            // Cannot fail: the logger is installed only once.
            let _ = LINES.set(queue);
            Ok(flush)
        }
        Err(error) => Err(failure!(Other: "logging: {error}")),
    }
}

/// Escapes control characters in messages and fields, which may quote a client.
struct PrintableFields;

impl<'a> FormatFields<'a> for PrintableFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'a>,
        fields: R,
    ) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable(&text))
    }
}

/// Reopens the log file. Log rotation tools rename the file and then send SIGHUP.
pub(crate) fn reopen() {
    if let Some(lines) = LINES.get() {
        // A full queue means that the output is blocked, and reopening would not help.
        let _ = lines.try_send(Entry::Reopen);
    }
}

enum Entry {
    Line(Vec<u8>),
    /// The process is exiting: the writer stops here.
    End,
    Reopen,
}

/// When dropped, writes the queued lines and stops the writer thread, within a bounded time.
///
/// Other threads keep logging until the process exits. A writer that was still running then could be killed
/// halfway through a line, or between creating a file and writing to it.
pub(crate) struct Flush {
    queue: SyncSender<Entry>,
    /// Once set, the writer stops at this time, or earlier if the queue is empty.
    deadline: Arc<OnceLock<Instant>>,
    stopped: Receiver<()>,
}

impl Drop for Flush {
    fn drop(&mut self) {
        let _ = self.deadline.set(Instant::now() + PATIENCE);
        // If the queue is full, the writer is awake and will see the deadline.
        let _ = self.queue.try_send(Entry::End);
        let _ = self.stopped.recv_timeout(PATIENCE + LAST_WRITE);
    }
}

fn spawn_writer(
    queue: SyncSender<Entry>,
    waiting: Receiver<Entry>,
    output: Output,
    left_out: Arc<AtomicU64>,
) -> io::Result<Flush> {
    let (has_stopped, stopped) = sync_channel(1);
    let deadline = Arc::new(OnceLock::new());
    let writers_deadline = Arc::clone(&deadline);
    thread::Builder::new()
        .name("log-lines".to_owned())
        .spawn(move || {
            write_all(waiting, output, &left_out, &writers_deadline);
            let _ = has_stopped.send(());
        })?;
    Ok(Flush {
        queue,
        deadline,
        stopped,
    })
}

/// Queues lines for [`write_all`].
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
    /// Called once per log line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // JSON leaves DEL and the C1 controls as they are. Tabs and escape sequences here are the format's own.
        let text = String::from_utf8_lossy(line);
        let text = printable_except(&text, &['\n', '\t', '\x1b']).into_owned();
        if self.queue.try_send(Entry::Line(text.into_bytes())).is_err() {
            self.left_out.fetch_add(1, Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The destinations of log lines.
struct Output {
    file: Option<LogFile>,
    /// Whether the last write to the file failed.
    is_failing: bool,
    style: Style,
}

impl Output {
    /// Writes a line. Falls back to standard error if the file cannot be written, for example
    /// because its disk is full or its directory was removed.
    fn write(&mut self, line: &[u8]) {
        let mut to_stderr = self.style.to_stderr || self.file.is_none() && !self.style.to_stdout;
        // A failure to write to a standard stream cannot be reported anywhere.
        if let Some(file) = &mut self.file {
            let error = file.write(line).err();
            let was_failing = std::mem::replace(&mut self.is_failing, error.is_some());
            to_stderr |= self.is_failing;
            if let Some(error) = error.filter(|_| !was_failing) {
                let notice = self.style.notice(&format!(
                    "quorate: log file {}: {error}: logging to standard error until the file is writable",
                    file.path().display()
                ));
                let _ = io::stderr().write_all(notice.as_bytes());
            }
        }
        if to_stderr {
            let _ = io::stderr().write_all(line);
        }
        if self.style.to_stdout {
            let _ = io::stdout().write_all(line);
        }
    }
}

impl Style {
    /// Formats a line that the logger writes about itself.
    fn notice(self, text: &str) -> String {
        self.format
            .map_or_else(|| format!("{text}\n"), |format| format.warning(text))
    }
}

fn write_all(
    queue: Receiver<Entry>,
    mut output: Output,
    left_out: &AtomicU64,
    deadline: &OnceLock<Instant>,
) {
    let next = move || match deadline.get() {
        None => queue.recv().ok(),
        Some(deadline) if Instant::now() < *deadline => queue.try_recv().ok(),
        Some(_) => None,
    };
    for entry in std::iter::from_fn(next) {
        match entry {
            Entry::Line(line) => output.write(&line),
            Entry::End => return,
            Entry::Reopen => {
                if let Some(file) = &mut output.file {
                    file.reopen();
                }
            }
        }
        let left_out = left_out.swap(0, Relaxed);
        if left_out > 0 {
            let line = output.style.notice(&format!(
                "{left_out} log lines were dropped because the log output could not keep up"
            ));
            output.write(line.as_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::TrySendError;

    use super::*;

    #[test]
    fn a_client_cannot_put_control_characters_into_a_line() {
        let (queue, lines) = sync_channel(2);
        let sink = || Sink {
            queue: queue.clone(),
            left_out: Arc::default(),
        };
        let name = "a\n\t\r\u{1b}[2J\u{7f}\u{9b}";
        let log = || tracing::warn!(%name, "{name}");
        let text = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(sink());
        tracing::subscriber::with_default(text.fmt_fields(PrintableFields).finish(), log);
        let json = tracing_subscriber::fmt().with_writer(sink()).json();
        tracing::subscriber::with_default(json.finish(), log);
        let [text, json] = [(); 2].map(|()| match lines.try_recv() {
            Ok(Entry::Line(line)) => String::from_utf8(line).unwrap(),
            _ => panic!("a line is missing"),
        });
        for line in [&text, &json] {
            assert!(!line.trim_end().contains(char::is_control), "{line:?}");
        }
        let json: serde_json::Value = serde_json::from_str(&json).unwrap();
        assert_eq!(json["fields"]["name"], name);
    }

    /// With a capacity of 3 the queue is full at first, and may have no room for [`Entry::End`].
    #[test]
    fn flush_writes_the_queued_lines_and_stops_the_writer() {
        for capacity in [3, WAITING_MAX] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join("log");
            let output = Output {
                file: Some(LogFile::new(path.clone(), 1024, 1)),
                is_failing: false,
                style: Style::default(),
            };
            let line = |text: &str| Entry::Line(text.into());
            let (queue, waiting) = sync_channel(capacity);
            for text in ["a\n", "b\n", "c\n"] {
                queue.send(line(text)).unwrap();
            }
            drop(spawn_writer(queue.clone(), waiting, output, Arc::default()).unwrap());
            let late = queue.try_send(line("late\n"));
            assert!(matches!(late, Err(TrySendError::Disconnected(_))));
            assert_eq!(std::fs::read_to_string(path).unwrap(), "a\nb\nc\n");
        }
    }
}
