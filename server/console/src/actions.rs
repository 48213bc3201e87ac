//! What administrators do: each action has a page that says what will happen, and a form that has it done.
//!
//! None is written here. They are the port's commands, or what the command line calls.

use axum::body::Bytes;
use axum::extract::{FromRequest as _, Request};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};

use quorate_client::Zxid;
use quorate_protocol::ZnodePath;
use quorate_recipes::{delete_holder, revoke_holder};
use quorate_server::admin::access::is_same;
use quorate_server::locks::Contender;

use crate::failure::{Failure, OrFail as _, Status};
use crate::logins::Login;
use crate::page::{self, Shown, count, foreign, link, lock_link, who};
use crate::views::{locks, sessions, tree};
use crate::visit::Visit;
use crate::{data, edits, login};

/// The largest file that the import form reads. Encoded as a form, it may be three times as large.
const IMPORT_BYTES_MAX: usize = 5 << 20;
/// Ephemeral znodes that are inspected for a warning, and locks that it names.
const EPHEMERALS_INSPECTED_MAX: u64 = 100_000;
const LOCKS_NAMED_MAX: usize = 10;

/// Name, what its page and its button say, and what is said afterwards.
const ACTIONS: [(&str, &str, &str); 11] = [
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
    ("acl", "Save the ACL", "The ACL was saved."),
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

/// Stands for a step-down or a revocation in what is said after a forced one.
const FORCED: &str = "forced";

pub(crate) fn done(name: &str) -> Option<&'static str> {
    if name == FORCED {
        return Some("The holder has lost the lock. Its process may still be running.");
    }
    ACTIONS
        .iter()
        .find(|action| action.0 == name)
        .map(|action| action.2)
}

pub(crate) fn to_login(visit: &Visit) -> Response {
    page::to_login("act", &SUBJECTS.map(|name| (name, visit.text(name))))
}

pub(crate) async fn confirm(visit: Visit, login: Login) -> Response {
    form(&visit, &login, None).await
}

/// After a failure it has what was typed.
async fn form(visit: &Visit, login: &Login, failure: Option<Failure>) -> Response {
    let subjects = SUBJECTS.map(|name| (name, visit.text(name)));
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
        } @else if let Some(typed) = ["data", "acl", "lines"].into_iter().find_map(|name| visit.value(name)) {
            div.stack { label { "Your text, which was not saved" textarea rows="14" readonly { "\n" (typed) } } }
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

fn check(visit: &Visit, name: &str, text: &str) -> Html {
    html! { label.check { input type="checkbox" name=(name) checked[visit.value(name).is_some()]; (text) } }
}

/// Identifies the znode that a form is about. After a failure, that is still the one that the form first showed.
fn created_field(visit: &Visit, czxid: Zxid) -> Html {
    html! { input type="hidden" name="created" value=(created(visit).unwrap_or(czxid).0); }
}

fn created(visit: &Visit) -> Option<Zxid> {
    visit.text("created").parse().ok().map(Zxid)
}

fn data_fields(visit: &Visit, text: &str, is_hex: bool) -> Html {
    html! {
        // Browsers drop the first end of a line.
        label { "Data" textarea name="data" rows="14" spellcheck="false" { "\n" (text) } }
        label.check { input type="checkbox" name="hex" checked[is_hex]; "Data is hex-encoded" }
        (check(visit, "unchecked", "Do not validate JSON"))
    }
}

/// The holder that an action is about, and whether it reads requests to release its lock.
async fn holder(visit: &Visit) -> Result<(Contender, bool), Failure> {
    let gone = || failure!(Conflict: "That client is no longer the holder. Nothing was changed");
    let lock = locks::read(visit, visit.path()?)?.ok_or_else(gone)?;
    let holder = lock
        .holders
        .iter()
        .find(|holder| holder.path == visit.text("holder"));
    let holder = holder.ok_or_else(gone)?;
    Ok((
        holder.clone(),
        locks::obeys(&*visit.server()?, &lock, holder).await,
    ))
}

fn not_revocable() -> Failure {
    failure!(Conflict: "This holder's library does not read requests to release or step down, so nothing was changed. \
        Stop its process, or end its session")
}

/// How many znodes a delete would take.
async fn doomed(visit: &Visit) -> Result<i64, Failure> {
    let (client, path) = (visit.client().await?, visit.path()?);
    if ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"].contains(&path) {
        bail!(Usage: "Cannot delete {path}: it is a system znode");
    }
    Ok(i64::from(client.count_descendants(path).await?) + 1)
}

