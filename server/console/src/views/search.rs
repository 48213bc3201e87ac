//! Znodes whose names or data have some text.

use std::time::{Duration, Instant};

use maud::{Html, html};
use regex::bytes::RegexBuilder;

use super::tree;
use crate::data::gunzipped;
use crate::failure::{OrFail as _, Status};
use crate::page::{Shown, below};
use crate::page::{count, said, table, znode_link};
use crate::visit::Visit;

const FOUND_MAX: usize = 200;
/// The most that a search holds in paths. The tree stores a long parent once, so they can be far larger than the data.
const PATH_BYTES_MAX: usize = 4 << 20;
const PATIENCE: Duration = Duration::from_secs(10);
/// Children that are listed at a time.
const STEP: i32 = 200;
/// After so long others have their turn.
const TURN: Duration = Duration::from_micros(500);

pub(crate) fn head(visit: &Visit) -> Html {
    html! {
        h1 { "Search" }
        form.bar action="search" role="search" {
            label { "Text" input name="text" type="search" value=(visit.text("text")) required; }
            label { "Subtree" input name="path" value=(visit.path().unwrap_or("/")); }
            label.check { input type="checkbox" name="data" checked[visit.value("data").is_some()]; "Also search data" }
            button { "Search" }
        }
    }
}

pub(crate) async fn found(visit: &Visit) -> Shown {
    let (server, top) = (visit.may_read()?, visit.path()?);
    let wanted = RegexBuilder::new(&regex::escape(visit.text("text")))
        .case_insensitive(true)
        .build();
    let wanted = wanted.or_fail(Status::Usage)?;
    let looks_at_data = visit.value("data").is_some();
    // Where a znode has the text, if it does.
    let place_in = |path: &str| {
        let name = path.rsplit('/').next().unwrap_or_default();
        if wanted.is_match(name.as_bytes()) {
            return Some("name");
        }
        let read = || {
            server
                .replica
                .inspect(|state| tree::contents(visit, &server, state, path))
        };
        let (data, _) = looks_at_data.then(read)?.ok()?;
        let matches =
            wanted.is_match(&data) || gunzipped(&data).is_some_and(|it| wanted.is_match(&it));
        matches.then_some("data")
    };
    let mut found = Vec::from_iter(place_in(top).map(|place| (top.to_owned(), place)));
    let (mut seen, mut closed) = (1u64, 0u64);
    let (begun, mut turn) = (Instant::now(), Instant::now());
    // Lists that are to be read: a parent, and the child after which to go on.
    let mut lists = vec![(top.to_owned(), String::new())];
    let mut path_bytes = top.len();
    while found.len() < FOUND_MAX
        && path_bytes <= PATH_BYTES_MAX
        && begun.elapsed() < PATIENCE
        && let Some((parent, after)) = lists.pop()
    {
        path_bytes -= parent.len();
        let page = match server
            .replica
            .inspect(|state| tree::children(visit, &server, state, (&parent, &after), STEP))
        {
            Ok(page) => page,
            Err(error) if parent == top => return Err(tree::refusal(top, &error)),
            Err(_) => {
                closed += 1;
                continue;
            }
        };
        if let Some(last) = page.names.last().filter(|_| page.more) {
            path_bytes += parent.len();
            lists.push((parent.clone(), last.clone()));
        }
        for name in &page.names {
            if path_bytes > PATH_BYTES_MAX {
                break;
            }
            let path = below(&parent, name);
            let stat = server.replica.inspect(|state| state.stat(&path));
            let has_children = stat.is_some_and(|stat| stat.num_children > 0);
            let found_before = found.len();
            found.extend(place_in(&path).map(|place| (path.clone(), place)));
            path_bytes += path.len() * (found.len() - found_before + usize::from(has_children));
            lists.extend(has_children.then(|| (path, String::new())));
            seen += 1;
            if turn.elapsed() > TURN {
                tokio::task::yield_now().await;
                turn = Instant::now();
            }
        }
    }
    let is_all = lists.is_empty() && found.len() <= FOUND_MAX && path_bytes <= PATH_BYTES_MAX;
    found.sort();
    found.truncate(FOUND_MAX);
    let rows = found
        .iter()
        .map(|(path, place)| [znode_link(path, path), said(place)]);
    Ok(html! {
        p.none {
            (count(found.len())) " found among " (count(seen)) " znodes."
            @if !is_all { " The results are incomplete: use a more specific text or a smaller subtree." }
            @if closed > 0 { " You do not have permission to search below " (count(closed)) " of them." }
        }
        (table(["Znode", "Matched in"], rows, ""))
    })
}
