//! `/bootstrap` on the admin port: `GET` reports whether the server has data, and `POST` writes its bootstrap marker.
//!
//! A server that waits for a bootstrap has no tree, so no ACL can authorise the request. `POST` requires the token in
//! `--bootstrap-token-file` instead. The file is read for each request, so deleting it revokes the token.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use parking_lot::Mutex;
use quorate_server::admin::access::is_same;
use quorate_server::config::Config;
use quorate_server::repair::bootstrap::{BootstrapError, has_data, write_bootstrap_marker};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The path of the endpoint, without its slash.
pub(super) const NAME: &str = "bootstrap";
/// Requests are not rate limited, so a token must be too long to guess.
const TOKEN_BYTES_MIN: usize = 16;
const TOKEN_FILE_BYTES_MAX: u64 = 4096;

/// The response to both methods.
#[derive(Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) server_id: u8,
    /// The ids of the configured members, including this server's.
    pub(super) members: BTreeSet<u8>,
    pub(super) has_data: bool,
}

impl Status {
    pub(super) fn of(config: &Config) -> Self {
        let members = config.members.iter().map(|member| member.id);
        Self {
            server_id: config.server_id,
            members: members.chain([config.server_id]).collect(),
            has_data: has_data(config),
        }
    }
}

struct Endpoint {
    config: Config,
    token_file: Option<PathBuf>,
    /// Held while the marker is written.
    writing: Mutex<()>,
}

/// The routes to add to the admin port.
pub(crate) fn routes(config: &Config, token_file: Option<PathBuf>) -> Router {
    let path = format!("/{NAME}");
    if config.admin.command_url == path {
        return Router::new();
    }
    let endpoint = Endpoint {
        config: config.clone(),
        token_file,
        writing: Mutex::default(),
    };
    let router = Router::new().route(&path, get(handle).post(handle));
    router.with_state(Arc::new(endpoint))
}

async fn handle(
    State(endpoint): State<Arc<Endpoint>>,
    method: Method,
    headers: HeaderMap,
) -> Response {
    let result = tokio::task::spawn_blocking(move || endpoint.respond(&method, &headers)).await;
    let result =
        result.unwrap_or_else(|error| Err((StatusCode::INTERNAL_SERVER_ERROR, error.to_string())));
    let (code, body) = match result {
        Ok(status) => (StatusCode::OK, json!(status)),
        Err((code, error)) => (code, json!({ "error": error })),
    };
    let content_type = [(header::CONTENT_TYPE, "application/json")];
    (code, content_type, body.to_string()).into_response()
}

impl Endpoint {
    fn respond(
        &self,
        method: &Method,
        headers: &HeaderMap,
    ) -> Result<Status, (StatusCode, String)> {
        let Some(token_file) = &self.token_file else {
            let error = "remote bootstrap is disabled: start every server with --bootstrap-token-file, or run \
                         `quorate bootstrap` on each machine";
            return Err((StatusCode::NOT_FOUND, error.to_owned()));
        };
        if method == Method::POST {
            authorize(token_file, headers).map_err(|error| (StatusCode::UNAUTHORIZED, error))?;
            let _writing = self.writing.lock();
            write_bootstrap_marker(&self.config).map_err(|error| match error {
                BootstrapError::HasData(_) => (StatusCode::CONFLICT, error.to_string()),
                _ => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
            })?;
            tracing::info!("wrote the bootstrap marker, as requested through the admin port");
        }
        Ok(Status::of(&self.config))
    }
}

fn authorize(token_file: &Path, headers: &HeaderMap) -> Result<(), String> {
    let token = read_token(token_file)
        .map_err(|error| format!("the server cannot use its --bootstrap-token-file: {error}"))?;
    let sent = headers.get(header::AUTHORIZATION);
    match sent.and_then(|value| value.as_bytes().strip_prefix(b"Bearer ")) {
        Some(sent) if is_same(token.as_bytes(), sent) => Ok(()),
        _ => Err("the token differs from the server's --bootstrap-token-file".to_owned()),
    }
}

pub(super) fn read_token(file: &Path) -> io::Result<String> {
    let mut text = String::new();
    let mut file = File::open(file)?.take(TOKEN_FILE_BYTES_MAX);
    file.read_to_string(&mut text)?;
    let token = text.trim();
    if token.len() < TOKEN_BYTES_MIN || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(io::Error::other(format!(
            "a token must be at least {TOKEN_BYTES_MIN} printable ASCII characters, without spaces"
        )));
    }
    Ok(token.to_owned())
}
