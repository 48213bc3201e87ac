//! A holder follows its session's timeout when a resume lowers it, as ZooKeeper's servers may.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_client::Client;
use quorate_recipes::{Mutex, StopReason};
use quorate_tests::client_scene::against_both;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::recipes::soon;

async fn read_frame(stream: &mut TcpStream) -> Vec<u8> {
    let length = stream.read_u32().await.unwrap();
    let mut frame = length.to_be_bytes().to_vec();
    frame.resize(4 + length as usize, 0);
    stream.read_exact(&mut frame[4..]).await.unwrap();
    frame
}

/// Relays the next connection, and replaces the timeout in its connect response.
async fn relay(listener: &TcpListener, server: SocketAddr, timeout_ms: i32) {
    let (mut client, _) = listener.accept().await.unwrap();
    let mut server = TcpStream::connect(server).await.unwrap();
    let request = read_frame(&mut client).await;
    server.write_all(&request).await.unwrap();
    let mut response = read_frame(&mut server).await;
    // The timeout follows the length and the protocol version.
    response[8..12].copy_from_slice(&timeout_ms.to_be_bytes());
    client.write_all(&response).await.unwrap();
    copy_bidirectional(&mut client, &mut server).await.ok();
}

#[test]
fn a_lock_deadline_moves_back_when_a_resume_shortens_the_session() {
    const SHORTER: Duration = Duration::from_secs(8);
    against_both(|scene| async move {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connect_string = format!("{}/shortened", listener.local_addr().unwrap());
        let server = scene.server.address();
        let (disconnect, disconnected) = tokio::sync::oneshot::channel();
        tokio::spawn(async move {
            tokio::select! {
                () = relay(&listener, server, 60_000) => {}
                _ = disconnected => {}
            }
            relay(&listener, server, 8000).await;
        });
        let builder = Client::builder(&connect_string).create_chroot(true);
        let builder = builder.session_timeout(Duration::from_secs(60));
        let client = builder.connect().await.unwrap();
        let guard = Mutex::new(&client, "/lock").acquire().await.unwrap();
        assert!(guard.lease().deadline().remaining() > SHORTER);

        disconnect.send(()).unwrap();
        soon("the resume", async {
            while client.session_timeout() != SHORTER {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        assert!(guard.lease().deadline().remaining() < SHORTER);
        // The holder was promised 20 seconds to stop, and fewer are left.
        let reason = soon("the signal to stop", guard.stopping()).await;
        assert_eq!(reason, StopReason::Unproven);
    });
}
