//! One znode, and a page of its children.

use axum::response::Html as HtmlBody;
use maud::{Html, html};
use quorate_client::{AclEntry, Perms, SessionId, Stat};
use quorate_protocol::Response;
use quorate_protocol::extension::{ExtendedRead, GetChildrenAfter, Page};
use quorate_server::health::reports;
use quorate_server::serving::node::Node;
use quorate_state::{OpError, Query, State, ZnodeKind};

use crate::data;
use crate::failure::Failure;
use crate::page::{Shown, below, trouble};
use crate::page::{
    action, bytes, copy, count, foreign, link, maybe, moment, said, session_link, span, table,
    znode_link,
};
use crate::text::escaped;
use crate::visit::Visit;

const CHILDREN_SHOWN: i32 = 100;

pub(crate) fn head(visit: &Visit) -> Html {
    html! {
        div.bar {
            form action="tree" { label { "Path" input name="path" value=(visit.value("path").unwrap_or("/")); } button { "Go" } }
            form action="search" role="search" {
                input type="hidden" name="path" value=(visit.text("path"));
                label { "Search this subtree" input name="text" type="search" required; } button { "Search" }
            }
        }
        @if let Ok(path) = visit.path() {
            details.outline hidden data-children=(link("outline", &[("path", path)])) { summary { "Expand this subtree" } }
        }
    }
}

/// A page of a znode's children, as a list for the script to insert into the expandable tree.
pub(crate) async fn outline(visit: Visit) -> HtmlBody<String> {
    let list = || {
        let (server, path) = (visit.may_read()?, visit.path()?);
        let read = server.replica.inspect(|state| {
            let page = children(
                &visit,
                &server,
                state,
                (path, visit.text("after")),
                CHILDREN_SHOWN,
            )?;
            let count_of = |name: &String| match visit.read(
                &server,
                state,
                &Query::Exists {
                    path: below(path, name),
                },
            ) {
                Ok(Response::Stat(stat)) => stat.num_children,
                _ => 0,
            };
            let counts: Vec<i32> = page.names.iter().map(count_of).collect();
            Ok((page, counts))
        });
        let (page, counts) = read.map_err(|error| refusal(path, &error))?;
        Ok::<_, Failure>(html! {
            @if page.names.is_empty() { p.none { "No children." } }
            ul {
                @for (name, children) in page.names.iter().zip(counts) {
                    @let child = below(path, name);
                    li { @if children == 0 { (znode_link(&child, name)) } @else {
                        details data-children=(link("outline", &[("path", &child)])) {
                            summary { (znode_link(&child, name)) " " span.none { (count(children)) } }
                        }
                    } }
                }
            }
            @if let Some(last) = page.names.last().filter(|_| page.more) {
                details.more data-children=(link("outline", &[("path", path), ("after", last)])) { summary { "Next " (CHILDREN_SHOWN) } }
            }
        })
    };
    HtmlBody(
        list()
            .unwrap_or_else(|failure| trouble(&failure))
            .into_string(),
    )
}

/// Why the visitor cannot read a znode.
pub(crate) fn refusal(path: &str, error: &OpError) -> Failure {
    match error {
        OpError::NoNode => failure!(NotFound: "Znode {} does not exist", escaped(path)),
        OpError::NoAuth => {
            failure!(Denied: "The ACL of {} does not allow you to read it", escaped(path))
        }
        error => failure!(Unavailable: "{}: {error}", escaped(path)),
    }
}

pub(crate) fn children(
    visit: &Visit,
    server: &Node,
    state: &State,
    (path, after): (&str, &str),
    limit: i32,
) -> Result<Page, OpError> {
    let page = GetChildrenAfter {
        path: path.to_owned(),
        after: after.to_owned(),
        limit,
        watch: false,
    };
    match visit.read(
        server,
        state,
        &Query::Extended(ExtendedRead::GetChildrenAfter(page)),
    )? {
        Response::Page(page) => Ok(*page),
        _ => Err(OpError::BadArguments),
    }
}

/// The data and the stat of a znode.
pub(crate) fn contents(
    visit: &Visit,
    server: &Node,
    state: &State,
    path: &str,
) -> Result<(Vec<u8>, Stat), OpError> {
    match visit.read(
        server,
        state,
        &Query::GetData {
            path: path.to_owned(),
        },
    )? {
        Response::Data { data, stat } => Ok((data.unwrap_or_default().into_owned(), stat)),
        _ => Err(OpError::BadArguments),
    }
}

