//! The SASL login, which precedes all other requests on a connection.

use std::net::SocketAddr;
#[cfg(feature = "kerberos")]
use std::sync::Arc;
use std::{fmt, io};

use bytes::{Bytes, BytesMut};
use quorate_protocol::frame::{FrameCodec, write_frame};
use quorate_protocol::request::Sasl;
use quorate_protocol::sasl::TOKEN_BYTES_MAX;
use quorate_protocol::{OpCode, ReplyHeader, Request, RequestHeader, Response, Xid, jute};
use tokio::io::{AsyncRead, AsyncWrite};

#[cfg(feature = "kerberos")]
use super::kerberos::KerberosExchange;
use super::{Broken, DialError, read_some, send};
use crate::connect_string::Host;
use crate::environment::Randomness;
use crate::sasl::{Conversation, LoginFault, Method, Next, Password, SaslLogin};

/// The length of a reply header on the wire.
const HEADER_BYTES: usize = 16;
/// The largest token, plus an allowance for ZooKeeper's framing.
const FRAME_BYTES_MAX: usize = TOKEN_BYTES_MAX + 1024;

/// The credentials used to log in on every connection.
pub(crate) enum Login {
    Password(Password, Randomness),
    #[cfg(feature = "kerberos")]
    Kerberos(Arc<quorate_kerberos::Credentials>),
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").finish_non_exhaustive()
    }
}

/// The client's side of a SASL mechanism.
pub(super) trait Exchange: Send {
    fn begin(&self) -> Vec<u8>;

    /// Takes the server's next token, which may be null.
    fn next(&mut self, token: Option<&[u8]>) -> Result<Next, LoginFault>;

    /// Returns the fault to report when the server has rejected the last token.
    fn refused(&self) -> LoginFault;
}

impl Exchange for Conversation<'_> {
    fn begin(&self) -> Vec<u8> {
        Conversation::begin(self)
    }

    fn next(&mut self, token: Option<&[u8]>) -> Result<Next, LoginFault> {
        Conversation::next(self, token)
    }

    fn refused(&self) -> LoginFault {
        Conversation::refused(self)
    }
}

/// A login that has everything it needs, for one connection.
pub(super) struct Prepared<'a>(Box<dyn Exchange + 'a>);

impl Login {
    pub(crate) fn new(sasl: SaslLogin, randomness: Randomness) -> Self {
        match sasl.method {
            Method::Password(password) => Self::Password(password, randomness),
            #[cfg(feature = "kerberos")]
            Method::Kerberos(login) => {
                Self::Kerberos(Arc::new(quorate_kerberos::Credentials::new(login)))
            }
        }
    }

    /// Prepares a login. Runs before a session is requested, so that a client that cannot obtain a Kerberos ticket
    /// leaves no session behind.
    #[cfg_attr(
        not(feature = "kerberos"),
        expect(unused_variables, reason = "only tickets depend on the host")
    )]
    pub(super) async fn prepare(&self, host: &Host) -> Result<Prepared<'_>, DialError> {
        Ok(Prepared(match self {
            Self::Password(password, randomness) => {
                Box::new(Conversation::new(password, randomness.number()))
            }
            #[cfg(feature = "kerberos")]
            Self::Kerberos(credentials) => {
                Box::new(KerberosExchange::start(Arc::clone(credentials), host).await?)
            }
        }))
    }
}

impl Prepared<'_> {
    /// Logs in on a connection that has a session but has sent no other request. `input` holds bytes that were read but
    /// not yet parsed.
    pub(super) async fn log_in(
        self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        input: &mut BytesMut,
        address: SocketAddr,
    ) -> Result<Result<(), LoginFault>, Broken> {
        let Self(mut conversation) = self;
        let mut token = conversation.begin();
        let mut xid = Xid(1);
        loop {
            let mut frame = BytesMut::new();
            let written = write_token(&mut frame, xid, token);
            written.map_err(|error| Broken::Known(DialError::Request(error)))?;
            // Read even if the send fails: the server may have sent its reason before closing.
            let sent = send(stream, &frame).await;
            let Some(frame) = read_frame(stream, input).await? else {
                sent?;
                return Err(Broken::Known(DialError::LoginCut { address }));
            };
            let Some((header, answer)) = answer_in(&frame).filter(|(header, _)| header.xid == xid)
            else {
                let what = "unexpected response to the SASL login request";
                return Err(Broken::Known(DialError::NoSession { address, what }));
            };
            if header.err != 0 {
                return Ok(Err(conversation.refused()));
            }
            match conversation.next(answer.as_deref()) {
                Ok(Next::Send(next)) => token = next,
                Ok(Next::Done) => return Ok(Ok(())),
                Err(fault) => return Ok(Err(fault)),
            }
            xid.0 += 1;
        }
    }
}

/// The next frame; `None` if the server has closed the connection.
async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut BytesMut,
) -> Result<Option<BytesMut>, Broken> {
    let codec = FrameCodec::new(FRAME_BYTES_MAX);
    loop {
        match codec.next_frame(input) {
            Ok(Some(frame)) => return Ok(Some(frame)),
            Ok(None) => {}
            Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error).into()),
        }
        if read_some(stream, input).await? == 0 {
            return Ok(None);
        }
    }
}

/// Decodes the header and token of a response. A rejection may have no token.
fn answer_in(frame: &[u8]) -> Option<(ReplyHeader, Option<Bytes>)> {
    let (header, body) = frame.split_at_checked(HEADER_BYTES)?;
    let header: ReplyHeader = jute::decode(header).ok()?;
    if header.err != 0 {
        return Some((header, None));
    }
    match Response::decode(OpCode::Sasl, body).ok()? {
        Response::Sasl(token) => Some((header, token)),
        _ => None,
    }
}

fn write_token(out: &mut BytesMut, xid: Xid, token: Vec<u8>) -> Result<(), jute::Error> {
    let request = Request::Sasl(Sasl {
        token: Some(token.into()),
    });
    let op = request.op().code();
    write_frame(out, |out| {
        jute::encode(&RequestHeader { xid, op }, out)?;
        request.encode(out)
    })
}
