//! Draws tenures on a time axis, one row for each holder, so that failures stand out from planned hand-overs.

use maud::{Html, html};
use quorate_server::locks::Tenure;

use super::lock_history::holder_of;
use crate::page::{foreign, moment};
use crate::text::escaped;

const ROWS_MAX: usize = 12;
/// The shortest bar, as a percentage of the axis.
const WIDTH_MIN: f64 = 0.3;

/// `tenures` are ordered with the newest first.
pub(super) fn of(tenures: &[Tenure], now_ms: i64) -> Html {
    let mut rows: Vec<(&str, Vec<&Tenure>)> = Vec::new();
    for tenure in tenures.iter().filter(|it| it.since_ms > 0) {
        match rows.iter().position(|(name, _)| *name == holder_of(tenure)) {
            Some(at) => rows[at].1.push(tenure),
            None if rows.len() < ROWS_MAX => rows.push((holder_of(tenure), vec![tenure])),
            // The axis begins here, so that no gap looks like a time without a holder.
            None => break,
        }
    }
    let end_of = |it: &Tenure| {
        it.until_ms.unwrap_or(if it.cause.is_none() {
            now_ms
        } else {
            it.since_ms
        })
    };
    let drawn = || rows.iter().flat_map(|(_, tenures)| tenures);
    let (Some(from), Some(to)) = (
        drawn().map(|it| it.since_ms).min(),
        drawn().map(|it| end_of(it)).max(),
    ) else {
        return html! {};
    };
    let x = |ms: i64| {
        (100.0 - WIDTH_MIN) * ms.saturating_sub(from).max(0) as f64
            / to.saturating_sub(from).max(1) as f64
    };
    html! {
        figure.timeline {
            @for (name, tenures) in &rows {
                span { (foreign(name)) }
                svg height="20" width="100%" role="img" aria-label=(format!("Tenures of {}", escaped(name))) {
                    @for tenure in tenures.iter().rev() {
                        @let (left, has_failed) = (x(tenure.since_ms), tenure.has_failed());
                        @let width = (x(end_of(tenure)) - left).max(WIDTH_MIN);
                        g.failed[has_failed].current[tenure.cause.is_none()] {
                            title { (moment(tenure.since_ms)) ": " (escaped(&tenure.explanation(moment))) }
                            rect x=(format!("{left:.2}%")) width=(format!("{width:.2}%")) y="4" height="12" {}
                            @if has_failed { text x=(format!("{:.2}%", left + width)) y="15" { "✕" } }
                        }
                    }
                }
            }
            div.axis { span { (moment(from)) } span { (moment(to)) } }
            p.none { span.planned { "■" } " planned end " span.failed { "■✕" } " crash or failure " span.current { "■" } " still held" }
        }
    }
}
