//! Internal to Quorate: the web console on a server's admin port.
//!
//! A view is a function from a request to markup. A page has it once, and a stream of server-sent events again and again,
//! at a pace that follows from what it costs. Views read the replica. Actions write through a session with the visitor's
//! identities, as the command line would. All links are relative, so any prefix will do.
//!
//! Dependencies point one way: this file serves the tables in `routes`, which name `actions`, `export`, `login` and `views`.
//! Those use `page`, `visit` and `state`, in that order.

#[macro_use]
mod failure;

mod actions;
mod activity;
mod data;
mod edits;
mod export;
mod host;
mod login;
mod logins;
mod page;
mod past;
mod routes;
mod state;
pub mod text;
mod views;
mod visit;

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::DefaultBodyLimit;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, on};
use axum::{Router, middleware};
use futures_util::stream;
use maud::html;
use parking_lot::Mutex;
use quorate_server::admin::handle::AdminHandle;
use quorate_server::config::Config;
use tokio::sync::Semaphore;

use self::activity::Activity;
pub use self::failure::{Failure, Status};
pub use self::host::{Context, Glance, Host, Member, Tolerance};
pub use self::login::login_link;
use self::logins::Logins;
use self::page::Shown;
use self::routes::{FILES, ROUTES, VIEWS, View};
use self::state::Console;
use self::views::ensemble::has_quorum;
use self::visit::Visit;

/// Pages that are kept up to date; further ones stand still, and say so.
const STREAMS_MAX: usize = 32;
/// Views that are made at a time; others wait.
const VIEWS_MAX: usize = 4;
/// A view that takes longer is given up, so that it keeps no other waiting.
const VIEW_TIME_MAX: Duration = Duration::from_secs(30);
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Between two updates there is so many times what one has taken. Its session may cost the server as much again.
const PAUSE_FACTOR: u32 = 150;

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

/// Returns true if a server with this configuration has a console.
pub fn is_enabled(config: &Config) -> bool {
    let admin = &config.admin;
    admin.address.is_some() && admin.console_enabled && admin.command_url != "/console"
}

/// Returns the console's routes, for [`AdminPort::open`](quorate_server::admin::port::AdminPort::open).
pub fn pages(handle: AdminHandle, config: &Config, host: impl Host) -> Router {
    if !is_enabled(config) {
        return Router::new();
    }
    let port = config.admin.address.map_or(0, |address| address.port());
    let console = Arc::new(Console {
        handle,
        host: Box::new(host),
        cookie: format!("quorate-{}-{port}", config.server_id),
        logins: Logins::default(),
        past: Mutex::default(),
        activity: Activity::default(),
        streams: Arc::new(Semaphore::new(STREAMS_MAX)),
        views: Semaphore::new(VIEWS_MAX),
    });
    tokio::spawn(state::keep_past(Arc::downgrade(&console)));
    let mut router = Router::new()
        .route("/", get(Redirect::to("console/")))
        .route("/console", get(Redirect::to("console/")))
        .route("/console/{unknown}", get(no_such_page));
    for route in ROUTES {
        let handler = on(route.method, move |visit, request| {
            route.answer(visit, request)
        });
        router = router.route(
            &format!("/console/{}", route.name),
            handler.layer(DefaultBodyLimit::max(route.body_bytes_max)),
        );
    }
    for view in VIEWS {
        router = router.route(
            &format!("/console/{}", view.name),
            get(move |visit| show(view, visit)),
        );
    }
    for (name, kind, text) in FILES {
        router = router.route(
            &format!("/console/{name}"),
            get(([(header::CONTENT_TYPE, kind)], text)),
        );
    }
    router
        .route_layer(middleware::map_response(guard))
        .with_state(console)
}

async fn guard(mut response: Response) -> Response {
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn no_such_page(visit: Visit) -> Response {
    page::failed(
        &visit,
        "No such page",
        &failure!(NotFound: "This page does not exist: choose a view from the menu"),
    )
}

async fn show(view: &'static View, visit: Visit) -> Response {
    if view.is_live && visit.value("stream").is_some() {
        return follow(view, visit);
    }
    let (shown, _) = view.make(&visit).await;
    let status = shown
        .as_ref()
        .map_or_else(page::status_of, |_| StatusCode::OK);
    let body = shown.unwrap_or_else(|failure| page::trouble(&failure));
    let main = html! {
        @if let Some(done) = actions::done(visit.text("done")) { p.done role="status" { (done) } }
        ((view.head)(&visit))
        div #view data-live[view.is_live] { (body) }
    };
    (
        status,
        page::whole(
            &visit,
            view.title,
            Some((view.section, view.is_live)),
            &main,
        ),
    )
        .into_response()
}

impl View {
    /// With the time that it has kept a thread busy.
    async fn make(&self, visit: &Visit) -> (Shown, Duration) {
        if let Err(failure) = visit.check(self.needs) {
            return (Err(failure), Duration::ZERO);
        }
        let _turn = visit.console.views.acquire().await;
        let (mut making, mut busy) = (pin!((self.body)(visit)), Duration::ZERO);
        let shown = poll_fn(|context| {
            let begun = Instant::now();
            let polled = making.as_mut().poll(context);
            busy += begun.elapsed();
            polled
        });
        let shown = tokio::time::timeout(VIEW_TIME_MAX, shown).await;
        let late = |_| Err(failure!(Unavailable: "This view timed out: try again"));
        let shown = shown.unwrap_or_else(late);
        let is_current = self.section.is_empty() || visit.server().is_ok_and(|it| has_quorum(&it));
        if is_current || matches!(self.section, "live" | "ensembles") {
            return (shown, busy);
        }
        let marked = |body| {
            html! {
                p.trouble role="alert" {
                    "Stale: this server has no quorum, so this is the last state that it knows, and locks may have other holders. See "
                    a href="./" { "Ensemble" } "."
                }
                div.stale { (body) }
            }
        };
        (shown.map(marked), busy)
    }
}

/// An event has the view as a string of JSON, or null where the visitor's login has ended.
fn follow(view: &'static View, visit: Visit) -> Response {
    let place = Arc::clone(&visit.console.streams).try_acquire_owned();
    let (Ok(place), Ok(_)) = (place, visit.server()) else {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    };
    let begun = Some((visit, place, Instant::now() + PAUSE_MIN, String::new()));
    let events = stream::unfold(begun, move |following| async move {
        let (visit, place, mut due, mut last) = following?;
        tokio::time::sleep(PAUSE_MIN).await;
        let has_lost_its_login = visit.has_lost_its_login();
        // A server that is stopping accepts no login. The page keeps its view, and retries.
        visit.server().ok()?;
        if has_lost_its_login {
            return Some((Ok::<_, Infallible>("data: null\n\n".to_owned()), None));
        }
        // Also where nothing is new: a page knows by it that its server is there, and the server that its page is.
        let mut event = "data: true\n\n".to_owned();
        if Instant::now() >= due {
            let (shown, busy) = view.make(&visit).await;
            visit.server().ok()?;
            due = Instant::now() + busy * PAUSE_FACTOR;
            let now = shown
                .unwrap_or_else(|failure| page::trouble(&failure))
                .into_string();
            if now != last {
                event = format!("data: {}\n\n", serde_json::Value::from(&*now));
                last = now;
            }
        }
        Some((Ok(event), Some((visit, place, due, last))))
    });
    // The second has nginx pass events on at once.
    let headers = [
        ("content-type", "text/event-stream"),
        ("x-accel-buffering", "no"),
    ];
    (headers, Body::from_stream(events)).into_response()
}
