//! Calls that come as JSON: a POST to a path below `/v3/`. What streams is answered in lines.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use serde_json::json;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::budget::Charge;
use crate::call::{Call, MESSAGE_BYTES_MAX, Peer};
use crate::outgoing::{self, Framing, PIECE_BYTES};
use crate::services;
use crate::wire::{Format, first_json_object};

/// A message in base64, and some more.
const BODY_BYTES_MAX: usize = MESSAGE_BYTES_MAX * 3 / 2;
const BODY_PATIENCE: Duration = Duration::from_secs(30);

pub(crate) const JSON: &str = "application/json";

/// The call that a path names, if it is one of the gateway's.
pub(crate) fn call_of(path: &str) -> Option<&str> {
    let prefixes = ["/v3/", "/v3beta/", "/v3alpha/"];
    prefixes.iter().find_map(|prefix| path.strip_prefix(prefix))
}

pub(crate) async fn answer(peer: Arc<Peer>, request: Request<Body>) -> Response<Body> {
    answered(peer, request).await.unwrap_or_else(|status| {
        let (text, code) = (status.message(), status.code() as i32);
        let error = json!({ "error": text, "message": text, "code": code });
        response(http_status(status.code()), JSON, error.to_string())
    })
}

async fn answered(peer: Arc<Peer>, request: Request<Body>) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let name = call_of(path).unwrap_or(path);
    let method = services::METHODS
        .iter()
        .find(|method| method.gateway.contains(&name));
    let method = method.ok_or_else(|| services::unimplemented(path))?;
    if head.method != http::Method::POST {
        return Err(Status::unimplemented(format!(
            "{path} requires the POST method"
        )));
    }
    let account = Arc::clone(&peer.account);
    let call = Call::new(peer, method, Format::Json, &head.headers)?;
    let (body, charge) = tokio::time::timeout(BODY_PATIENCE, read(&call, body))
        .await
        .map_err(|_| Status::deadline_exceeded("timed out reading the request body"))??;
    let requests = stream::iter(messages(body, charge).map(Ok));
    let responses = method.answer(call, requests.boxed()).await?;
    let framing = if method.streams() {
        Framing::JsonLines
    } else {
        Framing::None
    };
    let mut pieces = outgoing::pieces(responses, framing, account);
    let mut first = None;
    if !method.streams() {
        first = pieces.next().await.transpose()?;
        // A response that is complete in one piece is sent with its length.
        if let Some(whole) = first.take_if(|first| first.len() < PIECE_BYTES) {
            return Ok(response(StatusCode::OK, JSON, whole));
        }
    }
    let pieces = stream::iter(first)
        .chain(pieces.map(|piece| piece.unwrap_or_else(|status| error_line(&status))));
    let frames = pieces.map(|piece| Ok::<_, Infallible>(Frame::data(piece)));
    Ok(with_body(
        StatusCode::OK,
        JSON,
        Body::new(StreamBody::new(frames)),
    ))
}

/// Allocates and charges only as the bytes arrive.
async fn read(call: &Call, mut body: Body) -> Result<(Bytes, Charge), Status> {
    let (mut whole, mut charge) = (Vec::new(), call.charge(0)?);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            Status::invalid_argument(format!("cannot read the request body: {}", error.message()))
        })?;
        let part = frame.into_data().unwrap_or_default();
        if whole.len() + part.len() > BODY_BYTES_MAX {
            return Err(Status::resource_exhausted(format!(
                "the request body exceeds {BODY_BYTES_MAX} bytes"
            )));
        }
        whole.extend_from_slice(&part);
        call.resize(&mut charge, whole.capacity())?;
    }
    Ok((whole.into(), charge))
}

/// The objects of a body, not parsed yet. A body without any stands for a request without fields.
fn messages(mut body: Bytes, charge: Charge) -> impl Iterator<Item = Bytes> {
    if body.trim_ascii().is_empty() {
        body = Bytes::from_static(b"{}");
    }
    let mut unread = Some((body, charge));
    std::iter::from_fn(move || {
        unread.take_if(|(body, _)| body.trim_ascii_start().is_empty());
        let (body, _) = unread.as_mut()?;
        Some(body.split_to(first_json_object(body)))
    })
}

fn error_line(status: &Status) -> Bytes {
    let (code, http) = (status.code() as i32, http_status(status.code()).as_u16());
    let error =
        json!({ "code": code, "grpc_code": code, "http_code": http, "message": status.message() });
    format!("{}\n", json!({ "error": error })).into()
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => {
            StatusCode::BAD_REQUEST
        }
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

pub(crate) fn response(
    status: StatusCode,
    kind: &'static str,
    body: impl Into<Bytes>,
) -> Response<Body> {
    with_body(status, kind, Body::new(Full::new(body.into())))
}

fn with_body(status: StatusCode, kind: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let kind = header::HeaderValue::from_static(kind);
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}
