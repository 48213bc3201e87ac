use h2::client::SendRequest;
use http_body_util::Full;
use tokio::io::{AsyncWriteExt as _, DuplexStream};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;

use super::*;
use crate::authority::PREFACE;
use crate::budget::Budget;

/// A server that responds with the length of a request. `/held` reads its request only once `gate` has a permit, and `/ignored`
/// never reads it.
fn start(gate: &Arc<Semaphore>) -> (DuplexStream, JoinHandle<io::Result<()>>) {
    let (near, far) = tokio::io::duplex(8 << 20);
    let gate = Arc::clone(gate);
    let route = move |request: Request<Body>| {
        let gate = Arc::clone(&gate);
        async move {
            match request.uri().path() {
                "/ignored" => return Response::new(Body::empty()),
                "/held" => drop(gate.acquire().await),
                _ => {}
            }
            let body = request.into_body().collect().await;
            let length = body.map_or(0, |body| body.to_bytes().len());
            Response::new(Body::new(Full::new(Bytes::from(length.to_string()))))
        }
    };
    let serving = async move {
        serve(
            far,
            &Budget::new(0).account(),
            |request| Some(route(request)),
            &CancellationToken::new(),
        )
        .await
    };
    (near, tokio::spawn(serving))
}

async fn connect(gate: &Arc<Semaphore>) -> SendRequest<Bytes> {
    let (client, connection) = h2::client::handshake(start(gate).0).await.unwrap();
    tokio::spawn(connection);
    client
}

/// Sends each of `frames` as its own frame. The future returns the response.
fn post(
    client: &mut SendRequest<Bytes>,
    path: &str,
    frames: Vec<Bytes>,
) -> (SendStream<Bytes>, impl Future<Output = String> + use<>) {
    let request = Request::post(format!("http://etcd{path}")).body(());
    let (response, mut stream) = client.send_request(request.unwrap(), false).unwrap();
    for frame in frames {
        stream.send_data(frame, false).unwrap();
    }
    (stream, async {
        let data = response.await.unwrap().into_body().data().await;
        String::from_utf8(data.map_or(Vec::new(), |data| data.unwrap().to_vec())).unwrap()
    })
}

async fn call(client: &mut SendRequest<Bytes>, path: &str, bytes: usize) -> String {
    let (mut stream, response) = post(client, path, Vec::new());
    stream.send_data(vec![0; bytes].into(), true).unwrap();
    response.await
}

#[tokio::test]
async fn a_call_that_is_slow_to_read_many_small_frames_loses_none() {
    let gate = Arc::new(Semaphore::new(0));
    let mut client = connect(&gate).await;
    let frames = vec![Bytes::from_static(&[0; 7]); 30_000];
    let (mut stream, response) = post(&mut client, "/held", frames);
    // h2 grants this capacity only once the client has written all of the frames.
    stream.reserve_capacity(1);
    poll_fn(|context| poll_capacity(&mut stream, context))
        .await
        .unwrap();
    assert_eq!(call(&mut client, "/", 3).await, "3");
    gate.add_permits(1);
    stream.send_data(Bytes::new(), true).unwrap();
    assert_eq!(response.await, "210000");
}

#[tokio::test(start_paused = true)]
async fn a_call_that_does_not_read_stops_its_client_at_the_window() {
    let gate = Arc::new(Semaphore::new(0));
    let mut client = connect(&gate).await;
    let bytes = 2 * STREAM_WINDOW_BYTES as usize;
    let (mut stream, response) = post(&mut client, "/held", vec![vec![0; bytes].into()]);
    stream.reserve_capacity(1);
    // The paused clock advances only when every task waits.
    let sent = timeout(
        PING / 2,
        poll_fn(|context| poll_capacity(&mut stream, context)),
    );
    assert!(sent.await.is_err());
    gate.add_permits(1);
    stream.send_data(Bytes::new(), true).unwrap();
    assert_eq!(response.await, bytes.to_string());
}

#[tokio::test]
async fn requests_that_are_never_read_release_the_window() {
    let mut client = connect(&Arc::new(Semaphore::new(0))).await;
    let bytes = STREAM_WINDOW_BYTES as usize / 2;
    for _ in 0..3 * CONNECTION_WINDOW_BYTES as usize / bytes {
        assert_eq!(call(&mut client, "/ignored", bytes).await, "");
    }
    assert_eq!(call(&mut client, "/", bytes).await, bytes.to_string());
}

#[tokio::test(start_paused = true)]
async fn only_a_client_that_ignores_pings_is_disconnected() {
    let gate = Arc::new(Semaphore::new(0));
    let mut idle = connect(&gate).await;
    let (mut silent, serving) = start(&gate);
    silent.write_all(PREFACE).await.unwrap();
    let error = serving.await.unwrap().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    sleep(5 * PING).await;
    assert_eq!(call(&mut idle, "/", 1).await, "1");
}

#[tokio::test]
async fn a_protocol_violation_is_reported_as_invalid_data() {
    let (mut client, serving) = start(&Arc::new(Semaphore::new(0)));
    let data_on_stream_zero = [0, 0, 1, 0, 0, 0, 0, 0, 0, 7];
    let sent = [PREFACE, &data_on_stream_zero].concat();
    client.write_all(&sent).await.unwrap();
    let error = serving.await.unwrap().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
}
