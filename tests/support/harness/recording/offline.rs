//! What the servers have said, and what is in their folders once they have stopped, by the tools that
//! operators have for it.

use std::io::{self, Cursor};

use quorate_checker::History;
use quorate_checker::history::Log;

use crate::ensemble::Ensemble;
use crate::environment::isolated;
use crate::process::{Finished, succeed};
use crate::server::quorate_binary;

/// What no server should ever say. The first is said by one that stops serving, as its state is not that of
/// the majority.
const NEVER_SAID: [&str; 2] = ["no majority has this server's state", "panicked at"];

/// Stops the servers that are awake. Returns all that was ever committed, if that is to be had, and what is
/// wrong.
pub(super) fn read(ensemble: &mut Ensemble, keeps_log: bool) -> (Option<Log>, Vec<String>) {
    let mut wrong = Vec::new();
    for id in ensemble.ids() {
        let log = ensemble.log(id);
        let is_wrong = |line: &&str| NEVER_SAID.iter().any(|words| line.contains(words));
        let lines = log.lines().filter(is_wrong);
        wrong.extend(lines.map(|line| format!("server {id} says: {line}")));
    }
    let awake = ensemble.awake();
    for id in &awake {
        match ensemble.stop(*id) {
            Ok(status) if status.success() => {}
            ended => {
                wrong.push(format!("server {id} was asked to stop: {ended:?}"));
                ensemble.kill(*id);
            }
        }
    }
    for id in &awake {
        if let Err(error) = quorate("check", ensemble, &[*id]) {
            wrong.push(error.to_string());
        }
    }
    let merged = quorate("log merge --format json", ensemble, &awake);
    let log = merged.and_then(|done| match keeps_log {
        true => History::read_from(Cursor::new(done.stdout)).map_err(io::Error::other),
        false => Ok(History::default()),
    });
    match log {
        Ok(history) => (history.log, wrong),
        Err(error) => {
            wrong.push(format!("the merged log: {error}"));
            (None, wrong)
        }
    }
}

fn quorate(words: &str, ensemble: &Ensemble, ids: &[u64]) -> io::Result<Finished> {
    // An older server may have no such tools.
    let program = match std::env::var_os("QUORATE_TOOLS") {
        Some(path) => path.into(),
        None => quorate_binary()?,
    };
    let folders = ids.iter().map(|id| ensemble.data_dir(*id));
    succeed(isolated(program).args(words.split(' ')).args(folders))
}
