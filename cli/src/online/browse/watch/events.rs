//! Prints watch events, one per line.

use std::time::SystemTime;

use quorate_client::watch::{Event, Gap};
use quorate_client::{Bytes, EventType, Zxid};

use super::Changes;
use crate::online::verb::*;

/// The maximum number of changes whose data is read in one batch.
const TOGETHER: usize = 256;

/// A change, or a gap in which changes may have been missed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) event: &'static str,
    pub(super) path: String,
    /// The zxid of the change. For a gap, the last zxid before the gap.
    zxid: Option<Zxid>,
}

impl Change {
    pub(super) fn new(event: &'static str, path: &str) -> Self {
        Self {
            event,
            path: path.to_owned(),
            zxid: None,
        }
    }

    pub(super) fn gap(top: &str, gap: Gap) -> Self {
        Self {
            zxid: Some(gap.since),
            ..Self::new("gap", top)
        }
    }

    pub(super) fn event(event: Event) -> Self {
        let word = match event.kind {
            EventType::NodeCreated => "created",
            EventType::NodeDeleted => "deleted",
            EventType::NodeDataChanged => "changed",
            EventType::NodeChildrenChanged => "children",
        };
        Self {
            event: word,
            path: event.path,
            zxid: event.zxid,
        }
    }

    /// Returns true if the znode has data to read after this change.
    pub(super) fn has_data(&self) -> bool {
        matches!(self.event, "created" | "changed" | "initial")
    }

    fn text(&self) -> String {
        let path = escaped(&self.path);
        match (self.event, self.zxid) {
            ("gap", Some(since)) => {
                format!("gap {path}: changes since {:#x} may be missing", since.0)
            }
            ("gap", None) => format!("gap {path}: changes may be missing"),
            (event, _) => format!("{event} {path}"),
        }
    }
}

/// Awaits a read and returns the data, or `None` if the data is unavailable.
pub(super) async fn data(
    read: impl IntoFuture<Output = Result<(Bytes, quorate_client::Stat), Error>>,
) -> Result<Option<Bytes>, Error> {
    match read.await {
        Ok((data, _)) => Ok(Some(data)),
        // The znode was deleted or is not readable. The change is still reported.
        Err(error) if error.is(Reason::NoNode) || error.is(Reason::NoAuth) => Ok(None),
        // The next session reports a gap before its events, and its reads supersede this one.
        Err(error) if error.needs_new_session() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The machine-readable form of a change.
#[derive(Serialize)]
struct Line<'a> {
    event: &'a str,
    path: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    zxid: Option<String>,
    time: String,
    #[serde(flatten)]
    data: Option<DataValue>,
}

/// Prints changes.
pub(super) struct Report {
    pub(super) output: Output,
    pub(super) with_data: bool,
}

impl Report {
    /// Prints changes until `left` have been printed, or indefinitely if it is `None`.
    pub(super) async fn run(
        &self,
        client: &Client,
        changes: &mut Changes,
        initial: bool,
        mut left: Option<u64>,
    ) -> Result<Exit, Failure> {
        if initial && client.exists(&changes.top).await?.is_some() {
            self.print(client, vec![Change::new("initial", &changes.top)])
                .await?;
        }
        while left != Some(0) {
            let mut together = vec![changes.next().await?];
            let room = left.map_or(TOGETHER, |left| {
                usize::try_from(left).map_or(TOGETHER, |left| left.min(TOGETHER))
            });
            while together.len() < room
                && let Some(seen) = changes.try_next()
            {
                together.push(seen);
            }
            left = left.map(|left| left - together.len() as u64);
            self.print(client, together).await?;
        }
        Ok(Exit::Graceful)
    }

    async fn print(&self, client: &Client, together: Vec<Change>) -> Result<(), Failure> {
        let with_reads = together.into_iter().map(|seen| {
            let wants = self.with_data && seen.has_data();
            let read = wants.then(|| client.get(&seen.path).send());
            (seen, read)
        });
        for (seen, read) in with_reads.collect::<Vec<_>>() {
            let data = match read {
                Some(read) => data(read).await?,
                None => None,
            };
            let mut text = seen.text();
            if let Some(data) = data.as_ref().filter(|data| !data.is_empty()) {
                // Escape newlines to keep each change on one line.
                text.push_str(&format!(" = {}", data_text(data).replace('\n', "\\n")));
            }
            let line = Line {
                event: seen.event,
                path: &seen.path,
                zxid: seen.zxid.map(|zxid| format!("{:#x}", zxid.0)),
                time: humantime::format_rfc3339_millis(SystemTime::now()).to_string(),
                data: data.as_deref().map(|data| DataValue::new(Some(data))),
            };
            self.output.event(&line, &text)?;
        }
        Ok(())
    }
}
