//! Prints the deletes and changes that a history has below a path, so that an operator can pick the moment before one.

use quorate_server::repair::history::{Chain, Incident};

use crate::online::verb::*;
use crate::shared::past;

#[derive(Debug, Serialize)]
struct Event {
    time: String,
    event: &'static str,
    count: u64,
    path: String,
    client: String,
    /// That of the first request.
    zxid: String,
    until: String,
    /// Where the connection's run of such writes began, if that was before this row.
    continues: Option<String>,
}

columns!(Event: |it|
    "TIME" => it.time,
    "UNTIL" => it.until,
    "ZXID" => it.zxid,
    "EVENT" => it.event,
    "COUNT" => it.count,
    "PATH" => it.path,
    "CLIENT" => it.client,
    "CONTINUES" => it.continues.as_deref().unwrap_or_default());

impl From<Incident> for Event {
    fn from(it: Incident) -> Self {
        Self {
            time: past::time_text(it.first.time_ms),
            event: if it.is_delete { "deleted" } else { "changed" },
            count: it.count,
            path: it.path,
            client: it.client,
            zxid: format!("{:#x}", it.first.zxid),
            until: past::time_text(it.last_ms),
            continues: (it.run != it.first.zxid).then(|| format!("{:#x}", it.run)),
        }
    }
}

pub(super) fn list(
    cli: &Cli,
    (chain, incidents): (Chain, Vec<Incident>),
    top: &str,
) -> Result<(), Failure> {
    let Some((oldest, newest)) = chain.oldest.zip(chain.newest) else {
        bail!(NotFound: "there is no history here, only one state: pass --latest to restore from it");
    };
    say(&format!(
        "the history reaches from {} to {}",
        past::time_text(oldest.time_ms),
        past::time_text(newest.time_ms)
    ));
    chain.problems.iter().for_each(|problem| say(problem));
    let rows = incidents.iter().map(|it| it.number).max().unwrap_or(0);
    let omitted = rows.saturating_sub(incidents.len() as u64);
    let events: Vec<Event> = incidents.into_iter().map(Event::from).collect();
    cli.output.rows(&events)?;
    if omitted > 0 {
        say(&format!(
            "rows omitted: {omitted}. Only the newest and the largest are listed: name a narrower path, or use 'quorate log dump'"
        ));
    }
    match events.is_empty() {
        true => say(&format!(
            "it has no deletes or changes at or below {}",
            escaped(top)
        )),
        false => {
            say("to restore the state before a row, run this command again with --before ZXID");
        }
    }
    if events.iter().any(|it| it.continues.is_some()) {
        say(
            "CONTINUES is a guess: that client's earlier rows, from that zxid on, may belong to the same recursive delete; \
             compare the plans for both zxids with --dry-run",
        );
    }
    Ok(())
}
