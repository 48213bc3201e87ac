//! What administrators do: each action has a page that says what will happen, and a form that has it done.
//!
//! None is written here. They are the port's commands, or what the command line calls.

use axum::body::Bytes;
use axum::extract::{FromRequest as _, Request};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};

use quorate_protocol::ZnodePath;
use quorate_server::admin::access::is_same;

use super::login::{self, Login};
use super::page::{self, count, foreign, link};
use super::visit::Visit;
use super::{Shown, data, locks, sessions, tree};
use crate::commands::import::import_text;
use crate::online::below;
use crate::online::lock::ask::WHO_OBEYS;
use crate::online::lock::line::{Line, Seat};
use crate::online::verb::*;
use crate::online::znode::rm::refuse_system;

/// Name, what its page and its button say, and what is said afterwards.
const ACTIONS: [(&str, &str, &str); 10] = [
    (
        "move_leader",
        "Transfer leadership",
        "Leadership was transferred.",
    ),
    ("drain", "Drain this server", "This server is drained."),
    (
        "undrain",
        "Undrain this server",
        "This server is accepting clients again.",
    ),
    ("end_session", "End the session", "The session has ended."),
    (
        "step_down",
        "Step down",
        "Request sent. This page updates when the leader steps down.",
    ),
    (
        "revoke",
        "Revoke",
        "Request sent. This page updates when the holder releases the lock.",
    ),
    ("create", "Create", "Created."),
    ("edit", "Save", "Saved."),
    ("delete", "Delete", "Deleted."),
    (
        "import",
        "Import",
        "Imported. Ephemeral znodes and /zookeeper were skipped, as were existing znodes unless you chose to overwrite \
         them.",
    ),
];
/// What says which znode, server or session is meant.
const SUBJECTS: [&str; 5] = ["do", "path", "to", "session", "holder"];

pub(super) fn done(name: &str) -> Option<&'static str> {
    ACTIONS
        .iter()
        .find(|action| action.0 == name)
        .map(|action| action.2)
}

/// And afterwards to this view.
pub(super) fn to_login(view: &str, values: &[(&str, &str)]) -> Response {
    Redirect::to(&link("login", &[("next", &link(view, values))])).into_response()
}

pub(super) async fn confirm(visit: Visit) -> Response {
    form(&visit, None).await
}

/// After a failure it has what was typed.
async fn form(visit: &Visit, failure: Option<Failure>) -> Response {
    let subjects = SUBJECTS.map(|name| (name, visit.text(name)));
    let Some(login) = &visit.login else {
        return to_login("act", &subjects);
    };
    let Some((name, title, _)) = ACTIONS.iter().find(|action| action.0 == visit.text("do")) else {
        return page::failed(
            visit,
            "No such action",
            &failure!(NotFound: "This action does not exist"),
        );
    };
    let fields = fields(visit, name).await;
    let failure = failure.as_ref().or(fields.as_ref().err());
    let main = html! {
        @if let Some(failure) = failure { (page::trouble(failure)) }
        @if let Ok(fields) = &fields {
            form.stack method="post" action=(link("act", &subjects)) {
                input type="hidden" name="token" value=(login.token);
                (fields)
                p.actions { button.primary { (title) } a.button href=(back(visit, name, visit.text("path"), "")) { "Cancel" } }
            }
        }
    };
    (
        failure.map_or(StatusCode::OK, page::status_of),
        page::still(visit, title, &main),
    )
        .into_response()
}

/// The view that an action is called from.
fn back(visit: &Visit, name: &str, path: &str, done: &str) -> String {
    let view = match visit.text("do") {
        "step_down" | "revoke" => "lock",
        "end_session" => "sessions",
        _ if matches!(name, "move_leader" | "drain" | "undrain") => "./",
        _ => "tree",
    };
    link(view, &[("path", path), ("done", done)])
}

fn check(visit: &Visit, name: &str, text: &str) -> Markup {
    html! { label.check { input type="checkbox" name=(name) checked[visit.value(name).is_some()]; (text) } }
}

fn data_fields(text: &str, is_hex: bool) -> Markup {
    html! {
        // Browsers drop the first end of a line.
        label { "Data" textarea name="data" rows="14" spellcheck="false" { "\n" (text) } }
        label.check { input type="checkbox" name="hex" checked[is_hex]; "Data is hex-encoded" }
    }
}