fn is_inside(top: &str, path: &str) -> bool {
    path.strip_prefix(top)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns true if a lock in a subtree is held, or if the index cannot tell.
fn may_have_held_locks(visit: &Visit, top: &str) -> Result<bool, Failure> {
    let server = visit.server()?;
    let locks = server.locks();
    // A semaphore's holders are in a subdirectory.
    let top = top
        .strip_suffix("/leases")
        .filter(|it| locks.contains(it))
        .unwrap_or(top);
    Ok(locks.is_suspended() || locks.paths().iter().any(|(path, _)| is_inside(top, path)))
}

/// Warns of the ephemeral znodes and the held locks in a subtree.
fn owners(visit: &Visit, top: &str) -> Shown {
    let server = visit.server()?;
    let ephemerals = server.replica.inspect(|state| {
        let all = state
            .sessions()
            .flat_map(|(id, _)| state.unsorted_ephemerals(id));
        (state.ephemeral_count() <= EPHEMERALS_INSPECTED_MAX)
            .then(|| all.filter(|path| is_inside(top, path)).count())
    });
    let mut locks = server.locks().paths();
    locks.retain(|(path, _)| is_inside(top, path) && !visit.is_closed(&server, path));
    Ok(html! {
        @match ephemerals {
            Some(0) => {}
            Some(ephemerals) => p.trouble { (count(ephemerals)) " of them are ephemeral znodes of live sessions." },
            None => p.trouble { "They may include ephemeral znodes of live sessions: there are too many to check." },
        }
        @if server.locks().is_suspended() {
            p.trouble { "They may include locks that are held: there are too many to check." }
        }
        @if !locks.is_empty() {
            div.trouble {
                "Locks or elections held here: " (count(locks.len())) ". A new holder could overlap with the current one."
                ul { @for (path, _) in locks.iter().take(LOCKS_NAMED_MAX) { li { (lock_link(path)) } } }
            }
        }
    })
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
            let (holder, obeys) = holder(visit).await?;
            html! {
                h1 { "Ask " (foreign(&who(&holder))) @if name == "revoke" { " to release " } @else { " to step down from " } (named) "?" }
                @if obeys { p { "The holder stops its work and then releases the lock or leadership." } }
                @else {
                    p.trouble {
                        "This holder's library does not read such requests. Stop its process, or "
                        a href=(link("act", &[("do", "end_session"), ("session", &format!("{:#x}", holder.session))])) { "end its session" } "."
                    }
                }
                label { "Reason (shown in the holder's log and the history)" input name="reason" value=(visit.text("reason")); }
                (check(visit, "force", "Force: the holder's process may keep running alongside the next holder"))
            }
        }
        "create" => html! {
            h1 { "New child of " (named) }
            label { "Name" input name="name" value=(visit.text("name")) required autofocus; }
            (data_fields(visit, visit.text("data"), visit.value("hex").is_some()))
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
                (created_field(visit, stat.czxid))
                (data_fields(visit, &text, is_hex))
            }
        }
        "acl" => {
            let (acl, stat) = visit.client().await?.acl(path).await?;
            let stored = || {
                acl.iter()
                    .map(|entry| visit.console.host.acl_text(entry) + "\n")
                    .collect()
            };
            let text: String = visit.value("acl").map_or_else(stored, str::to_owned);
            let version = visit
                .value("version")
                .map_or_else(|| stat.aversion.to_string(), str::to_owned);
            html! {
                h1 { "ACL of " (named) }
                input type="hidden" name="version" value=(version);
                (created_field(visit, stat.czxid))
                label { "Entries, one per line" textarea name="acl" rows="8" spellcheck="false" required { "\n" (text) } }
                p.none {
                    "An entry is SCHEME:ID:PERMISSIONS, such as " code { "world:anyone:r" } " or " code { "ip:10.0.0.0/8:cdrwa" }
                    ". The letters stand for create, delete, read, write and admin. " code { "quorate acl digest USER:PASSWORD" }
                    " prints the ID of a digest entry. Existing children keep their ACLs."
                }
            }
        }
        "delete" => {
            let znodes = doomed(visit).await?;
            let stat = visit.server()?.replica.inspect(|state| state.stat(path));
            html! {
                h1 { "Delete " (named) "?" }
                p { @if znodes == 1 { "It has no children." } @else { "Including its descendants, this deletes " b { (count(znodes)) " znodes" } "." } " Changes will show a command that undoes it while the \
                    server keeps that history. Ephemeral znodes cannot be restored." }
                @if let Some(stat) = stat { (created_field(visit, stat.czxid)) }
                (owners(visit, path)?)
                @if may_have_held_locks(visit, path)? { (check(visit, "break_locks", "Also delete locks that are held")) }
                input type="hidden" name="znodes" value=(znodes);
            }
        }
        _ => html! {
            h1 { "Import" }
            label hidden { "Export file (JSON Lines)" input type="file" data-into="lines"; }
            label { "Or paste its contents, up to 5 MiB" textarea #lines data-bytes-max=(IMPORT_BYTES_MAX) name="lines" rows="8" spellcheck="false" required { (visit.text("lines")) } }
            label { "Destination path (leave empty to use the original path)" input name="target" value=(visit.text("target")); }
            (check(visit, "overwrite", "Overwrite the data and ACLs of existing znodes"))
        },
    })
}