pub(crate) async fn znode(visit: &Visit) -> Shown {
    let (server, path, after) = (visit.may_read()?, visit.path()?, visit.text("after"));
    let read = server.replica.inspect(|state| {
        let (data, _) = contents(visit, &server, state, path)?;
        let page = children(visit, &server, state, (path, after), CHILDREN_SHOWN)?;
        let stat_of = |name: &String| match visit.read(
            &server,
            state,
            &Query::Exists {
                path: below(path, name),
            },
        ) {
            Ok(Response::Stat(stat)) => Some(stat),
            _ => None,
        };
        let stats: Vec<_> = page.names.iter().map(stat_of).collect();
        let acl = match visit.read(
            &server,
            state,
            &Query::GetAcl {
                path: path.to_owned(),
            },
        )? {
            Response::Acl { acl, .. } => acl,
            _ => Vec::new(),
        };
        let kinds = Vec::from_iter(page.names.iter().map(|it| kind_of(state, &below(path, it))));
        Ok((data, page, stats, acl, kind_of(state, path), kinds))
    });
    let (data, page, stats, acl, kind, kinds) = read.map_err(|error| refusal(path, &error))?;
    let reports = reports::collect(&server.health, &[], Some(path)).await;
    let watchers = reports.iter().flat_map(|(id, report)| {
        report
            .iter()
            .flat_map(|it| &it.watchers)
            .map(move |it| (id, it))
    });
    let watchers = watchers.filter_map(|(id, (session, kind))| {
        let kind = [
            "children, one-time",
            "data, one-time",
            "",
            "persistent",
            "recursive",
        ]
        .get(usize::try_from(kind - 1).ok()?)?;
        Some([
            session_link(SessionId::new(*session)?),
            said(kind),
            said(id.max(&1)),
        ])
    });
    let rows = page
        .names
        .iter()
        .zip(&stats)
        .zip(&kinds)
        .map(|((name, stat), kind)| {
            [
                znode_link(&below(path, name), name),
                said(stat.map_or("not readable", |_| kind.as_str())),
                maybe(stat.map(|it| count(it.num_children))),
                maybe(stat.map(|it| bytes(it.data_length.unsigned_abs().into()))),
                maybe(stat.filter(|it| it.mtime > 0).map(|it| moment(it.mtime))),
            ]
        });
    let (here, stat) = ([("path", path)], page.stat);
    let parent = path.strip_suffix("/leases").unwrap_or(path);
    let lock = [path, parent]
        .into_iter()
        .find(|path| server.locks().contains(path));
    Ok(html! {
        h1.path { (crumbs(path)) " " (copy(path)) }
        p.actions {
            (action("create", "New child", &here)) (action("edit", "Edit", &here)) (action("acl", "Edit ACL", &here))
            @if path != "/" { (action("delete", "Delete", &here)) }
            a.button href=(link("export", &here)) { "Export" } (action("import", "Import", &here))
            a.button href=(link("changes", &here)) { "Changes" }
            @if let Some(lock) = lock { a.button href=(link("lock", &[("path", lock)])) { "Lock holders" } }
        }
        div.halves {
            section {
                h2 { "Children (" (count(stat.num_children)) ")" }
                (table(["Name", "Type", "Children", "Data", "Modified"], rows, "None."))
                p.actions {
                    @if !after.is_empty() { a.button href=(link("tree", &here)) { "First" } }
                    @if let Some(last) = page.names.last().filter(|_| page.more) {
                        a.button href=(link("tree", &[("path", path), ("after", last)])) { "Next " (CHILDREN_SHOWN) }
                    }
                }
            }
            section {
                h2 { "Data (" (bytes(data.len() as u64)) ")" }
                @if data.is_empty() { p.none { "None." } } @else { (data::shown(("tree", ("path", path)), &data, visit.text("as"))) }
                h2 { "Stat" }
                (in_words(&stat, &kind))
                h2 { "ACL" }
                (table(["Identity", "Permissions"], acl.iter().take(100).map(entry), "Unrestricted."))
                h2 { "Watches" }
                (table(["Session", "Type", "Server"], watchers, "No watches on this exact path."))
            }
        }
    })
}

fn crumbs(path: &str) -> Html {
    let ends = path
        .match_indices('/')
        .map(|(at, _)| at)
        .skip(1)
        .chain([path.len()]);
    html! {
        (znode_link("/", "/"))
        @for (number, end) in ends.filter(|_| path != "/").enumerate().take(64) {
            @if number > 0 { "/" }
            (znode_link(&path[..end], path[..end].rsplit('/').next().unwrap_or_default()))
        }
    }
}

fn kind_of(state: &State, path: &str) -> String {
    match state.kind(path) {
        Some(ZnodeKind::Ephemeral(_)) => "ephemeral".to_owned(),
        Some(ZnodeKind::Container) => "container".to_owned(),
        Some(ZnodeKind::Ttl(ms)) => format!("TTL of {}", span(ms.unsigned_abs())),
        Some(ZnodeKind::Persistent) | None => "persistent".to_owned(),
    }
}

fn in_words(stat: &Stat, kind: &str) -> Html {
    html! {
        dl.facts {
            dt { "Type" }
            dd { @match SessionId::new(stat.ephemeral_owner) {
                Some(owner) => { "ephemeral, owned by session " (session_link(owner)) },
                None => (kind),
            } }
            @if stat.ctime > 0 { dt { "Created" } dd { (moment(stat.ctime)) ", zxid " (format!("{:#x}", stat.czxid.0)) } }
            @if stat.mtime > 0 { dt { "Modified" } dd { (moment(stat.mtime)) ", zxid " (format!("{:#x}", stat.mzxid.0)) } }
            dt { "Version" } dd { (stat.version) " (data), " (stat.aversion) " (ACL)" }
            @if stat.cversion > 0 { dt { "Children" } dd { "changed " (count(stat.cversion)) " times, last at zxid " (format!("{:#x}", stat.pzxid.0)) } }
        }
    }
}

fn entry(entry: &AclEntry) -> [Html; 2] {
    let perms = [
        (Perms::READ, "read"),
        (Perms::WRITE, "write"),
        (Perms::CREATE, "create"),
        (Perms::DELETE, "delete"),
        (Perms::ADMIN, "admin"),
    ];
    let perms: Vec<_> = perms
        .iter()
        .filter(|(perm, _)| entry.perms.intersects(*perm))
        .map(|(_, word)| *word)
        .collect();
    let who = match entry.grantee() {
        ("world", _) => "anyone".to_owned(),
        // A hash is nothing for a screen.
        ("digest", id) => format!("digest:{}", id.split(':').next().unwrap_or_default()),
        (scheme, id) => format!("{scheme}:{id}"),
    };
    [
        html! { (foreign(&who)) @if entry.is_inherited() { " (inherited by descendants)" } },
        said(perms.join(", ")),
    ]
}
