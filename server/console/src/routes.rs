//! The tables of everything below `/console/`, with what each entry needs. The router is built from them, and checks that need
//! before a handler runs or a body is read.
//!
//! `tests/end-to-end/entry_points/README.md` has the same rows, and an end-to-end test tries each of them.

use axum::extract::Request;
use axum::response::{Html as HtmlBody, IntoResponse as _, Response};
use axum::routing::MethodFilter;
use futures_util::future::{BoxFuture, FutureExt as _};
use maud::Html;

use crate::logins::Login;
use crate::page::{self, Shown};
use crate::views::{
    changes, charts, ensemble, keys, lock_history, locks, search, sessions, tree, usage,
};
use crate::visit::{Needs, Visit};
use crate::{actions, export, login};

/// An import is the largest form.
const FORM_BYTES_MAX: usize = 16 << 20;
const LOGIN_BYTES_MAX: usize = 16 << 10;

pub(crate) const FILES: [(&str, &str, &str); 3] = [
    (
        "console.css",
        "text/css",
        include_str!("../assets/console.css"),
    ),
    (
        "console.js",
        "text/javascript",
        include_str!("../assets/console.js"),
    ),
    (
        "icon.svg",
        "image/svg+xml",
        include_str!("../assets/icon.svg"),
    ),
];

pub(crate) struct View {
    /// Its place below `/console/`.
    pub(crate) name: &'static str,
    pub(crate) needs: Needs,
    pub(crate) title: &'static str,
    /// The entry of the menu that it belongs to.
    pub(crate) section: &'static str,
    /// What stands above it and is never replaced, as somebody may be typing there.
    pub(crate) head: fn(&Visit) -> Html,
    pub(crate) body: fn(&Visit) -> BoxFuture<'_, Shown>,
    pub(crate) is_live: bool,
}

macro_rules! views {
    ($($name:literal, $needs:ident, $title:literal, $section:literal, $head:path, $body:path, $is_live:literal;)*) => {
        &[$(View { name: $name, needs: Needs::$needs, title: $title, section: $section, head: $head, body: |visit| $body(visit).boxed(), is_live: $is_live }),*]
    };
}

pub(crate) static VIEWS: &[View] = views! {
    "", Nothing, "Ensemble", "", page::no_head, ensemble::own, true;
    "locks", Reader, "Locks", "locks", locks::head, locks::all, true;
    "lock", Reader, "Lock", "locks", page::no_head, locks::one, true;
    "lock-history", Reader, "Lock history", "locks", lock_history::head, lock_history::all, true;
    "tree", Reader, "Tree", "tree", tree::head, tree::znode, true;
    "search", Reader, "Search", "tree", search::head, search::found, false;
    "keys", KeyReader, "Keys", "keys", keys::head, keys::all, true;
    "key", KeyReader, "Key", "keys", page::no_head, keys::one, true;
    "sessions", Nothing, "Sessions", "sessions", page::no_head, sessions::all, true;
    "session", Nothing, "Session", "sessions", page::no_head, sessions::one, true;
    "usage", Reader, "Usage", "usage", page::no_head, usage::all, true;
    "live", Nothing, "Live", "live", page::no_head, charts::all, true;
    "changes", Reader, "Changes", "changes", changes::head, changes::last, true;
    "ensembles", Reader, "Contexts", "ensembles", page::no_head, ensemble::of_contexts, true;
};

/// A page that is not a view.
pub(crate) struct Route {
    pub(crate) name: &'static str,
    pub(crate) method: MethodFilter,
    pub(crate) body_bytes_max: usize,
    handler: Handler,
}

type Responding = BoxFuture<'static, Response>;

enum Handler {
    WithoutLogin(Needs, fn(Visit, Request) -> Responding),
    /// The first function sends a visitor without a login to the login form.
    WithLogin(
        fn(&Visit) -> Response,
        fn(Visit, Login, Request) -> Responding,
    ),
}

pub(crate) static ROUTES: &[Route] = &[
    Route::get(
        "login",
        Handler::WithoutLogin(Needs::Nothing, |visit, _| login::form(visit).boxed()),
    ),
    Route::post(
        "login",
        LOGIN_BYTES_MAX,
        Handler::WithoutLogin(Needs::Nothing, |visit, request| {
            login::log_in(visit, request).boxed()
        }),
    ),
    Route::get(
        "outline",
        Handler::WithoutLogin(Needs::Reader, |visit, _| {
            tree::outline(visit).map(HtmlBody::into_response).boxed()
        }),
    ),
    Route::get(
        "export",
        Handler::WithLogin(export::to_login, |visit, login, _| {
            export::download(visit, login).boxed()
        }),
    ),
    Route::get(
        "act",
        Handler::WithLogin(actions::to_login, |visit, login, _| {
            actions::confirm(visit, login).boxed()
        }),
    ),
    Route::post(
        "act",
        FORM_BYTES_MAX,
        Handler::WithLogin(actions::to_login, |visit, login, request| {
            actions::act(visit, login, request).boxed()
        }),
    ),
];

impl Route {
    const fn get(name: &'static str, handler: Handler) -> Self {
        Self {
            name,
            method: MethodFilter::GET,
            body_bytes_max: 0,
            handler,
        }
    }

    const fn post(name: &'static str, body_bytes_max: usize, handler: Handler) -> Self {
        Self {
            name,
            method: MethodFilter::POST,
            body_bytes_max,
            handler,
        }
    }

    pub(crate) async fn answer(&self, visit: Visit, request: Request) -> Response {
        match self.handler {
            Handler::WithoutLogin(needs, answer) => match visit.check(needs) {
                Ok(()) => answer(visit, request).await,
                Err(failure) => (
                    page::status_of(&failure),
                    HtmlBody(page::trouble(&failure).into_string()),
                )
                    .into_response(),
            },
            Handler::WithLogin(to_login, answer) => match visit.login.clone() {
                Some(login) => answer(visit, login, request).await,
                None => to_login(&visit),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_the_table_of_routes() {
        let text = |needs| match needs {
            Needs::Nothing => "Nothing",
            Needs::Reader => "Reader",
            Needs::KeyReader => "Reader of keys",
        };
        let views = VIEWS
            .iter()
            .map(|view| (view.name, "GET", text(view.needs), 0));
        let routes = ROUTES.iter().map(|route| {
            let method = if route.method == MethodFilter::GET {
                "GET"
            } else {
                "POST"
            };
            match route.handler {
                Handler::WithoutLogin(needs, _) => {
                    (route.name, method, text(needs), route.body_bytes_max)
                }
                Handler::WithLogin(..) => (route.name, method, "Administrator", 0),
            }
        });
        let files = FILES.map(|(name, ..)| (name, "GET", "Nothing", 0));
        let rows = views
            .chain(routes)
            .chain(files)
            .map(|(name, method, needs, bytes)| {
                let body = if bytes == 0 {
                    "Nothing".to_owned()
                } else {
                    format!("{} KiB", bytes >> 10)
                };
                format!("| `/console/{name}` | {method} | {needs} | {body} |")
            });
        let rows = rows.collect::<Vec<_>>().join("\n");
        let page = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../tests/end-to-end/entry_points/README.md"
        );
        let has_rows = std::fs::read_to_string(page)
            .unwrap()
            .contains(&format!("--- |\n{rows}\n\n"));
        assert!(
            has_rows,
            "{page} must have a table with these rows:\n{rows}"
        );
    }
}
