//! The client's requests as spans, for OpenTelemetry. These tests are here so that `cargo test` does not build it.

#[expect(dead_code, reason = "the client's own tests use the rest")]
#[path = "../../client/tests/faults/peer.rs"]
mod peer;

use std::time::Duration;

use opentelemetry::trace::{SpanKind, Status, TracerProvider as _};
use opentelemetry_sdk::trace::{InMemorySpanExporter, SdkTracerProvider};
use quorate_client::Client;
use quorate_protocol::ErrorCode;
use tokio::net::TcpListener;
use tracing::subscriber::DefaultGuard;
use tracing_subscriber::layer::SubscriberExt as _;

use self::peer::{Peer, TIMEOUT, reply};

async fn within<T>(future: impl IntoFuture<Output = T>) -> T {
    let done = tokio::time::timeout(Duration::from_secs(60), future.into_future()).await;
    done.expect("the client hangs")
}

/// Returns a client of a server that runs `script` on each connection.
async fn client_of<F: Future<Output = Option<()>> + Send + 'static>(
    script: impl Fn(Peer) -> F + Send + 'static,
) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(script(Peer::over(stream)));
        }
    });
    let builder = Client::builder(&address).session_timeout(TIMEOUT);
    builder.connect().await.expect("a session")
}

/// What this thread does is kept, until the guard is dropped.
fn exported() -> (InMemorySpanExporter, DefaultGuard) {
    // While there is only one, tracing asks the first thread that comes by whether a span is wanted, for all threads.
    static OTHER: std::sync::OnceLock<tracing::Dispatch> = std::sync::OnceLock::new();
    OTHER.get_or_init(|| tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default()));
    let exporter = InMemorySpanExporter::default();
    let provider = SdkTracerProvider::builder()
        .with_simple_exporter(exporter.clone())
        .build();
    let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
    let guard = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    (exporter, guard)
}

#[tokio::test]
async fn a_request_is_a_span_that_says_what_became_of_it() {
    let (exporter, _default) = exported();
    let client = client_of(async |mut peer: Peer| {
        peer.greet().await?;
        peer.serve_well().await
    })
    .await;
    within(client.set("/a", b"")).await.expect("it is applied");
    within(client.clone().close()).await;
    within(client.get("/b")).await.expect_err("it is closed");
    let spans = exporter.get_finished_spans().expect("they are kept");
    let span = |name| spans.iter().find(|span| span.name == name);
    let (set, get) = (span("set").expect("a span"), span("get").expect("a span"));
    assert_eq!(
        (&set.span_kind, &set.status),
        (&SpanKind::Client, &Status::Unset)
    );
    assert!(matches!(get.status, Status::Error { .. }), "{get:?}");
    for (key, value) in [("db.operation.name", "set"), ("outcome", "applied")] {
        let mut attributes = set.attributes.iter();
        let is = attributes.any(|it| it.key.as_str() == key && it.value.as_str() == value);
        assert!(is, "{key}: {set:?}");
    }
}

#[tokio::test]
async fn a_refusal_is_an_error_unless_it_answers_what_programs_ask_on_purpose() {
    const REFUSALS: [(ErrorCode, &str, bool); 5] = [
        (ErrorCode::NoNode, "NoNode", false),
        (ErrorCode::NodeExists, "NodeExists", false),
        (ErrorCode::BadVersion, "BadVersion", false),
        (ErrorCode::NotEmpty, "NotEmpty", false),
        (ErrorCode::NoAuth, "NoAuth", true),
    ];
    let (exporter, _default) = exported();
    let client = client_of(async |mut peer: Peer| {
        peer.greet().await?;
        for (code, ..) in REFUSALS {
            let asked = peer.asked().await?;
            peer.write(&reply(asked.xid, code.code(), b"")).await?;
        }
        peer.serve_well().await
    })
    .await;
    for _ in REFUSALS {
        within(client.set("/a", b"")).await.expect_err("a refusal");
    }
    let spans = exporter.get_finished_spans().expect("they are kept");
    let told = spans.iter().filter(|span| span.name == "set").map(|span| {
        let mut attributes = span.attributes.iter();
        let code = attributes.find(|it| it.key.as_str() == "db.response.status_code");
        let code = code.map(|it| it.value.as_str().into_owned());
        (code, matches!(span.status, Status::Error { .. }))
    });
    let expected = REFUSALS.map(|(_, code, is_error)| (Some(code.to_owned()), is_error));
    assert_eq!(told.collect::<Vec<_>>(), expected);
}
