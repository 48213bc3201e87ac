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
    ("move_leader", "Move the leader", "Leadership has moved."),
    ("drain", "Drain this server", "This server is drained."),
    (
        "undrain",
        "Serve clients again",
        "This server serves clients again.",
    ),
    ("end_session", "End the session", "The session has ended."),
    (
        "step_down",
        "Step down",
        "Done. This page shows when the leader has obeyed.",
    ),
    (
        "revoke",
        "Revoke",
        "Done. This page shows when the holder has obeyed.",
    ),
    ("create", "Create", "Created."),
    ("edit", "Save", "Saved."),
    ("delete", "Delete", "Deleted."),
    (
        "import",
        "Import",
        "Imported, but for ephemerals, /zookeeper, and znodes that were there and were not to be written over.",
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
            &failure!(NotFound: "There is no such action"),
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
        label.check { input type="checkbox" name="hex" checked[is_hex]; "That is hex" }
    }
}

async fn holder(visit: &Visit) -> Result<(Line, Seat), Failure> {
    let line = Line::read(visit.client().await?, visit.path()?).await?;
    let holder = line
        .holders
        .iter()
        .find(|seat| seat.znode == visit.text("holder"))
        .cloned();
    let holder =
        holder.ok_or_else(|| failure!(Conflict: "That one holds it no more: nothing was done"))?;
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
            p { "Writes pause for a moment. No client loses its connection." }
        },
        "drain" => html! {
            h1 { "Drain this server?" }
            p { "It hands leadership over, and sends its clients to other servers. They keep their sessions." }
            (check(visit, "force", "Also if the others are no majority without it"))
        },
        "undrain" => html! { h1 { "Have this server serve clients again?" } },
        "end_session" => {
            let id = sessions::id_of(visit.text("session"))?;
            let ephemerals = visit
                .server()?
                .replica
                .inspect(|state| state.ephemeral_count_of(id));
            html! {
                h1 { "End session " span.path { (id) } "?" }
                p { "Its " (count(ephemerals)) " ephemerals are deleted, and others get its locks at once. Its process is not stopped, and may go on working until it learns of it." }
            }
        }
        "step_down" | "revoke" => {
            let (_, holder) = holder(visit).await?;
            html! {
                h1 { "Ask " (foreign(&locks::who(&holder))) @if name == "revoke" { " to give back " } @else { " to step down from " } (named) "?" }
                p { (WHO_OBEYS) }
                label { "Reason, for its log" input name="reason" value=(visit.text("reason")); }
                (check(visit, "force", "Take it away: its process may go on working, beside the next holder"))
            }
        }
        "create" => html! {
            h1 { "New child of " (named) }
            label { "Name" input name="name" value=(visit.text("name")) required autofocus; }
            (data_fields(visit.text("data"), visit.value("hex").is_some()))
            p.none { "Everybody may do everything with it, unless it inherits an ACL." }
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
                p { "It is saved only if the znode still has version " (version) "." }
                input type="hidden" name="version" value=(version);
                (data_fields(&text, is_hex))
            }
        }
        "delete" => {
            let znodes = doomed(visit).await?;
            html! {
                h1 { "Delete " (named) "?" }
                p { @if znodes == 1 { "It has no children." } @else { "With all below it these are " b { (count(znodes)) " znodes" } "." } " This cannot be undone." }
                input type="hidden" name="znodes" value=(znodes);
            }
        }
        _ => html! {
            h1 { "Import" }
            label hidden { "File of an export" input type="file" data-into="lines"; }
            label { "Or its lines, up to 5 MiB" textarea #lines name="lines" rows="8" spellcheck="false" required { (visit.text("lines")) } }
            label { "Path that its top is to have; empty for the one that it had" input name="target" value=(visit.text("target")); }
            (check(visit, "overwrite", "Write over the data and ACLs of znodes that are there"))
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
            Some(failure!(Usage: "That is too large for a form: use the command line")),
        )
        .await;
    };
    visit.add_values(&sent);
    if visit.is_from_another_site
        || !is_same(login.token.as_bytes(), visit.text("token").as_bytes())
    {
        return (
            StatusCode::FORBIDDEN,
            "The form is of another site, or of an earlier login: open it again.",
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
                    bail!(Conflict: "Somebody else has written it meanwhile, and nothing was saved. Copy your text, cancel, and edit again");
                }
                set => set?,
            };
        }
        "delete" => {
            if doomed(visit).await? > visit.text("znodes").parse().unwrap_or(0) {
                bail!(Conflict: "They have become more since they were counted, and nothing was deleted");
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
                bail!(Usage: "That is no path: {error}");
            }
            let (lines, overwrites) = (
                visit.text("lines").to_owned(),
                visit.value("overwrite").is_some(),
            );
            let written =
                import_text(visit.client().await?, lines, target.as_ref(), overwrites).await?;
            if written.changed() == 0 && written.existing > 0 {
                bail!(Conflict: "All {} znodes are there already, and are as they were", written.existing);
            }
            return Ok(target.unwrap_or_else(|| path.to_owned()));
        }
        _ => bail!(NotFound: "There is no such action"),
    }
    Ok(path.to_owned())
}
