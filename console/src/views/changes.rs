//! The last changes below a znode, from the history that the server keeps.

use std::collections::VecDeque;

use maud::{Markup, html};
use quorate_client::{EventType, Zxid};
use quorate_protocol::Response;
use quorate_protocol::extension::{Changed, ExtendedRead, GetChanges};
use quorate_protocol::internal::shell_word;
use quorate_server::locks::describe_client;
use quorate_server::serving::node::Node;
use quorate_state::Query;

use crate::failure::Failure;
use crate::page::Shown;
use crate::page::{maybe, moment, said, table, znode_link};
use crate::visit::Visit;

/// The child that the command line creates and deletes to advance a sequence counter. Lists of changes leave it out.
pub const FILLER: &str = "quorate-filler";

const SHOWN: usize = 100;
/// Of the history, 10,000 changes each: what is written faster than it is read has no end.
const PARTS_MAX: usize = 100;
const KINDS: [(&str, EventType); 3] = [
    ("created", EventType::NodeCreated),
    ("changed", EventType::NodeDataChanged),
    ("deleted", EventType::NodeDeleted),
];

pub(crate) fn head(visit: &Visit) -> Markup {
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
    let (kind, text) = (visit.text("kind"), visit.text("text"));
    let is_wanted = |change: &Changed| {
        change.path.contains(text)
            && !change.path.ends_with(FILLER)
            && (kind.is_empty() || word(change) == kind)
    };
    let changes = newest(visit, visit.path()?, SHOWN, is_wanted).await?;
    let server = visit.may_read()?;
    let rows = changes.iter().map(|it| {
        [
            time(visit, it),
            said(word(it)),
            znode_link(&it.path, &it.path),
            said(format!("{:#x}", it.zxid.0)),
            maybe(author(&server, it)),
            undo(it),
        ]
    });
    Ok(table(
        ["Time", "Event", "Znode", "Zxid", "Client", "Undo"],
        rows,
        "No matching changes in this server's history.",
    ))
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

/// The command that restores what a change has replaced. A delete may be the last of many, so its command lists them first.
fn undo(change: &Changed) -> Markup {
    let moment = match word(change) {
        "deleted" => String::new(),
        "changed" => format!(" --before {:#x} --overwrite", change.zxid.0),
        _ => return html! {},
    };
    html! {
        code { "quorate undo " (shell_word(&change.path)) " --from zoo.cfg" (moment) }
    }
}

fn word(change: &Changed) -> &'static str {
    KINDS
        .iter()
        .find(|(_, kind)| kind.code() == change.event_type)
        .map_or("", |(word, _)| word)
}

fn time(visit: &Visit, change: &Changed) -> Markup {
    let now_ms = crate::page::ms_of(std::time::SystemTime::now());
    maybe(
        visit
            .console
            .past
            .lock()
            .time_of(change.zxid, now_ms)
            .map(moment),
    )
}

/// So many of them, the newest first.
async fn newest(
    visit: &Visit,
    path: &str,
    count: usize,
    is_wanted: impl Fn(&Changed) -> bool,
) -> Result<VecDeque<Changed>, Failure> {
    let server = visit.may_read()?;
    let (mut found, mut since) = (VecDeque::new(), Zxid::ZERO);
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
        for change in part.changes.into_iter().filter(&is_wanted) {
            found.push_front(change);
            found.truncate(count);
        }
        if !part.more {
            break;
        }
        since = part.up_to.max(part.oldest);
        tokio::task::yield_now().await;
    }
    Ok(found)
}
