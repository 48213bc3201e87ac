//! Calls that come as JSON: a POST to a path below `/v3/`. What streams is answered in lines.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;
use serde_json::json;
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use tonic::{Code, Status};

use crate::budget::Charge;
use crate::call::{Call, Method, Peer};
use crate::limits;
use crate::outgoing::{self, BUFFERED_BYTES_MAX, Framing, PIECE_BYTES};
use crate::services;
use crate::wire::{Format, first_json_object};

const BODY_PATIENCE: Duration = Duration::from_secs(30);
/// hyper queues up to 16 frames for an HTTP/1.1 client that does not read.
const FRAME_BYTES: usize = BUFFERED_BYTES_MAX / 16;

pub(crate) const JSON: &str = "application/json";

/// The call that a path names, if it is one of the gateway's.
pub(crate) fn call_of(path: &str) -> Option<&str> {
    let prefixes = ["/v3/", "/v3beta/", "/v3alpha/"];
    prefixes.iter().find_map(|prefix| path.strip_prefix(prefix))
}

pub(crate) fn method_of(path: &str) -> Result<&'static Method, Status> {
    let name = call_of(path).unwrap_or(path);
    let mut methods = services::METHODS.iter();
    let method = methods.find(|method| method.gateway.contains(&name));
    method.ok_or_else(|| services::unimplemented(path))
}

/// The size of a message in base64, and some more.
pub(crate) fn json_bytes_max(call: &Call) -> usize {
    call.message_bytes_max() * 3 / 2
}

pub(crate) async fn answer(peer: Arc<Peer>, request: Request<Body>) -> Response<Body> {
    let answered = async {
        let deadline = deadline_of(request.headers())?;
        until(deadline, answered(peer, request, deadline)).await?
    };
    answered
        .await
        .unwrap_or_else(|status| error_response(&status))
}

pub(crate) fn error_response(status: &Status) -> Response<Body> {
    response(http_status(status.code()), JSON, error_object(status))
}

pub(crate) fn error_object(status: &Status) -> String {
    let (text, code) = (status.message(), status.code() as i32);
    json!({ "error": text, "message": text, "code": code }).to_string()
}

/// Reads the header `Grpc-Timeout`: a number and a unit, such as `500m`.
fn deadline_of(headers: &HeaderMap) -> Result<Option<Instant>, Status> {
    let Some(value) = headers.get("grpc-timeout") else {
        return Ok(None);
    };
    let parse = |text: &str| {
        let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
        let unit = match unit {
            "H" => Duration::from_secs(3600),
            "M" => Duration::from_secs(60),
            "S" => Duration::from_secs(1),
            "m" => Duration::from_millis(1),
            "u" => Duration::from_micros(1),
            "n" => Duration::from_nanos(1),
            _ => return None,
        };
        unit.checked_mul(number.parse().ok()?)
    };
    let timeout = value.to_str().ok().and_then(parse).ok_or_else(|| {
        Status::invalid_argument(
            "invalid grpc-timeout: expected a number and one of the units H, M, S, m, u and n",
        )
    })?;
    // Zero means no deadline.
    Ok(Instant::now()
        .checked_add(timeout)
        .filter(|_| !timeout.is_zero()))
}

async fn until<T>(deadline: Option<Instant>, work: impl Future<Output = T>) -> Result<T, Status> {
    let Some(deadline) = deadline else {
        return Ok(work.await);
    };
    let done = timeout_at(deadline, work).await;
    done.map_err(|_| Status::deadline_exceeded("context deadline exceeded"))
}

async fn answered(
    peer: Arc<Peer>,
    request: Request<Body>,
    deadline: Option<Instant>,
) -> Result<Response<Body>, Status> {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    let method = method_of(path)?;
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
    let mut pieces = if method.streams() {
        outgoing::whole_lines(responses, account).boxed()
    } else {
        outgoing::pieces(responses, Framing::None, account).boxed()
    };
    // The status waits for the first response, also of a stream: clients judge a keep-alive by it.
    let first = match pieces.next().await {
        Some(Err(status)) if method.streams() => {
            return Ok(response(
                http_status(status.code()),
                JSON,
                error_line(&status),
            ));
        }
        // A response that is complete in one piece is sent with its length.
        Some(Ok(whole)) if !method.streams() && whole.len() < PIECE_BYTES => {
            return Ok(response(StatusCode::OK, JSON, whole));
        }
        first => first.transpose()?,
    };
    let deadline = deadline.filter(|_| method.streams());
    let rest = stream::try_unfold(pieces, move |mut pieces| async move {
        let next = until(deadline, pieces.next()).await?.transpose()?;
        Ok(next.map(|piece| (piece, pieces)))
    });
    let pieces = stream::iter(first)
        .chain(rest.map(|piece| piece.unwrap_or_else(|status| error_line(&status))));
    let frame_bytes = match method.streams() {
        true => usize::MAX,
        false => FRAME_BYTES,
    };
    let split = move |mut piece: Bytes| {
        let next = move || Some(piece.split_to(piece.len().min(frame_bytes)));
        stream::iter(std::iter::from_fn(next).take_while(|frame| !frame.is_empty()))
    };
    let frames = pieces
        .flat_map(split)
        .map(Frame::data)
        .map(Ok::<_, Infallible>);
    Ok(with_body(
        StatusCode::OK,
        JSON,
        Body::new(StreamBody::new(frames)),
    ))
}

/// Allocates and charges only as the bytes arrive.
async fn read(call: &Call, mut body: Body) -> Result<(Bytes, Charge), Status> {
    let (mut whole, mut charge) = (Vec::new(), call.charge(0)?);
    let announced = usize::try_from(hyper::body::Body::size_hint(&body).lower()).ok();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            Status::invalid_argument(format!("cannot read the request body: {}", error.message()))
        })?;
        let part = frame.into_data().unwrap_or_default();
        let bytes_max = json_bytes_max(call);
        if whole.len() + part.len() > bytes_max {
            let size = announced.unwrap_or(0).max(whole.len() + part.len());
            limits::JSON
                .exceeded(size, bytes_max)
                .log(call.peer.address);
            return Err(Status::resource_exhausted(format!(
                "the request body exceeds {bytes_max} bytes"
            )));
        }
        call.authorize_size(whole.len() + part.len()).await?;
        whole.extend_from_slice(&part);
        match hyper::body::Body::is_end_stream(&body) {
            true => call.resize(&mut charge, whole.capacity())?,
            false => call.resize_unfinished(&mut charge, whole.capacity())?,
        }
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

pub(crate) fn error_line(status: &Status) -> Bytes {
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
