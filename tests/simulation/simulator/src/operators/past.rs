//! The state at a past zxid, replayed from a server's files, must be the one that the replicas had then.

use quorate_protocol::Zxid;
use quorate_server::repair::history::{HistoryError, Moment, Timeline};
use quorate_state::Scope;

use super::books::Books;
use super::machine::Machine;

/// Checks one of the applied entries in the log of a running server, which `choice` selects.
///
/// # Errors
///
/// The violation.
pub(super) fn check(machine: &Machine, books: &Books, choice: u64) -> Result<(), String> {
    let Some(applied) = machine
        .server()
        .map(|server| server.inspect(quorate_state::State::last_zxid))
    else {
        return Ok(());
    };
    let failed = |error: &dyn std::fmt::Display| {
        format!("the history of {} cannot be read: {error}", machine.name)
    };
    let folders = machine.folders().map_err(|error| failed(&error))?;
    let timeline = match Timeline::of_server(&folders) {
        Err(HistoryError::Source(quorate_server::repair::backup::SaveError::Joining {
            ..
        })) => {
            return Ok(());
        }
        timeline => timeline.map_err(|error| failed(&error))?,
    };
    let mut retained = Vec::new();
    let replayed = timeline.replay_all(&Scope::All, false, &mut |zxid, _, _, _, _| {
        retained.extend(Some(zxid).filter(|it| *it <= applied));
    });
    replayed.map_err(|error| failed(&error))?;
    let place = choice
        .checked_rem(retained.len() as u64)
        .and_then(|it| usize::try_from(it).ok());
    let Some(zxid) = place.map(|place| retained[place]) else {
        return Ok(());
    };
    let past = timeline
        .read(Moment::Before(Zxid(zxid.0 + 1)))
        .map_err(|error| failed(&error))?;
    match past.state.last_zxid() == zxid && books.has_seen(&past.state) {
        true => Ok(()),
        false => Err(format!(
            "the history of {} has a state at zxid {} that no replica had",
            machine.name, zxid.0
        )),
    }
}
