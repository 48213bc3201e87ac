//! `quorate watch`

mod events;
mod exec;

use quorate_client::watch::{End, Item, WatchStream};
use quorate_client::{OnExpiry, Zxid};

use self::events::{Change, Report};
use self::exec::Program;
use super::super::output::reader_gone;
use super::arguments::path_of;
use crate::online::verb::*;

/// The number of events that can be buffered while earlier ones are printed or handled.
const BUFFER: usize = 65_536;

/// Print changes to a znode as they happen, or run a command for each
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    quorate watch /app/config --recursive --data\n  \
    quorate watch /app/ready --once && echo go\n  \
    quorate watch /app/config --initial -- sh -c 'quorate get /app/config > new && mv new app.conf'\n\n\
    COMMAND receives the znode's data on standard input (empty if the znode was deleted), the path in QUORATE_PATH, \
    and the event in QUORATE_EVENT: created, changed, deleted, children, initial or gap. Changes that occur while \
    COMMAND is running are coalesced: afterwards it runs once for each znode that changed.\n\n\
    After a reconnect, the watch reports the changes it missed. If the server cannot supply all of them, the watch \
    reports a gap event, which counts as a change so that a waiting script checks again. Ctrl-C exits with code 0.")]
pub(crate) struct Watch {
    /// Znode to watch; it need not exist yet
    #[arg(id = "PATH")]
    path: String,
    /// Also watch all descendants
    #[arg(long, short)]
    recursive: bool,
    /// Also print the new data
    #[arg(long, short)]
    data: bool,
    /// Report the znode's current state first
    #[arg(long)]
    initial: bool,
    /// Replay the changes after this zxid, as printed by --output json or 'quorate stat'
    #[arg(long, value_name = "ZXID", value_parser = zxid, conflicts_with = "initial")]
    since: Option<Zxid>,
    /// Exit after N changes
    #[arg(long, short = 'n', value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Exit after the first change
    #[arg(long, conflicts_with = "count")]
    once: bool,
    /// Same as -- COMMAND; consumes all remaining arguments
    #[arg(long, value_name = "COMMAND", num_args = 1.., action = clap::ArgAction::Set, conflicts_with = "data", allow_hyphen_values = true)]
    exec: Vec<String>,
    /// Command to run for each change, one at a time
    #[arg(id = "COMMAND", last = true, conflicts_with_all = ["data", "exec"])]
    command: Vec<String>,
}

fn zxid(text: &str) -> Result<Zxid, &'static str> {
    let number = match text.trim().to_lowercase().strip_prefix("0x") {
        Some(digits) => i64::from_str_radix(digits, 16),
        None => text.trim().parse(),
    };
    let number = number.ok().filter(|number| *number >= 0);
    number
        .map(Zxid)
        .ok_or("expected a zxid, such as 0x1f or 31")
}

pub(crate) async fn run(cli: &Cli, given: &Watch) -> Result<Exit, Failure> {
    let path = path_of(&given.path)?;
    // Use a dedicated session, which is replaced when it expires.
    let client = cli
        .options
        .connect(|builder| builder.on_expiry(OnExpiry::NewSession))
        .await?;
    let watching = watch(cli, given, &client, &path);
    let done = tokio::select! {
        done = watching => done,
        // A running command also receives Ctrl-C from the terminal, and exits on its own.
        _ = tokio::signal::ctrl_c() => Ok(Exit::Graceful),
    };
    client.close().await;
    done
}

async fn watch(cli: &Cli, given: &Watch, client: &Client, path: &str) -> Result<Exit, Failure> {
    let mut watch = client.watch(path).buffer(BUFFER);
    if given.recursive {
        watch = watch.recursive();
    }
    if let Some(since) = given.since {
        client.sync("/").await?;
        if since > client.last_zxid() {
            bail!(Usage: "--since {:#x} is later than the last zxid, {:#x}: check that it comes from this ensemble",
                since.0, client.last_zxid().0);
        }
        watch = watch.since(since);
    }
    // Set the watch before the initial read, so that no later change is missed.
    let mut changes = Changes {
        stream: watch.await?,
        client: client.clone(),
        gap: None,
        top: path.to_owned(),
    };
    let left = if given.once { Some(1) } else { given.count };
    match Program::new(given) {
        Some(program) => program.run(client, &mut changes, given.initial, left).await,
        None => {
            let report = Report {
                output: cli.output,
                with_data: given.data,
            };
            tokio::select! {
                done = report.run(client, &mut changes, given.initial, left) => done,
                () = reader_gone() => Ok(Exit::Graceful),
            }
        }
    }
}

/// The events of a watch.
struct Changes {
    stream: WatchStream,
    client: Client,
    top: String,
    /// A gap that was received but not yet reported.
    gap: Option<Item>,
}

impl Changes {
    /// Waits for the next change. Cancel safe.
    async fn next(&mut self) -> Result<Change, Failure> {
        if self.gap.is_none() {
            match self.stream.next().await {
                Ok(Item::Event(event)) => return Ok(Change::event(event)),
                Ok(gap) => self.gap = Some(gap),
                Err(End::AuthFailed) => return Err(Failure::new(Exit::Denied, End::AuthFailed)),
                Err(end) => return Err(Failure::new(Exit::Unavailable, end)),
            }
        }
        // The server restores the watch before it responds to this request. A consumer that reads
        // the znode when the gap is reported therefore misses no change.
        let _ = self.client.exists(&self.top).await;
        Ok(self
            .gap
            .take()
            .map_or_else(|| Change::new("gap", &self.top), |gap| self.seen(gap)))
    }

    /// Returns the next change if one is already buffered.
    fn try_next(&mut self) -> Option<Change> {
        if self.gap.is_some() {
            return None;
        }
        match self.stream.next_at_hand()? {
            Item::Event(event) => Some(Change::event(event)),
            gap => {
                self.gap = Some(gap);
                None
            }
        }
    }

    fn seen(&self, item: Item) -> Change {
        match item {
            Item::Event(event) => Change::event(event),
            Item::Gap(gap) => Change::gap(&self.top, gap),
            // Treat an unknown kind of item as a gap, which is the safe interpretation.
            _ => Change::new("gap", &self.top),
        }
    }
}
