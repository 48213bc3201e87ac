//! A rate limit shared by all instances of a web service. Excess requests get "429 Too Many
//! Requests".
//!
//! `limiter SERVERS ADDRESS`, as in `limiter localhost:2181 0.0.0.0:8080`

use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use axum::{Router, routing::get};
use quorate_client::{Client, OnExpiry};
use quorate_recipes::{OnOutage, RateLimiter};
use tokio::net::TcpListener;

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt::init();
    let mut arguments = std::env::args().skip(1);
    let servers = arguments.next().unwrap_or("localhost:2181".to_owned());
    let address = arguments.next().unwrap_or("127.0.0.1:8080".to_owned());
    let client = Client::builder(&servers)
        .on_expiry(OnExpiry::NewSession)
        .connect()
        .await?;
    let limit = RateLimiter::new(&client, "/limits/search", 500, Duration::from_secs(1));
    axum::serve(TcpListener::bind(address).await?, pages(limit)).await?;
    Ok(())
}

fn pages(limit: RateLimiter) -> Router {
    // While no server can be reached, better too many requests than none.
    let limit = limit.on_outage(OnOutage::Fail);
    Router::new()
        .route("/search", get(async || "found"))
        .route_layer(from_fn_with_state(limit, within_limit))
}

async fn within_limit(
    State(limit): State<RateLimiter>,
    request: Request,
    next: Next,
) -> Result<Response, StatusCode> {
    match limit.try_acquire().await {
        Ok(false) => return Err(StatusCode::TOO_MANY_REQUESTS),
        Ok(true) => {}
        Err(error) => tracing::warn!(%error, "there is no limit"),
    }
    Ok(next.run(request).await)
}

#[cfg(test)]
mod tests {
    use quorate_testing::TestServer;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    async fn status(address: std::net::SocketAddr) -> Result<String, Error> {
        let mut stream = tokio::net::TcpStream::connect(address).await?;
        stream
            .write_all(b"GET /search HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n")
            .await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok(answer.split(' ').nth(1).unwrap_or_default().to_owned())
    }

    #[tokio::test]
    async fn all_instances_together_keep_the_limit_and_go_on_without_servers() -> Result<(), Error>
    {
        let server = TestServer::start().await?;
        let mut instances = Vec::new();
        for _ in 0..4 {
            let client = Client::connect(&server.connect_string()).await?;
            let limit = RateLimiter::new(&client, "/limits/search", 10, Duration::from_secs(3600));
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            instances.push(listener.local_addr()?);
            tokio::spawn(axum::serve(listener, pages(limit)).into_future());
        }
        let mut served = 0;
        for _ in 0..10 {
            for instance in &instances[..3] {
                served += u32::from(status(*instance).await? == "200");
            }
        }
        assert_eq!(served, 10);
        server.stop().await?;
        assert_eq!(status(instances[3]).await?, "200");
        Ok(())
    }
}