pub(crate) async fn act(mut visit: Visit, login: Login, request: Request) -> Response {
    let Ok(sent) = Bytes::from_request(request, &()).await else {
        return form(
            &visit,
            &login,
            Some(failure!(Usage: "The data is too large for this form: use the command line")),
        )
        .await;
    };
    visit.add_values(&sent);
    let has_token = is_same(login.token.as_bytes(), visit.text("token").as_bytes());
    if !has_token && !visit.is_from_another_site && done(visit.text("do")).is_some() {
        let earlier = failure!(Denied: "The form came from an earlier login, so nothing was changed: check it, and send it again");
        return form(&visit, &login, Some(earlier)).await;
    }
    if visit.is_from_another_site || !has_token {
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
    let done = match name {
        "step_down" | "revoke" if visit.value("force").is_some() => FORCED,
        name => name,
    };
    match run(&visit, &login, name).await {
        Ok(path) => Redirect::to(&back(&visit, name, &path, done)).into_response(),
        Err(failure) => form(&visit, &login, Some(failure)).await,
    }
}

/// Returns the znode to show next.
async fn run(visit: &Visit, login: &Login, name: &str) -> Result<String, Failure> {
    let path = visit.path()?;
    let data = || {
        let is_hex = visit.value("hex").is_some();
        let data = data::typed(visit.text("data"), is_hex)?;
        if !is_hex && visit.value("unchecked").is_none() {
            data::check_json(&data)?;
        }
        Ok::<_, Failure>(data)
    };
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
            return done.map(|()| String::new()).or_fail(Status::Conflict);
        }
        "step_down" | "revoke" => match (holder(visit).await?, visit.value("force")) {
            ((holder, _), Some(_)) => {
                delete_holder(visit.client().await?, &holder.path, visit.text("reason")).await?;
            }
            ((holder, true), None) => {
                let asked =
                    revoke_holder(visit.client().await?, &holder.path, visit.text("reason"));
                asked.await.or_fail(Status::Conflict)?;
            }
            ((_, false), None) => return Err(not_revocable()),
        },
        "create" => {
            let data = data()?;
            return edits::create(visit.client().await?, path, visit.text("name"), &data).await;
        }
        "edit" => {
            let version = visit.text("version").parse().or_fail(Status::Usage)?;
            let (data, seen) = (data()?, (created(visit), version));
            edits::save(visit.client().await?, (path, &data), seen).await?;
        }
        "acl" => {
            let lines = visit
                .text("acl")
                .lines()
                .map(str::trim)
                .filter(|line| !line.is_empty());
            let acl = visit
                .console
                .host
                .parse_acl(&lines.map(str::to_owned).collect::<Vec<_>>())?;
            if acl.is_empty() {
                bail!(Usage: "The ACL is empty: use world:anyone:cdrwa for unrestricted access");
            }
            let version = visit.text("version").parse().or_fail(Status::Usage)?;
            edits::save_acl(
                visit.client().await?,
                (path, acl),
                (created(visit), version),
            )
            .await?;
        }
        "delete" => {
            let before = doomed(visit).await?;
            if before > visit.text("znodes").parse().unwrap_or(0) {
                bail!(Conflict: "Znodes were added after they were counted, so nothing was deleted");
            }
            if visit.value("break_locks").is_none() && may_have_held_locks(visit, path)? {
                bail!(Conflict: "A lock or election may be held here, so nothing was deleted. Stop its clients, or choose to \
                    delete held locks");
            }
            if let Err(mut failure) =
                edits::delete(visit.client().await?, path, created(visit)).await
            {
                let now = visit.server()?.replica.inspect(|state| state.stat(path));
                if now.map(|it| it.czxid) != created(visit) {
                    return Err(failure);
                }
                failure.message += &match doomed(visit).await {
                    Ok(left) if left >= before => ". Nothing was deleted".to_owned(),
                    Ok(left) => format!(
                        ". {} of {before} znodes were already deleted: see Changes",
                        before - left
                    ),
                    Err(_) => ". Some znodes may have been deleted".to_owned(),
                };
                return Err(failure);
            }
            return Ok(path
                .rsplit_once('/')
                .map_or("", |(parent, _)| parent)
                .to_owned());
        }
        "import" => {
            let target = Some(visit.text("target").to_owned()).filter(|it| !it.trim().is_empty());
            if let Some(Err(error)) = target.as_deref().map(ZnodePath::check) {
                bail!(Usage: "Invalid path: {error}");
            }
            let (lines, overwrites) = (
                visit.text("lines").to_owned(),
                visit.value("overwrite").is_some(),
            );
            let client = visit.client().await?;
            visit
                .console
                .host
                .import(client, lines, target.as_ref(), overwrites)
                .await?;
            return Ok(target.unwrap_or_else(|| path.to_owned()));
        }
        _ => bail!(NotFound: "This action does not exist"),
    }
    Ok(path.to_owned())
}
