//! Logins: what the header `Authorization` would show is typed once, and kept here for a cookie.

use axum::body::Bytes;
use axum::extract::{FromRequest as _, Request};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use quorate_server::admin::access::{ACCESS_FILE, LOCAL_SCHEME};

use crate::page;
use crate::visit::Visit;

/// Without a path it counts for the folder of the page, wherever a proxy has that.
pub(crate) fn cookie(visit: &Visit, value: &str) -> [(header::HeaderName, String); 1] {
    [(
        header::SET_COOKIE,
        format!(
            "{}={value}; HttpOnly; SameSite=Strict{}",
            visit.console.cookie,
            if visit.peer.is_encrypted() {
                "; Secure"
            } else {
                ""
            }
        ),
    )]
}

/// Returns a link that logs its visitor in. `url` is the admin port's, and `key` is the server's local key.
pub fn login_link(url: &str, key: &str) -> String {
    format!("{url}/console/login?key={key}")
}

/// Follows a [`login_link`], or shows the form.
pub(crate) async fn form(visit: Visit) -> Response {
    match visit.value("key") {
        Some(key) => admit(&visit, "", key).await,
        None => page::still(&visit, "Log in", &fields(&visit, None)).into_response(),
    }
}

fn fields(visit: &Visit, refusal: Option<&str>) -> Html {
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
        p { "Or leave the user empty and enter the local key, from the file " code { (ACCESS_FILE) } " in this server's " code { "dataDir" } ": " code { "quorate admin-key DIR" } }
    }
}

pub(crate) async fn log_in(mut visit: Visit, request: Request) -> Response {
    match Bytes::from_request(request, &()).await {
        Ok(form) => visit.add_values(&form),
        Err(rejection) => return rejection.into_response(),
    }
    admit(&visit, visit.text("user").trim(), visit.text("password")).await
}

/// Begins a login and redirects to `next`, or shows the form again. Without a user, the password is the local key.
async fn admit(visit: &Visit, user: &str, password: &str) -> Response {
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
            visit,
            Some(&format!(
                "{why}: the password or key is wrong, or the user is not an administrator."
            )),
        );
        return (StatusCode::FORBIDDEN, page::still(visit, "Log in", &fields)).into_response();
    }
    let cookie = cookie(visit, &visit.console.logins.begin(user, authorization));
    // Behind "./" it leads to no other host.
    let next =
        Some(visit.text("next")).filter(|next| next.bytes().all(|byte| byte.is_ascii_graphic()));
    (
        cookie,
        Redirect::to(&format!("./{}", next.unwrap_or_default())),
    )
        .into_response()
}
