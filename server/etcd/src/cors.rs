//! Decides which web pages may use the gateway: those of the origins in `etcd.corsOrigins`.

use http::{HeaderMap, HeaderValue, header};

/// The value of `Access-Control-Allow-Origin` for a request, if its origin is allowed.
pub(crate) fn allowed_origin(allowed: &[String], request: &HeaderMap) -> Option<HeaderValue> {
    if allowed.iter().any(|origin| origin == "*") {
        return Some(HeaderValue::from_static("*"));
    }
    let origin = request.get(header::ORIGIN)?;
    let is_listed = allowed.iter().any(|it| origin == it.trim_end_matches('/'));
    is_listed.then(|| origin.clone())
}

pub(crate) fn allow(origin: HeaderValue, response: &mut HeaderMap) {
    response.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    for (name, value) in [
        (header::ACCESS_CONTROL_ALLOW_METHODS, "POST, GET, OPTIONS"),
        (
            header::ACCESS_CONTROL_ALLOW_HEADERS,
            "accept, content-type, authorization",
        ),
        (header::VARY, "origin"),
    ] {
        response.insert(name, HeaderValue::from_static(value));
    }
}

/// Browsers apply no CORS rules to WebSockets, so the server has to. Other clients send no origin, or the server's own.
pub(crate) fn may_open_websocket(allowed: &[String], request: &HeaderMap) -> bool {
    let text = |name| {
        request
            .get(name)
            .map(|value| value.to_str().unwrap_or_default())
    };
    let Some(origin) = text(header::ORIGIN) else {
        return true;
    };
    let host = origin.split_once("://").map(|(_, host)| host);
    host.is_some() && host == text(header::HOST) || allowed_origin(allowed, request).is_some()
}
