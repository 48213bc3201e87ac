//! The last changes below a znode, from the history that the server keeps.

mod rows;

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::SystemTime;

use maud::{Html, html};
use quorate_client::{EventType, Zxid};
use quorate_protocol::Response;
use quorate_protocol::extension::{Changed, ExtendedRead, GetChanges};
use quorate_recipes::FILLER;
use quorate_server::locks::describe_client;
use quorate_server::serving::node::Node;
use quorate_state::Query;

use self::rows::{Row, Rows};
use crate::failure::Failure;
use crate::page::{
    Shown, copy, count, foreign, link, maybe, moment, ms_of, said, table, znode_link,
};
use crate::text::shell_text;
use crate::visit::Visit;

const SHOWN: usize = 100;
/// Of the history, 10,000 changes each: what is written faster than it is read has no end.
const PARTS_MAX: usize = 100;
/// Changes that are grouped before other tasks have their turn.
const STEP: usize = 2000;
/// A longer path gets no command, which bounds the size of a page.
const COMMAND_PATH_BYTES_MAX: usize = 4 << 10;
const KINDS: [(&str, EventType); 3] = [
    ("created", EventType::NodeCreated),
    ("changed", EventType::NodeDataChanged),
    ("deleted", EventType::NodeDeleted),
];

pub(crate) fn head(visit: &Visit) -> Html {
    html! {
        h1 { "Changes" }
        form.bar action="changes" {
            label { "Subtree" input name="path" value=(visit.value("path").unwrap_or("/")); }
            label { "Path contains" input name="text" value=(visit.text("text")); }
            label { "Event" select name="kind" {
                option value="" { "any" }
                @for (kind, _) in KINDS { option selected[visit.text("kind") == kind] { (kind) } }
            } }
            button { "Filter" }
        }
    }
}

pub(crate) async fn last(visit: &Visit) -> Shown {
    let (server, path) = (visit.may_read()?, visit.path()?);
    let (kind, text) = (visit.text("kind"), visit.text("text"));
    let now_ms = ms_of(SystemTime::now());
    let time_of = |zxid| visit.console.past.lock().time_of(zxid, now_ms);
    let session_of = |zxid| {
        server
            .replica
            .inspect(|state| Some(state.author_of(zxid)?.0))
    };
    let mut rows = Rows::default();
    let (changes, oldest) = history(visit, path).await?;
    for (number, change) in changes.into_iter().rev().enumerate() {
        rows.add(change, text, |zxid| (session_of(zxid), time_of(zxid)));
        if number % STEP == STEP - 1 {
            tokio::task::yield_now().await;
        }
    }
    let mut rows = rows.finish(oldest);
    rows.retain(|it| it.has_text && (kind.is_empty() || word(&it.change) == kind));
    // A page begins at a zxid, after the rows of that transaction that the previous page had.
    let position = |zxid| rows.partition_point(|it| it.change.zxid > zxid);
    let from = visit
        .text("from")
        .parse()
        .map_or(0, |zxid| position(Zxid(zxid)));
    let from = from.saturating_add(visit.text("skip").parse().unwrap_or(0));
    let end = from.saturating_add(SHOWN);
    let filter = [("path", path), ("text", text), ("kind", kind)];
    let older = rows.get(end).map(|next| {
        let zxid = next.change.zxid;
        let (zxid, skip) = (zxid.0.to_string(), (end - position(zxid)).to_string());
        let place = [("from", &*zxid), ("skip", &*skip)];
        link("changes", &[&filter[..], &place].concat())
    });
    let options = options(&server);
    let shown = rows.iter().skip(from).take(SHOWN).map(|it| {
        [
            html! { time { (maybe(time_of(it.first).map(moment))) } },
            html! { (word(&it.change)) @if it.count > 1 { " " @if it.may_be_cut { "at least " } (count(it.count)) " znodes" } },
            znode_link(&it.change.path, &it.change.path),
            said(format!("{:#x}", it.first.0)),
            foreign(author(&server, &it.change).as_deref().unwrap_or("–")),
            undo(it, &options),
        ]
    });
    let headings = ["Time", "Event", "Znode", "Zxid", "Client", "Undo"];
    Ok(html! {
        p.none {
            "Run an undo command on this server's machine, as a user who can read its data directory. It shows its plan, and asks \
                before it writes. Add " code { "--auth" } " if ACLs protect the znodes"
            @if server.secure_client_address == Some(*server.client_address.lock()) { ", and " code { "--ca" } ", " code { "--cert" } " and " code { "--server-name" } " for TLS" } "."
        }
        div.changes { (table(headings, shown, "No matching changes in this server's history.")) }
        p.actions {
            @if visit.value("from").is_some() { a.button href=(link("changes", &filter)) { "Newest" } }
            @if let Some(older) = older { a.button href=(older) { "Older" } }
        }
    })
}

