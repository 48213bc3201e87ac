//! What is around each view, and the pieces that several have.

use std::fmt::Display;
use std::time::{Duration, SystemTime};

use axum::http::StatusCode;
use axum::response::{Html as HtmlBody, IntoResponse as _, Redirect, Response};
use maud::{DOCTYPE, Html, html};
use quorate_client::SessionId;
use quorate_server::locks::Contender;

use crate::failure::{Failure, Status};
use crate::text::escaped;
use crate::visit::Visit;

/// The body of a view.
pub(crate) type Shown = Result<Html, Failure>;

/// The name and the title of each section's first view.
const MENU: [(&str, &str); 9] = [
    ("", "Ensemble"),
    ("locks", "Locks"),
    ("tree", "Tree"),
    ("keys", "Keys"),
    ("sessions", "Sessions"),
    ("usage", "Usage"),
    ("live", "Live"),
    ("changes", "Changes"),
    ("ensembles", "Contexts"),
];

/// The last millisecond of the year 9999.
const TIME_MAX_MS: i64 = 253_402_300_799_999;

/// Of a name or an identity.
const SHOWN_CHARS_MAX: usize = 300;
/// The admin port reads no longer request, so a link with a longer value could not be followed.
pub(crate) const LINK_BYTES_MAX: usize = 32 << 10;

pub(crate) fn no_head(_: &Visit) -> Html {
    html! {}
}

/// A page that is no view.
pub(crate) fn still(visit: &Visit, title: &str, main: &Html) -> HtmlBody<String> {
    whole(visit, title, None, main)
}

/// A page that says what went wrong.
pub(crate) fn failed(visit: &Visit, title: &str, failure: &Failure) -> Response {
    (status_of(failure), still(visit, title, &trouble(failure))).into_response()
}

/// `view` is the section of a view, and whether it is live.
pub(crate) fn whole(
    visit: &Visit,
    title: &str,
    view: Option<(&str, bool)>,
    main: &Html,
) -> HtmlBody<String> {
    let server = visit
        .server()
        .map(|server| format!("server {}", server.config.server_id.max(1)));
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Quorate" }
                link rel="stylesheet" href="console.css";
                link rel="icon" href="icon.svg";
                script src="console.js" {}
            }
            body {
                a.skip href="#main" { "Skip to content" }
                header {
                    span.name { b { "Quorate" } " " (server.unwrap_or_default()) }
                    nav aria-label="Views" {
                        @for (name, title) in MENU {
                            a href={ "./" (name) } aria-current=[view.filter(|(section, _)| *section == name).map(|_| "page")] { (title) }
                        }
                    }
                    span.tools {
                        @if view.is_some_and(|(_, is_live)| is_live) { button #pause hidden type="button" aria-pressed="false" { "Pause" } }
                        button #theme hidden type="button" { "Theme" }
                        @match &visit.login {
                            Some(login) => form method="post" action="act?do=log_out" {
                                input type="hidden" name="token" value=(login.token);
                                button title={ "Logged in: " (login.user) } { "Log out" }
                            },
                            None => a.button.login href="login" { "Log in" },
                        }
                    }
                }
                main #main {
                    p #notice .trouble role="status" hidden {}
                    p #held role="status" hidden { "Updates wait until you move the pointer off the table and clear the selection." }
                    @if visit.cookie.is_some() && visit.login.is_none() {
                        p.trouble { "Your login has expired. " a.login href="login" { "Log in again" } }
                    }
                    (main)
                }
            }
        }
    };
    HtmlBody(page.into_string())
}

pub(crate) fn status_of(failure: &Failure) -> StatusCode {
    failure.status.into()
}

pub(crate) fn trouble(failure: &Failure) -> Html {
    html! {
        p.trouble role="alert" {
            (failure.message.trim_end_matches('.')) "."
            @if failure.status == Status::Denied { " " a.login href="login" { "Log in" } }
        }
    }
}

/// The address of a view, without the values that are empty. It leads nowhere if a value is too long.
pub(crate) fn link(view: &str, values: &[(&str, &str)]) -> String {
    if values.iter().any(|(_, value)| value.len() > LINK_BYTES_MAX) {
        return "#".to_owned();
    }
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(values.iter().filter(|(_, value)| !value.is_empty()));
    format!("{view}?{}", query.finish().replace("%2F", "/"))
}

/// Text that clients have chosen: it can neither turn its neighbours round nor fill the page.
pub(crate) fn foreign(text: &str) -> Html {
    let shown: String = text.chars().take(SHOWN_CHARS_MAX).collect();
    html! { bdi { (escaped(&shown)) @if shown.len() < text.len() { "…" } } }
}

/// A button that copies `text` exactly. The style sheet labels it, so that it is no part of a selection.
pub(crate) fn copy(text: &str) -> Html {
    html! { @if text.len() <= LINK_BYTES_MAX { button.copy type="button" aria-label="Copy" data-copy=(text) {} } }
}

pub(crate) fn znode_link(path: &str, text: &str) -> Html {
    html! { a.path href=(link("tree", &[("path", path)])) { (foreign(text)) } }
}

