//! The client's side of the SASL exchange. It always requires the server to prove its identity.

use crate::asn1::Fields;
use crate::crypto::Key;
use crate::gss::{self, Context, Side};
use crate::messages::{self, Authenticator, Encrypted, Ticket, US_PER_S, tag, usage};

/// The AP option that requests mutual authentication.
const MUTUAL_REQUIRED: u32 = 1 << (31 - 2);

/// Why a client rejected a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ServerError {
    /// The server's token was not made with the service's key.
    #[error(
        "the server did not prove that it has the service's key: check that this is the intended server"
    )]
    Unproved,
    /// The server requires SASL integrity or confidentiality.
    #[error(
        "the server requires a SASL security layer, which is not supported: set its QOP to auth, and use TLS"
    )]
    SecurityLayer,
}

/// One login on one connection.
#[derive(Debug)]
pub struct Initiator {
    context: Context,
    time_us: i64,
    is_server_proved: bool,
    is_complete: bool,
}

impl Initiator {
    /// Starts a login, and returns its first token. `now_us` is in microseconds since 1970.
    pub fn start(ticket: &Ticket, now_us: i64) -> (Self, Vec<u8>) {
        let sequence = messages::random_number();
        let checksum = gss::checksum(gss::MUTUAL | gss::INTEGRITY);
        let authenticator = Authenticator {
            time_us: now_us,
            checksum: (gss::CHECKSUM_TYPE, &checksum),
            sequence: Some(sequence),
        };
        let request = ticket.request(MUTUAL_REQUIRED, usage::AUTHENTICATOR, &authenticator);
        let initiator = Self {
            context: Context {
                key: ticket.key.clone(),
                is_acceptor_subkey: false,
                acceptor_sequence: 0,
                initiator_sequence: sequence,
                checks_sequence: true,
            },
            time_us: now_us,
            is_server_proved: false,
            is_complete: false,
        };
        (initiator, gss::frame(gss::AP_REQ, &request))
    }

    /// Returns the response to the server's next token.
    ///
    /// # Errors
    ///
    /// [`ServerError`]: the server is rejected.
    pub fn respond(&mut self, token: &[u8]) -> Result<Vec<u8>, ServerError> {
        if !self.is_server_proved {
            self.verify(token).ok_or(ServerError::Unproved)?;
            self.is_server_proved = true;
            return Ok(Vec::new());
        }
        let offer = self.context.unwrap(Side::Acceptor, token);
        if !gss::has_no_layer(&offer.ok_or(ServerError::Unproved)?) {
            return Err(ServerError::SecurityLayer);
        }
        self.is_complete = true;
        Ok(self.context.wrap(Side::Initiator, &gss::NO_LAYER))
    }

    /// Returns true once [`Initiator::respond`] has returned the client's last token.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Verifies an AP-REP, and adopts its key and sequence number.
    fn verify(&mut self, token: &[u8]) -> Option<()> {
        let reply = Fields::of_message(tag::AP_REP, gss::unframe(gss::AP_REP, token)?)?;
        let part = Encrypted::decode(reply.get(2)?)?.decrypt(&self.context.key, usage::AP_REP)?;
        let part = Fields::of_message(tag::ENC_AP_REP_PART, &part)?;
        let echoed = (part.get(0)?.time_s()?, part.get(1)?.integer()?);
        if echoed != (self.time_us / US_PER_S, self.time_us.rem_euclid(US_PER_S)) {
            return None;
        }
        self.context.acceptor_sequence = part.optional(3, messages::decode_sequence)?.unwrap_or(0);
        if let Some((etype, key)) = part.optional(2, messages::decode_typed)? {
            self.context.key = Key::new(etype, key)?;
            self.context.is_acceptor_subkey = true;
        }
        Some(())
    }
}
