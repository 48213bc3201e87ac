//! Session tickets: all that is needed to go on with a session elsewhere.

use std::io::{self, Write as _};
use std::path::Path;
use std::str::FromStr;
use std::{fmt, fs};

use quorate_protocol::{Password, SessionId, Zxid};

/// The credentials for resuming a session in this or another process: its id, password and last
/// seen zxid.
///
/// Treat a ticket as a secret. `Debug` hides the password, but [`SessionTicket::export`] includes
/// it.
#[derive(Clone, PartialEq, Eq)]
pub struct SessionTicket {
    pub(crate) id: SessionId,
    pub(crate) password: Password,
    pub(crate) last_zxid: Zxid,
}

/// The error returned when a string is not a valid session ticket.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a session ticket: expected what `SessionTicket::export` returns")]
pub struct InvalidTicket;

impl SessionTicket {
    /// Returns the session id.
    pub fn session(&self) -> SessionId {
        self.id
    }

    /// Serializes the ticket as one line of text, which [`SessionTicket::from_str`] parses.
    pub fn export(&self) -> String {
        let password = hex::encode(self.password.as_bytes());
        format!("{:x}-{:x}-{password}", self.id.get(), self.last_zxid.0)
    }

    /// Writes the ticket to a file that only its owner can read, replacing the file atomically.
    /// On Windows, the file inherits its directory's permissions, and a warning is logged.
    ///
    /// After this process has died, its supervisor can run `quorate sessions close --ticket-file FILE`, which releases the
    /// session's locks without waiting for its timeout. On Unix, prefer `TicketFile`, which follows new sessions and makes
    /// that command wait until this process and its children have exited.
    ///
    /// # Errors
    ///
    /// The file or its directory cannot be written.
    pub fn save(&self, path: impl AsRef<Path>) -> io::Result<()> {
        let mut unfinished = path.as_ref().as_os_str().to_owned();
        unfinished.push(".new");
        // It exists only after a crash, and may have other permissions.
        fs::remove_file(&unfinished).ok();
        let mut file = crate::platform::create_private(unfinished.as_ref())?;
        writeln!(file, "{}", self.export())?;
        fs::rename(&unfinished, path)
    }
}

impl fmt::Debug for SessionTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionTicket")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl FromStr for SessionTicket {
    type Err = InvalidTicket;

    fn from_str(text: &str) -> Result<Self, InvalidTicket> {
        // A writer that cannot take an `flock` adds this prefix, so that release 0.5, which checks no other lock, refuses the ticket.
        let text = text.trim();
        let mut parts = text.strip_prefix("fcntl:").unwrap_or(text).splitn(3, '-');
        let mut number = || {
            let digits = parts.next().ok_or(InvalidTicket)?;
            let number = u64::from_str_radix(digits, 16).map_err(|_| InvalidTicket)?;
            Ok(number.cast_signed())
        };
        let id = SessionId::new(number()?).ok_or(InvalidTicket)?;
        let last_zxid = Zxid(number()?);
        let password = parts.next().ok_or(InvalidTicket)?;
        let mut bytes = [0; Password::BYTES];
        hex::decode_to_slice(password, &mut bytes).map_err(|_| InvalidTicket)?;
        Ok(Self {
            id,
            password: Password::new(bytes),
            last_zxid,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ticket(id: i64) -> SessionTicket {
        SessionTicket {
            id: SessionId::new(id).expect("not zero"),
            password: Password::new(*b"0123456789abcdef"),
            last_zxid: Zxid(0x1_0000_0007),
        }
    }

    #[test]
    fn a_ticket_survives_export_and_import() {
        for id in [1, i64::MAX, i64::MIN, -1] {
            assert_eq!(ticket(id).export().parse(), Ok(ticket(id)));
        }
    }

    #[test]
    fn a_text_that_is_no_ticket_is_refused() {
        let good = ticket(5).export();
        for bad in [
            "",
            "5",
            "5-7",
            "0-7-30",
            &good[1..],
            &good[..good.len() - 1],
            "x-1-2",
            "1-1-é",
        ] {
            assert_eq!(bad.parse::<SessionTicket>(), Err(InvalidTicket), "{bad}");
        }
    }

    #[test]
    fn the_password_is_not_shown() {
        assert!(!format!("{:?}", ticket(5)).contains("3031"));
    }
}
