//! Commands that look at two places, which may be of different ensembles.

use quorate_client::OnExpiry;

use crate::online::verb::*;

/// The sessions for both places.
pub(super) struct Sessions {
    pub(super) from: Client,
    pub(super) to: Client,
    /// That are not the command line's, and end with this command.
    own: Vec<Client>,
}

impl Sessions {
    /// Each may name other servers than the command line.
    pub(super) async fn connect(
        cli: &Cli,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<Self, Failure> {
        let mut own = Vec::new();
        let mut clients = Vec::new();
        for server in [from, to] {
            clients.push(match server {
                None => cli.client().await?.clone(),
                Some(server) => {
                    let options = cli.options.of_others(server)?;
                    let client = options.connect(|builder| builder).await?;
                    own.push(client.clone());
                    client
                }
            });
        }
        let to = clients.remove(1);
        let from = clients.remove(0);
        Ok(Self { from, to, own })
    }

    /// The same, for a command that goes on: sessions of its own, which are replaced when they expire.
    pub(super) async fn lasting(
        cli: &Cli,
        from: Option<&str>,
        to: Option<&str>,
    ) -> Result<Self, Failure> {
        let connect = async |server: Option<&str>| {
            let other = server.map(|it| cli.options.of_others(it)).transpose()?;
            let options = other.as_ref().unwrap_or(&cli.options);
            options
                .connect(|builder| builder.on_expiry(OnExpiry::NewSession))
                .await
        };
        let source = connect(from).await?;
        let target = match from == to {
            true => source.clone(),
            false => connect(to).await?,
        };
        Ok(Self {
            own: vec![source.clone(), target.clone()],
            from: source,
            to: target,
        })
    }

    pub(super) async fn close(self) {
        let Self { own, .. } = self;
        for client in own {
            client.close().await;
        }
    }
}
