//! Calls that come as JSON: a POST to a path below `/v3/`. What streams is answered in lines.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited, StreamBody};
use hyper::body::Frame;
use serde_json::de::IoRead;
use serde_json::{Deserializer, Value, json};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::call::{Call, MESSAGE_BYTES_MAX, Peer};
use crate::services;
use crate::wire::Format;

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
    let requests = stream::iter(messages(read(body).await?));
    let call = Call::new(peer, Format::Json, &head.headers);
    let mut responses = method.answer(call, requests.boxed()).await?;
    if !method.streams() {
        let only = responses.next().await.transpose()?;
        return Ok(response(StatusCode::OK, JSON, only.unwrap_or_default()));
    }
    let lines = responses.map(|next| Ok::<_, Infallible>(Frame::data(line(next))));
    Ok(with_body(
        StatusCode::OK,
        JSON,
        Body::new(StreamBody::new(lines)),
    ))
}

async fn read(body: Body) -> Result<Bytes, Status> {
    let whole = Limited::new(body, BODY_BYTES_MAX).collect();
    match tokio::time::timeout(BODY_PATIENCE, whole).await {
        Ok(Ok(whole)) => Ok(whole.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(Status::resource_exhausted(
            format!("the request body exceeds {BODY_BYTES_MAX} bytes"),
        )),
        Ok(Err(error)) => Err(Status::invalid_argument(format!(
            "cannot read the request body: {error}"
        ))),
        Err(_) => Err(Status::deadline_exceeded(
            "timed out reading the request body",
        )),
    }
}

/// The objects of a body. One without any stands for a request without fields.
fn messages(mut body: Bytes) -> impl Iterator<Item = Result<Bytes, Status>> {
    if body.trim_ascii().is_empty() {
        body = Bytes::from_static(b"{}");
    }
    let values = Deserializer::new(IoRead::new(std::io::Cursor::new(body))).into_iter::<Value>();
    values.map(|value| match value {
        Ok(value) => Ok(value.to_string().into()),
        Err(error) => Err(Status::invalid_argument(format!(
            "the request body is not valid JSON: {error}"
        ))),
    })
}

fn line(next: Result<Bytes, Status>) -> Bytes {
    match next {
        Ok(result) => [b"{\"result\":", &result[..], b"}\n"].concat().into(),
        Err(status) => {
            let (code, http) = (status.code() as i32, http_status(status.code()).as_u16());
            let error = json!({ "code": code, "grpc_code": code, "http_code": http, "message": status.message() });
            format!("{}\n", json!({ "error": error })).into()
        }
    }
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
