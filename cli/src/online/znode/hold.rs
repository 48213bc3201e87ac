//! An ephemeral znode ends with its session, so whoever creates one by a command keeps that running.

use std::io::{self, Read};
use std::thread;

use quorate_client::operation::Created;
use tokio::sync::oneshot;

use super::super::ending::Ending;
use crate::online::verb::*;

/// Creates the znode, and returns when it shall go: on a signal, or when the pipe to this process ends, if `by_pipe`.
/// The caller ends the session, and the znode with it.
pub(super) async fn hold(
    client: &Client,
    ending: &Ending,
    by_pipe: bool,
    create: impl Future<Output = Result<Created, Error>>,
    print: impl FnOnce(&Created) -> Result<(), Failure>,
) -> Result<Exit, Failure> {
    let held = async {
        let created = match create.await {
            Ok(created) => created,
            Err(error) => return Err(explained(client, error).await),
        };
        print(&created)?;
        let path = escaped(&created.path).into_owned();
        let until = match by_pipe {
            true => "Ctrl-C or the end of the pipe",
            false => "Ctrl-C",
        };
        say!(err: "quorate: keeping {path} until {until}");
        tokio::select! {
            gone = until_gone(client, &created) => Err(gone),
            () = end_of_pipe(), if by_pipe => Ok(Exit::Graceful),
        }
    };
    tokio::select! {
        // First: from here on nothing ends the process without the end of its session.
        biased;
        _ = ending.told() => Ok(Exit::Graceful),
        done = held => done,
    }
}

async fn end_of_pipe() {
    let (ended, end) = oneshot::channel::<()>();
    // It waits for ever if need be, and ends with the process.
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        while matches!(io::stdin().lock().read(&mut buffer), Ok(1..)) {}
        let _ = ended.send(());
    });
    let _ = end.await;
}

/// Whoever believes that it is there has to learn that it is not.
async fn until_gone(client: &Client, created: &Created) -> Failure {
    let path = escaped(&created.path).into_owned();
    loop {
        match client.exists(&created.path).watch().await {
            Ok((Some(stat), watcher)) if stat.czxid == created.stat.czxid => {
                // It has changed, or the next look tells why not.
                let _ = watcher.changed().await;
            }
            Ok(_) => {
                return failure!(NotFound: "{path} was deleted by another client");
            }
            Err(error) if error.is(Reason::NoAuth) => {
                // Our own ACL does not let us look.
                std::future::pending::<()>().await;
            }
            Err(error) if error.needs_new_session() => {
                return failure!(Unavailable: "{path} was deleted because its session expired");
            }
            Err(_) => tokio::time::sleep(std::time::Duration::from_millis(200)).await,
        }
    }
}