async fn holder(visit: &Visit) -> Result<(Line, Seat), Failure> {
    let line = Line::read(visit.client().await?, visit.path()?).await?;
    let holder = line
        .holders
        .iter()
        .find(|seat| seat.znode == visit.text("holder"))
        .cloned();
    let holder = holder.ok_or_else(
        || failure!(Conflict: "That client is no longer the holder. Nothing was changed"),
    )?;
    Ok((line, holder))
}

/// How many znodes a delete would take.
async fn doomed(visit: &Visit) -> Result<i64, Failure> {
    let (client, path) = (visit.client().await?, visit.path()?);
    refuse_system(client, path)?;
    Ok(i64::from(client.count_descendants(path).await?) + 1)
}

async fn fields(visit: &Visit, name: &str) -> Shown {
    let path = visit.path()?;
    let named = html! { span.path { (foreign(path)) } };
    Ok(match name {
        "move_leader" => html! {
            h1 { "Make " @match visit.text("to") { "" => "another server", to => { "server " (to) } } " the leader?" }
            p { "Writes pause briefly. Clients stay connected." }
        },
        "drain" => html! {
            h1 { "Drain this server?" }
            p { "The server transfers leadership and moves its clients to other servers. Clients keep their sessions." }
            (check(visit, "force", "Drain even if the ensemble has no quorum without this server"))
        },
        "undrain" => html! { h1 { "Undrain this server and accept clients again?" } },
        "end_session" => {
            let id = sessions::id_of(visit.text("session"))?;
            let ephemerals = visit
                .server()?
                .replica
                .inspect(|state| state.ephemeral_count_of(id));
            html! {
                h1 { "End session " span.path { (id) } "?" }
                p { "Its " (count(ephemerals)) " ephemeral znodes will be deleted and its locks released immediately. \
                    The client process is not stopped and may keep working until it learns of the expiry." }
            }
        }
        "step_down" | "revoke" => {
            let (_, holder) = holder(visit).await?;
            html! {
                h1 { "Ask " (foreign(&locks::who(&holder))) @if name == "revoke" { " to release " } @else { " to step down from " } (named) "?" }
                p { (WHO_OBEYS) }
                label { "Reason (shown in the holder's log)" input name="reason" value=(visit.text("reason")); }
                (check(visit, "force", "Force: the holder's process may keep running alongside the next holder"))
            }
        }
        "create" => html! {
            h1 { "New child of " (named) }
            label { "Name" input name="name" value=(visit.text("name")) required autofocus; }
            (data_fields(visit.text("data"), visit.value("hex").is_some()))
            p.none { "The znode gets an open ACL (world:anyone:cdrwa) unless it inherits one." }
        },
        "edit" => {
            let server = visit.server()?;
            let read = server
                .replica
                .inspect(|state| tree::contents(visit, &server, state, path));
            let (data, stat) = read.map_err(|error| tree::refusal(path, &error))?;
            let (text, is_hex) = visit.value("data").map_or_else(
                || data::editable(&data),
                |typed| (typed.to_owned(), visit.value("hex").is_some()),
            );
            let version = visit
                .value("version")
                .map_or_else(|| stat.version.to_string(), str::to_owned);
            html! {
                h1 { "Edit " (named) }
                p { "The data is saved only if the znode is still at version " (version) "." }
                input type="hidden" name="version" value=(version);
                (data_fields(&text, is_hex))
            }
        }
        "delete" => {
            let znodes = doomed(visit).await?;
            html! {
                h1 { "Delete " (named) "?" }
                p { @if znodes == 1 { "It has no children." } @else { "Including its descendants, this deletes " b { (count(znodes)) " znodes" } "." } " This cannot be undone." }
                input type="hidden" name="znodes" value=(znodes);
            }
        }
        _ => html! {
            h1 { "Import" }
            label hidden { "Export file (JSON Lines)" input type="file" data-into="lines"; }
            label { "Or paste its contents, up to 5 MiB" textarea #lines name="lines" rows="8" spellcheck="false" required { (visit.text("lines")) } }
            label { "Destination path (leave empty to use the original path)" input name="target" value=(visit.text("target")); }
            (check(visit, "overwrite", "Overwrite the data and ACLs of existing znodes"))
        },
    })
}

pub(super) async fn act(mut visit: Visit, request: Request) -> Response {
    // Nobody else has the server read so much.
    let Some(login) = visit.login.clone() else {
        return form(&visit, None).await;
    };
    let Ok(sent) = Bytes::from_request(request, &()).await else {
        return form(
            &visit,
            Some(failure!(Usage: "The data is too large for this form: use the command line")),
        )
        .await;
    };
    visit.add_values(&sent);
    if visit.is_from_another_site
        || !is_same(login.token.as_bytes(), visit.text("token").as_bytes())
    {
        return (
            StatusCode::FORBIDDEN,
            "The form came from another site or an earlier login: reload the page.",
        )
            .into_response();
    }
    let name = visit.text("do");
    if name == "log_out" {
        visit.console.logins.end(&login);
        return (login::cookie(&visit, ""), Redirect::to("./")).into_response();
    }
    match run(&visit, &login, name).await {
        Ok(path) => Redirect::to(&back(&visit, name, &path, name)).into_response(),
        Err(failure) => form(&visit, Some(failure)).await,
    }
}

/// Returns the znode to show next.
async fn run(visit: &Visit, login: &Login, name: &str) -> Result<String, Failure> {
    let path = visit.path()?;
    let data = || data::typed(visit.text("data"), visit.value("hex").is_some());
    match name {
        "move_leader" | "drain" | "undrain" | "end_session" => {
            let query = link(
                "",
                &["to", "session", "force"].map(|name| (name, visit.text(name))),
            );
            let done = visit
                .console
                .handle
                .run(&visit.peer, name, &query[1..], &login.authorization)
                .await;
            return done.map(|()| String::new()).or_fail(Exit::Conflict);
        }
        "step_down" | "revoke" => match (holder(visit).await?, visit.value("force")) {
            ((_, holder), Some(_)) => holder.take_away(visit.client().await?).await?,
            ((line, holder), None) => {
                line.ask(visit.client().await?, &holder, visit.text("reason"))
                    .await?;
            }
        },
        "create" => {
            let child = below(path, visit.text("name").trim_matches('/'));
            if let Some((parent, _)) = child
                .rsplit_once('/')
                .filter(|(parent, _)| parent.len() > path.len())
            {
                visit.client().await?.ensure_path(parent).await?;
            }
            visit.client().await?.create(&child, data()?).await?;
            return Ok(child);
        }
        "edit" => {
            let version = visit.text("version").parse().or_fail(Exit::Usage)?;
            match visit
                .client()
                .await?
                .set(path, data()?)
                .if_version(version)
                .await
            {
                Err(error) if error.is(Reason::BadVersion) => {
                    bail!(Conflict: "Another client changed this znode, so nothing was saved. Copy your text, cancel, \
                        and edit again");
                }
                set => set?,
            };
        }
        "delete" => {
            if doomed(visit).await? > visit.text("znodes").parse().unwrap_or(0) {
                bail!(Conflict: "Znodes were added after they were counted, so nothing was deleted");
            }
            visit.client().await?.delete_recursive(path).await?;
            return Ok(path
                .rsplit_once('/')
                .map_or("", |(parent, _)| parent)
                .to_owned());
        }
        "import" => {
            let target = Some(visit.text("target").trim().to_owned()).filter(|it| !it.is_empty());
            if let Some(Err(error)) = target.as_deref().map(ZnodePath::check) {
                bail!(Usage: "Invalid path: {error}");
            }
            let (lines, overwrites) = (
                visit.text("lines").to_owned(),
                visit.value("overwrite").is_some(),
            );
            let written =
                import_text(visit.client().await?, lines, target.as_ref(), overwrites).await?;
            if written.changed() == 0 && written.existing > 0 {
                bail!(Conflict: "All {} znodes already exist and were left unchanged", written.existing);
            }
            return Ok(target.unwrap_or_else(|| path.to_owned()));
        }
        _ => bail!(NotFound: "This action does not exist"),
    }
    Ok(path.to_owned())
}
