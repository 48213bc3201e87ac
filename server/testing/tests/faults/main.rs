//! Each fault is brought about, and seen from a raw connection to have happened, and nothing else.

mod connections;
mod conversation;
mod ensembles;
mod leaks;
mod servers;

use quorate_testing::{Ensemble, Server, TestServer};

use self::conversation::Conversation;

async fn start() -> TestServer {
    TestServer::start().await.expect("it starts")
}

async fn start_three() -> Ensemble {
    Ensemble::start(3).await.expect("they start")
}

async fn open(server: &Server) -> Conversation {
    let opened = Conversation::open(server.address()).await;
    opened.expect("a session")
}

/// Goes on with a client's session on a new connection.
async fn resume(client: &Conversation, server: &Server) -> Conversation {
    let resumed = client.resume(server.address()).await;
    resumed.expect("the session goes on")
}
