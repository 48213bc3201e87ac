//! Text that the commands of the `quorate` binary read.

use quorate::fuzzing;
use quorate_client::SessionTicket;

/// See [`fuzzing::value`].
pub fn cli_value(input: &[u8]) -> bool {
    str::from_utf8(input).is_ok_and(fuzzing::value)
}

/// See [`fuzzing::shell_line`].
pub fn shell_line(input: &[u8]) -> bool {
    str::from_utf8(input).is_ok_and(fuzzing::shell_line)
}

/// See [`fuzzing::server_output`].
pub fn server_output(input: &[u8]) -> bool {
    fuzzing::server_output(&String::from_utf8_lossy(input))
}

/// See [`fuzzing::tree_export`].
pub fn tree_export(input: &[u8]) -> bool {
    fuzzing::tree_export(input)
}

/// A session ticket, which must survive a round trip.
pub fn session_ticket(input: &[u8]) -> bool {
    let Ok(ticket) = String::from_utf8_lossy(input).parse::<SessionTicket>() else {
        return false;
    };
    assert_eq!(ticket.export().parse(), Ok(ticket));
    true
}