fn author(server: &Node, change: &Changed) -> Option<String> {
    server.replica.inspect(|state| {
        let (session, identities) = state.author_of(change.zxid)?;
        Some(format!(
            "{} (session {session})",
            describe_client(identities)
        ))
    })
}

/// The options that lead `quorate undo` to this server's history and client port, from any directory.
fn options(server: &Node) -> String {
    let word = |directory: &Path| {
        let absolute = std::path::absolute(directory);
        shell_text(&absolute.as_deref().unwrap_or(directory).to_string_lossy())
    };
    let (config, mut address) = (&server.config, *server.client_address.lock());
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let mut options = format!("--from {}", word(&config.data_dir));
    if config.log_dir != config.data_dir {
        options += &format!(" --log-dir {}", word(&config.log_dir));
    }
    format!("{options} --server {}", shell_text(&address.to_string()))
}

/// The command that restores what a row has deleted or replaced, and nothing else.
fn undo(row: &Row, options: &str) -> Html {
    let scope = match word(&row.change) {
        _ if row.change.path.len() > COMMAND_PATH_BYTES_MAX => return html! {},
        "deleted" => "",
        "changed" => " --data-only --overwrite",
        _ => return html! {},
    };
    let (path, before) = (shell_text(&row.change.path), row.first.0);
    let command = match row.may_be_cut {
        true => format!("quorate undo {path} {options}"),
        false => format!("quorate undo {path} --before {before:#x}{scope} {options}"),
    };
    html! {
        @if row.spans_others { "Another client changed this subtree during the delete, and this undoes that too. " }
        @if row.may_be_cut { "It may have begun before this page's history. This lists its zxid, for " code { "--before" } ":" }
        div.command { code { (command) } (copy(&command)) }
    }
}

fn word(change: &Changed) -> &'static str {
    KINDS
        .iter()
        .find(|(_, kind)| kind.code() == change.event_type)
        .map_or("", |(word, _)| word)
}

/// The changes at and below `path`, the oldest first, and the zxid at which the history begins. They take less memory than the server's history does.
async fn history(visit: &Visit, path: &str) -> Result<(Vec<Changed>, Zxid), Failure> {
    let server = visit.may_read()?;
    let (mut found, mut since, mut oldest) = (Vec::new(), Zxid::ZERO, None);
    for _ in 0..PARTS_MAX {
        let asked = GetChanges {
            path: path.to_owned(),
            since,
            recursive: true,
            with_data: false,
        };
        let query = Query::Extended(ExtendedRead::GetChanges(asked));
        let part = server
            .replica
            .inspect(|state| match visit.read(&server, state, &query) {
                Ok(Response::Changes(part)) => Some(part),
                _ => None,
            });
        let Some(part) = part else { break };
        oldest.get_or_insert(part.oldest);
        let changes = part.changes.into_iter();
        found.extend(changes.filter(|it| it.path.rsplit('/').next() != Some(FILLER)));
        if !part.more {
            break;
        }
        since = part.up_to.max(part.oldest);
        tokio::task::yield_now().await;
    }
    Ok((found, oldest.unwrap_or(Zxid::ZERO)))
}
