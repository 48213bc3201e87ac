//! Who held locks and led elections, when, and why that ended.

use maud::{Html, html};
use quorate_server::locks::{Cause, HistoryQuery, Tenure};
use quorate_server::serving::node::Node;

use super::timeline;
use crate::page::{Shown, foreign, lock_link, maybe, moment, said, span, table};
use crate::visit::Visit;

const TENURES_SHOWN: usize = 100;

pub(crate) fn head(visit: &Visit) -> Html {
    html! {
        h1 { "History of locks and elections" }
        form.bar action="lock-history" { label { "Subtree" input name="path" value=(visit.text("path")); } button { "Filter" } }
    }
}

pub(crate) async fn all(visit: &Visit) -> Shown {
    let history = History::read(visit, &*visit.may_read()?, visit.text("path")).await;
    Ok(history.table(true))
}

/// The tenures that a visitor may see.
pub(super) struct History {
    pub(super) tenures: Vec<Tenure>,
    missing_servers: Vec<u64>,
}

impl History {
    pub(super) async fn read(visit: &Visit, server: &Node, path: &str) -> Self {
        let history = server
            .query_lock_history(&HistoryQuery::new(path, None, None))
            .await;
        let mut tenures = history.tenures;
        tenures.retain(|it| visit.may_read_tenure(server, it));
        tenures.sort_by_key(|it| {
            (
                it.cause.is_some(),
                std::cmp::Reverse(it.until_ms.unwrap_or(it.since_ms)),
            )
        });
        Self {
            tenures,
            missing_servers: history.missing_servers,
        }
    }

    /// The timeline and the table of one lock.
    pub(super) fn of_one_lock(&self, now_ms: i64) -> Html {
        let shown = &self.tenures[..self.tenures.len().min(TENURES_SHOWN)];
        html! { (timeline::of(shown, now_ms)) (self.table(false)) }
    }

    fn table(&self, has_paths: bool) -> Html {
        let shown = self.tenures.iter().take(TENURES_SHOWN);
        let none = "No holders are on record.";
        let rows = match has_paths {
            true => {
                let row = |it: &Tenure| {
                    let [holder, _token, since, held, outcome] = cells(it);
                    [lock_link(&it.lock), holder, since, held, outcome]
                };
                table(
                    ["Path", "Holder", "Since (UTC)", "Held for", "Outcome"],
                    shown.map(row),
                    none,
                )
            }
            false => table(
                ["Holder", "Token", "Since (UTC)", "Held for", "Outcome"],
                shown.map(cells),
                none,
            ),
        };
        html! {
            p.none { "Who came and left: current and past holders, newest first." }
            div.history { (rows) }
            @if self.tenures.len() > TENURES_SHOWN { p.none { code { "quorate who --history" } " lists older ones." } }
            @for server in &self.missing_servers {
                p.none { "Server " (server) " is not responding: details that only it has seen are missing." }
            }
        }
    }
}

/// The holder's identity, or else its session.
pub(super) fn holder_of(tenure: &Tenure) -> &str {
    let name = Some(&tenure.identity).filter(|name| !name.is_empty());
    name.or(tenure.session.as_ref()).map_or("–", String::as_str)
}

fn cells(tenure: &Tenure) -> [Html; 5] {
    let since_ms = Some(tenure.since_ms).filter(|ms| *ms > 0);
    let held = tenure.until_ms.zip(since_ms).map(|(until, since)| {
        let ms = until.saturating_sub(since).max(0).unsigned_abs();
        html! { time title=(format!("until {}", moment(until))) { (span(ms)) } }
    });
    let is_routine = matches!(tenure.cause, None | Some(Cause::Released));
    let has_failed = tenure.has_failed();
    // The row has the date.
    let time_of_day = |ms| moment(ms).split_once(' ').unwrap_or_default().1.to_owned();
    [
        html! { b { (foreign(holder_of(tenure))) } },
        maybe(tenure.token),
        html! { time { (maybe(since_ms.map(|ms| moment(ms).replace(" UTC", "")))) } },
        held.unwrap_or_else(|| said("–")),
        html! { span.none[is_routine].failed[has_failed] { (foreign(&tenure.explanation(time_of_day))) } },
    ]
}
