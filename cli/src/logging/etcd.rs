//! etcd's two log formats, which its launchers and log pipelines parse.

use std::fmt::{self, Write as _};
use std::time::SystemTime;

use serde_json::Value;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

const OWN_KEYS: [&str; 4] = ["level", "ts", "caller", "msg"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// One object per line, with the keys `level`, `ts`, `caller` and `msg`, followed by the event's fields.
    Json,
    /// The time, level, caller and message, and the fields as a JSON object, separated by tabs.
    Console,
}

#[derive(Default)]
struct Fields {
    message: Option<String>,
    /// As members of a JSON object, each after a comma.
    others: String,
}

impl Fields {
    fn add(&mut self, field: &Field, value: impl Into<Value>) {
        match (field.name(), value.into()) {
            ("message", Value::String(text)) => self.message = Some(text),
            (name, value) => {
                let prefix = if OWN_KEYS.contains(&name) {
                    "field-"
                } else {
                    ""
                };
                let key = Value::from(format!("{prefix}{name}"));
                // Writing to a string does not fail.
                let _ = write!(self.others, ",{key}:{value}");
            }
        }
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value);
    }
}

impl Format {
    /// Formats a warning of the logger itself.
    pub(super) fn warning(self, message: &str) -> String {
        self.line(Level::WARN, &caller(file!(), line!()), message, "")
    }

    fn line(self, level: Level, caller: &str, message: &str, fields: &str) -> String {
        let time = humantime::format_rfc3339_micros(SystemTime::now());
        let level = match level {
            Level::ERROR => "error",
            Level::WARN => "warn",
            Level::INFO => "info",
            _ => "debug",
        };
        if self == Self::Json {
            let (caller, message) = (Value::from(caller), Value::from(message));
            return format!(
                "{{\"level\":\"{level}\",\"ts\":\"{time}\",\"caller\":{caller},\"msg\":{message}{fields}}}\n"
            );
        }
        // A message may quote a client, who must not be able to forge a line.
        let message = message.replace(char::is_control, " ");
        match fields.strip_prefix(',') {
            Some(fields) => format!("{time}\t{level}\t{caller}\t{message}\t{{{fields}}}\n"),
            None => format!("{time}\t{level}\t{caller}\t{message}\n"),
        }
    }
}

/// Returns `directory/file.rs:line`.
fn caller(path: &str, line: u32) -> String {
    let start = path.rmatch_indices('/').nth(1);
    format!("{}:{line}", &path[start.map_or(0, |(at, _)| at + 1)..])
}

impl<S, N> FormatEvent<S, N> for Format
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let (about, mut fields) = (event.metadata(), Fields::default());
        event.record(&mut fields);
        let caller = caller(
            about.file().unwrap_or(about.target()),
            about.line().unwrap_or(0),
        );
        let message = fields.message.as_deref().unwrap_or(about.target());
        writer.write_str(&self.line(*about.level(), &caller, message, &fields.others))
    }
}
