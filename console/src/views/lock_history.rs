//! Who held locks and led elections, when, and why that ended.

use maud::{Markup, html};
use quorate_server::locks::{Cause, Tenure};
use quorate_server::serving::services::Services;

use crate::page::{Shown, foreign, lock_link, maybe, moment, said, span, table};
use crate::visit::Visit;

const TENURES_SHOWN: usize = 100;

pub(crate) fn head(visit: &Visit) -> Markup {
    html! {
        h1 { "History of locks and elections" }
        form.bar action="lock-history" { label { "Subtree" input name="path" value=(visit.text("path")); } button { "Filter" } }
    }
}

pub(crate) async fn all(visit: &Visit) -> Shown {
    let history = History::read(visit, &*visit.may_read()?, visit.text("path").trim()).await;
    Ok(history.table())
}

/// The tenures that a visitor may see.
pub(super) struct History {
    pub(super) tenures: Vec<Tenure>,
    missing_servers: Vec<u64>,
}

impl History {
    pub(super) async fn read(visit: &Visit, server: &Services, path: &str) -> Self {
        let history = server.lock_history(path).await;
        let mut tenures = history.tenures;
        tenures.retain(|it| {
            (visit.login.is_some() || !it.is_restricted) && !visit.is_closed(server, &it.lock)
        });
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

    pub(super) fn table(&self) -> Markup {
        let rows = self.tenures.iter().take(TENURES_SHOWN).map(|it| {
            let since_ms = Some(it.since_ms).filter(|ms| *ms > 0);
            let held_ms = it
                .until_ms
                .zip(since_ms)
                .map(|(until, since)| until.saturating_sub(since).max(0));
            let is_routine = matches!(it.cause, None | Some(Cause::Released));
            let name = Some(&it.identity)
                .filter(|name| !name.is_empty())
                .or(it.session.as_ref());
            [
                lock_link(&it.lock),
                html! { b { (foreign(name.map_or("–", String::as_str))) } },
                maybe(it.token),
                maybe(since_ms.map(moment)),
                maybe(it.until_ms.map(moment)),
                held_ms.map_or_else(|| said("–"), |ms| said(span(ms.unsigned_abs()))),
                html! { span.none[is_routine] { (foreign(&it.explanation(moment))) } },
            ]
        });
        html! {
            p.none { "Who came and left: current and past holders, newest first." }
            (table(["Path", "Holder", "Token", "Since", "Until", "Held for", "Outcome"], rows, "No holders are on record."))
            @if self.tenures.len() > TENURES_SHOWN { p.none { code { "quorate who --history" } " lists older ones." } }
            @for server in &self.missing_servers {
                p.none { "Server " (server) " is down or runs an earlier release: details that only it has seen are missing." }
            }
        }
    }
}
