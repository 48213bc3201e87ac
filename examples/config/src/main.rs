//! Reloads configuration while the service runs. An unreadable or invalid configuration is ignored.
//!
//! `config SERVERS`, and beside it `quorate set /config/shop '{"requests_per_second": 50}'`

use quorate_client::{Client, OnExpiry};
use quorate_recipes::{SharedValue, Versioned};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

const PATH: &str = "/config/shop";

/// New fields need a default: an older service has written what a newer one reads, and the other way round.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Config {
    requests_per_second: u32,
    banner: String,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            requests_per_second: 100,
            banner: String::new(),
        }
    }
}

type Error = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt::init();
    let servers = std::env::args()
        .nth(1)
        .unwrap_or("localhost:2181".to_owned());
    let client = Client::builder(&servers)
        .on_expiry(OnExpiry::NewSession)
        .connect()
        .await?;
    let mut config = follow(&client).await?;
    loop {
        // `borrow` is all that a request costs.
        println!("{:?}", *config.borrow_and_update());
        tokio::select! {
            changed = config.changed() => changed?,
            _ = tokio::signal::ctrl_c() => break,
        }
    }
    client.close().await;
    Ok(())
}

/// The configuration as it is, and as it becomes: the default where there is none. A service does not start with a wrong one.
async fn follow(client: &Client) -> Result<watch::Receiver<Config>, Error> {
    let mut values = SharedValue::<Config>::json(client, PATH).watch();
    let first = values.next().await.ok_or("the client is closed")?;
    let (tell, config) = watch::channel(check(first?)?);
    tokio::spawn(async move {
        // Lost connections are waited out. It ends with the client.
        while let Some(value) = values.next().await {
            match value.map_err(Error::from).and_then(check) {
                Ok(new) => drop(tell.send_replace(new)),
                Err(error) => tracing::error!(error, "the configuration stays as it was"),
            }
        }
    });
    Ok(config)
}

fn check(found: Option<Versioned<Config>>) -> Result<Config, Error> {
    let config = found.map_or(Config::default(), |found| found.value);
    match config.requests_per_second {
        0 => Err("requests_per_second is 0: nobody would be served".into()),
        _ => Ok(config),
    }
}

#[cfg(test)]
mod tests {
    use quorate_testing::TestServer;

    use super::*;

    #[tokio::test]
    async fn a_change_takes_effect_and_a_mistake_does_not() -> Result<(), Error> {
        let server = TestServer::start().await?;
        let client = Client::connect(&server.connect_string()).await?;
        let mut config = follow(&client).await?;
        assert_eq!(*config.borrow(), Config::default());

        client.ensure_path(PATH).await?;
        client.set(PATH, r#"{"requests_per_second": 50}"#).await?;
        config
            .wait_for(|config| config.requests_per_second == 50)
            .await?;

        for mistake in [
            r#"{"requests_per_second": 0}"#,
            "{",
            r#"{"requests_per_second": -1}"#,
        ] {
            client.set(PATH, mistake).await?;
        }
        client.set(PATH, r#"{"banner": "Sale!"}"#).await?;
        config.changed().await?;
        assert_eq!(config.borrow().banner, "Sale!", "nothing came in between");
        Ok(())
    }
}
