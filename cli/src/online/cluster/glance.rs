//! The servers of a connect string at a glance, by the one word that all of them answer.

use futures_util::future::join_all;
use quorate_client::ConnectString;
use quorate_console::Glance;

use super::survey::Asker;
use crate::online::connection::Options;
use crate::online::verb::*;

/// Each address, with why its server does not serve, if it does not.
pub(crate) async fn glance(
    options: &Options,
) -> Result<Vec<(String, Result<Glance, String>)>, Failure> {
    let listed: ConnectString = options.server.parse().or_fail(Exit::Usage)?;
    let asker = &Asker::of(options);
    let asked = listed.hosts().iter().map(|host| async move {
        let said = asker.ask(host, &["srvr"]).await.and_then(|(_, said)| {
            said.serves()
                .map_err(|why| why.unwrap_or("not serving clients").to_owned())?;
            Ok(Glance {
                role: said.role().unwrap_or_default().to_owned(),
                takes_writes: said.takes_writes(),
                zxid: said.zxid(),
                connections: said.number("Connections"),
                version: said.version(),
            })
        });
        (host.to_string(), said)
    });
    Ok(join_all(asked.collect::<Vec<_>>()).await)
}