pub(crate) fn lock_link(path: &str) -> Html {
    html! { a.path href=(link("lock", &[("path", path)])) { (foreign(path)) } }
}

/// Redirects to the login form, and afterwards to this view.
pub(crate) fn to_login(view: &str, values: &[(&str, &str)]) -> Response {
    Redirect::to(&link("login", &[("next", &link(view, values))])).into_response()
}

/// The name that a contender has given itself, or else its session.
pub(crate) fn who(contender: &Contender) -> String {
    match (contender.identity.trim(), SessionId::new(contender.session)) {
        ("", Some(session)) => session.to_string(),
        _ => contender.identity.clone(),
    }
}

/// The path of a znode's child.
pub(crate) fn below(parent: &str, name: &str) -> String {
    match name {
        "" => parent.to_owned(),
        name => format!("{}/{name}", parent.trim_end_matches('/')),
    }
}

pub(crate) fn session_link(session: SessionId) -> Html {
    html! { a.path href=(link("session", &[("id", &session.to_string())])) { (session) } }
}

/// Leads to the page that asks whether an action is meant.
pub(crate) fn action(name: &str, text: &str, values: &[(&str, &str)]) -> Html {
    html! { a.button href=(link("act", &[&[("do", name)], values].concat())) { (text) } }
}

/// On a narrow screen each row becomes a list, for which the cells have their headings.
pub(crate) fn table<const N: usize>(
    headings: [&str; N],
    rows: impl IntoIterator<Item = [Html; N]>,
    if_none: &str,
) -> Html {
    let mut rows = rows.into_iter().peekable();
    html! {
        @if rows.peek().is_none() { p.none { (if_none) } } @else {
            table {
                thead { tr { @for heading in headings { th scope="col" { (heading) } } } }
                tbody { @for row in rows { tr { @for (cell, heading) in row.iter().zip(headings) { td data-h=(heading) { (cell) } } } } }
            }
        }
    }
}

/// Text in a cell.
pub(crate) fn said(value: impl Display) -> Html {
    html! { (value.to_string()) }
}

/// A dash where it is not known.
pub(crate) fn maybe(value: Option<impl Display>) -> Html {
    value.map_or_else(|| said("–"), said)
}

/// A state, by a sign as well as by a colour.
pub(crate) fn badge(is_good: bool, text: &str) -> Html {
    html! { span class=(if is_good { "badge good" } else { "badge bad" }) { (text) } }
}

/// `1,234,567`
pub(crate) fn count(number: impl Display) -> String {
    let mut text = number.to_string();
    for at in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(at, ',');
    }
    text
}

pub(crate) fn bytes(bytes: u64) -> String {
    bytesize::ByteSize(bytes).display().iec().to_string()
}

/// In the two largest units.
pub(crate) fn span(ms: u64) -> String {
    match ms / 1000 {
        0..10 => format!("{:.1} s", ms as f64 / 1000.0),
        s @ 10..60 => format!("{s} s"),
        s @ 60..3600 => format!("{} min {} s", s / 60, s % 60),
        s @ 3600..86_400 => format!("{} h {} min", s / 3600, s / 60 % 60),
        s => format!("{} d {} h", s / 86_400, s / 3600 % 24),
    }
}

pub(crate) fn ms_of(time: SystemTime) -> i64 {
    let since = time
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// How long ago a time was, in milliseconds since 1970; 0 is never.
pub(crate) fn age(ms: i64) -> Html {
    let age = u64::try_from(ms_of(SystemTime::now()).saturating_sub(ms)).unwrap_or(0);
    html! { @if ms > 0 { time title=(time_text(ms)) { (span(age)) } } @else { "–" } }
}

fn time_text(ms: i64) -> String {
    let since = Duration::from_millis(ms.clamp(0, TIME_MAX_MS).unsigned_abs());
    humantime::format_rfc3339_millis(SystemTime::UNIX_EPOCH + since).to_string()
}

/// `23:59 UTC`
pub(crate) fn clock_time(ms: i64) -> String {
    format!("{} UTC", time_text(ms).get(11..16).unwrap_or_default())
}

/// `2026-01-31 23:59:59 UTC`
pub(crate) fn moment(ms: i64) -> String {
    format!(
        "{} UTC",
        time_text(ms)
            .split('.')
            .next()
            .unwrap_or_default()
            .replace('T', " ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_and_links_are_as_people_read_them() {
        assert_eq!(
            [0, 999, 1000, 100_000, 1_234_567].map(count),
            ["0", "999", "1,000", "100,000", "1,234,567"]
        );
        assert_eq!([1023, 1536].map(bytes), ["1023 B", "1.5 KiB"]);
        assert_eq!(
            [1250, 61_000, 90_000_000].map(span),
            ["1.2 s", "1 min 1 s", "1 d 1 h"]
        );
        assert_eq!(
            link("tree", &[("path", "/a b&c%2F#"), ("after", "")]),
            "tree?path=/a+b%26c%252F%23"
        );
    }

    #[test]
    fn a_link_to_a_very_long_path_is_small() {
        let path = "/p".repeat(500_000);
        assert!(znode_link(&path, &path).into_string().len() < LINK_BYTES_MAX);
    }
}
