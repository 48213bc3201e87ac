//! Work that blocks: editors, other programs, questions. It has a thread of its own, so that the session stays alive
//! meanwhile.

use std::io::{self, Write};
use std::process::{Command, ExitStatus, Stdio};
use std::thread;

use tokio::sync::oneshot;

use crate::online::verb::*;

/// Does `work` on a thread, and waits for it. If nobody waits any more it goes on alone.
pub(super) async fn apart<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Failure> {
    let (done, result) = oneshot::channel();
    let failed = |error: &dyn std::fmt::Display| failure!(Other: "cannot start a thread: {error}");
    thread::Builder::new()
        .spawn(move || {
            // Whoever asked may have gone.
            let _ = done.send(work());
        })
        .map_err(|error| failed(&error))?;
    result.await.map_err(|error| failed(&error))
}

/// Runs a program to its end; with `input` on its standard input, or with ours.
pub(super) async fn run(
    mut command: Command,
    input: Option<Vec<u8>>,
) -> Result<io::Result<ExitStatus>, Failure> {
    apart(move || {
        let Some(input) = input else {
            return command.status();
        };
        let mut child = command.stdin(Stdio::piped()).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // A program need not read it.
            let _ = stdin.write_all(&input);
        }
        child.wait()
    })
    .await
}
