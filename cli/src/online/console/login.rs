//! Logins: what the header `Authorization` would show is typed once, and kept here for a cookie.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Markup, html};
use parking_lot::Mutex;
use quorate_server::admin::access::{ACCESS_FILE, LOCAL_SCHEME, is_same};
use quorate_server::system::random::{Randomness as _, SystemRandomness};

use super::page;
use super::visit::Visit;

/// A further one ends the oldest.
const LOGINS_MAX: usize = 64;
const LIFETIME: Duration = Duration::from_secs(8 * 3600);

#[derive(Clone)]
pub(super) struct Login {
    cookie: String,
    begun: Instant,
    pub(super) user: String,
    pub(super) authorization: String,
    /// In each form: other sites can have a browser send its cookie, but cannot read this.
    pub(super) token: String,
}

#[derive(Default)]
pub(super) struct Logins(Mutex<VecDeque<Login>>);

impl Logins {
    pub(super) fn find(&self, cookie: &str) -> Option<Login> {
        let mut all = self.0.lock();
        all.retain(|login| login.begun.elapsed() < LIFETIME);
        all.iter()
            .find(|login| is_same(login.cookie.as_bytes(), cookie.as_bytes()))
            .cloned()
    }

    pub(super) fn end(&self, login: &Login) {
        self.0.lock().retain(|other| other.cookie != login.cookie);
    }
}

fn secret() -> String {
    let mut bytes = [0; 16];
    SystemRandomness.fill(&mut bytes);
    format!("{:032x}", u128::from_be_bytes(bytes))
}

/// Without a path it counts for the folder of the page, wherever a proxy has that.
pub(super) fn cookie(visit: &Visit, value: &str) -> [(header::HeaderName, String); 1] {
    [(
        header::SET_COOKIE,
        format!(
            "{}={value}; HttpOnly; SameSite=Strict",
            visit.console.cookie
        ),
    )]
}

pub(super) async fn form(visit: Visit) -> Response {
    page::still(&visit, "Log in", &fields(&visit, None)).into_response()
}

fn fields(visit: &Visit, refusal: Option<&str>) -> Markup {
    html! {
        h1 { "Log in" }
        @if let Some(why) = refusal { p.trouble role="alert" { (why) } }
        form.stack method="post" action="login" {
            input type="hidden" name="next" value=(visit.text("next"));
            label { "User" input name="user" value=(visit.text("user")) autocomplete="username" autofocus; }
            label { "Password or local key" input name="password" type="password" autocomplete="current-password" required; }
            p { button.primary { "Log in" } }
        }
        p { "Log in as the superuser (" code { "superDigest" } "), or as a user to whom the ACL of " code { "/" } " grants all permissions by \
            name." }
        p { "Or leave the user empty and enter the local key from this server's " code { "dataDir" } ": " code { "cat " (ACCESS_FILE) } }
    }
}

pub(super) async fn log_in(mut visit: Visit, form: Bytes) -> Response {
    visit.add_values(&form);
    let (user, password) = (visit.text("user").trim(), visit.text("password"));
    let (user, authorization) = match user {
        // The file has an address before the key.
        "" => (
            "local key",
            format!(
                "{LOCAL_SCHEME} {}",
                password.split_whitespace().last().unwrap_or_default()
            ),
        ),
        user => (user, format!("digest {user}:{password}")),
    };
    let admitted = match visit.is_from_another_site {
        true => Err("Cross-site login rejected: reload the page".to_owned()),
        false => {
            visit
                .console
                .handle
                .admit(&visit.peer, "console_login", &authorization)
                .await
        }
    };
    if let Err(why) = admitted {
        let fields = fields(
            &visit,
            Some(&format!(
                "{why}: the password or key is wrong, or the user is not an administrator."
            )),
        );
        return (
            StatusCode::FORBIDDEN,
            page::still(&visit, "Log in", &fields),
        )
            .into_response();
    }
    let login = Login {
        cookie: secret(),
        begun: Instant::now(),
        user: user.to_owned(),
        authorization,
        token: secret(),
    };
    let cookie = cookie(&visit, &login.cookie);
    let mut all = visit.console.logins.0.lock();
    all.push_front(login);
    all.truncate(LOGINS_MAX);
    // Behind "./" it leads to no other host.
    let next =
        Some(visit.text("next")).filter(|next| next.bytes().all(|byte| byte.is_ascii_graphic()));
    (
        cookie,
        Redirect::to(&format!("./{}", next.unwrap_or_default())),
    )
        .into_response()
}
