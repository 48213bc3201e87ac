//! Protocol state of one proxied connection: splits frames and matches replies to requests.
//!
//! Sockets and timing are handled by the connection, not here.

use std::collections::VecDeque;

use bytes::{BufMut, BytesMut};
use quorate_protocol::frame::FrameCodec;
use quorate_protocol::handshake::ConnectResponse;
use quorate_protocol::{ErrorCode, OpCode, ReplyHeader, RequestHeader, SessionId, Xid, jute};

use super::faults::{Action, Armed, Corruption, Faults, Kind};

/// The largest frame that a test is expected to send. A longer length prefix means that the traffic
/// is not the ZooKeeper protocol: four-letter words decode as more than 1.6 GB.
const FRAME_BYTES_MAX: usize = 64 << 20;

/// The protocol state of one connection.
#[derive(Debug)]
pub(super) struct Conversation {
    codec: FrameCodec,
    /// The traffic is not the ZooKeeper protocol and is forwarded unchanged in both directions.
    is_raw: bool,
    has_asked: bool,
    has_answered: bool,
    /// The session granted by the handshake response.
    session: Option<SessionId>,
    /// Forwarded requests that have no reply yet, in order.
    open: VecDeque<Open>,
}

#[derive(Debug)]
struct Open {
    /// `None` for the handshake.
    xid: Option<Xid>,
    fault: Option<Armed>,
}

impl Default for Conversation {
    fn default() -> Self {
        Self {
            codec: FrameCodec::new(FRAME_BYTES_MAX),
            is_raw: false,
            has_asked: false,
            has_answered: false,
            session: None,
            open: VecDeque::new(),
        }
    }
}

impl Conversation {
    /// Returns the connection's session, once the handshake response has been forwarded.
    pub(super) fn session(&self) -> Option<SessionId> {
        self.session
    }

    /// Returns the number of forwarded requests that have no reply yet.
    pub(super) fn open_count(&self) -> usize {
        self.open.len()
    }

    /// Moves the requests that may be forwarded to the server from `input` to `output`. Returns a
    /// fault if the connection must be cut once all forwarded requests have their replies.
    pub(super) fn requests(
        &mut self,
        input: &mut BytesMut,
        output: &mut BytesMut,
        faults: &Faults,
    ) -> Option<Armed> {
        while let Some(frame) = self.next_frame(input, output) {
            let (xid, kind) = if self.has_asked {
                match jute::decode_next::<RequestHeader>(&mut &frame[..]) {
                    Ok(header) => {
                        let op = OpCode::from_code(header.op);
                        // Ping replies use a fixed xid, regardless of the request's xid.
                        let is_ping = op == Some(OpCode::Ping);
                        let xid = if is_ping { Xid::PING } else { header.xid };
                        (Some(xid), Kind::Request(op))
                    }
                    // The server closes the connection on a malformed header.
                    Err(_) => {
                        pass_on(output, &frame);
                        continue;
                    }
                }
            } else {
                self.has_asked = true;
                (None, Kind::Handshake)
            };
            let fault = match faults.take(kind) {
                Some(armed) if armed.action == Action::CutBefore => return Some(armed),
                Some(armed) if armed.action == Action::Pass => {
                    armed.happened();
                    None
                }
                fault => fault,
            };
            let is_refused = |fault: &Armed| fault.action == Action::Refuse;
            match xid.filter(|_| fault.as_ref().is_some_and(is_refused)) {
                Some(xid) => pass_on(output, &harmless(xid)),
                None => pass_on(output, &frame),
            }
            self.open.push_back(Open { xid, fault });
        }
        None
    }

    /// Moves the replies that may be forwarded to the client from `input` to `output`. Returns a
    /// fault if the connection must be cut.
    pub(super) fn replies(&mut self, input: &mut BytesMut, output: &mut BytesMut) -> Option<Armed> {
        while let Some(frame) = self.next_frame(input, output) {
            let is_greeting = !std::mem::replace(&mut self.has_answered, true);
            let xid = if is_greeting {
                None
            } else {
                match jute::decode_next::<ReplyHeader>(&mut &frame[..]) {
                    Ok(header) => Some(header.xid),
                    // Let the client handle a malformed header.
                    Err(_) => {
                        pass_on(output, &frame);
                        continue;
                    }
                }
            };
            let fault = self.close(xid).and_then(|open| open.fault);
            match fault {
                None => {
                    if is_greeting {
                        let response = ConnectResponse::decode(&frame).ok();
                        self.session = response.and_then(|response| response.session_id);
                    }
                    pass_on(output, &frame);
                }
                Some(fault) => match fault.action {
                    Action::CutBefore | Action::CutAfter => return Some(fault),
                    Action::Withhold | Action::Pass => fault.happened(),
                    Action::Refuse => {
                        refuse(output, frame);
                        fault.happened();
                    }
                    Action::Corrupt(corruption) => {
                        corrupt(output, frame, corruption);
                        fault.happened();
                    }
                },
            }
        }
        None
    }

    /// Removes and returns the request that a reply belongs to; notifications have none. Replies to
    /// pings and auth packets may arrive out of order.
    fn close(&mut self, xid: Option<Xid>) -> Option<Open> {
        if xid == Some(Xid::NOTIFICATION) {
            return None;
        }
        let at = self.open.iter().position(|open| open.xid == xid)?;
        self.open.remove(at)
    }

    /// Returns the next complete frame. Traffic of other protocols is moved to `output`.
    fn next_frame(&mut self, input: &mut BytesMut, output: &mut BytesMut) -> Option<BytesMut> {
        if !self.is_raw {
            match self.codec.next_frame(input) {
                Ok(frame) => return frame,
                Err(_) => self.is_raw = true,
            }
        }
        output.unsplit(input.split());
        None
    }
}

fn pass_on(output: &mut BytesMut, frame: &[u8]) {
    // The codec accepts only frames shorter than 2 GiB.
    output.put_u32(u32::try_from(frame.len()).unwrap_or(u32::MAX));
    output.put_slice(frame);
}

/// Builds a request without side effects: `exists` on the root, with no watch.
fn harmless(xid: Xid) -> BytesMut {
    let mut frame = BytesMut::new();
    frame.put_i32(xid.0);
    frame.put_i32(OpCode::Exists.code());
    frame.put_i32(1);
    frame.put_slice(b"/\0");
    frame
}

/// Replaces a reply with a bare error header. The handshake response has no header.
fn refuse(output: &mut BytesMut, mut frame: BytesMut) {
    /// The error code follows the xid and the zxid.
    const ERROR: std::ops::Range<usize> = 12..16;
    if let Some(error) = frame.get_mut(ERROR) {
        error.copy_from_slice(&ErrorCode::SystemError.code().to_be_bytes());
        frame.truncate(ERROR.end);
    }
    pass_on(output, &frame);
}

fn corrupt(output: &mut BytesMut, mut frame: BytesMut, corruption: Corruption) {
    match corruption {
        Corruption::WrongXid => {
            if let Some(xid) = frame.first_chunk_mut::<4>() {
                // Far from any xid that a client is using.
                *xid = (i32::from_be_bytes(*xid) ^ 0x4000_0000).to_be_bytes();
            }
            pass_on(output, &frame);
        }
        Corruption::Truncated => {
            // Shorter than a header, but not empty.
            frame.truncate(frame.len() / 2);
            pass_on(output, &frame);
        }
        Corruption::BadLength => {
            output.put_i32(-1);
            output.put_slice(&frame);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::{BufMut, BytesMut};
    use quorate_protocol::OpCode;

    use super::{Armed, Conversation, Faults};

    fn frame(words: &[i32]) -> BytesMut {
        let mut frame = BytesMut::new();
        frame.put_i32(i32::try_from(words.len() * 4).expect("short"));
        for word in words {
            frame.put_i32(*word);
        }
        frame
    }

    /// Builds the first words of a request.
    fn request(xid: i32, op: OpCode) -> BytesMut {
        frame(&[xid, op.code(), 7, 7])
    }

    fn reply(xid: i32) -> BytesMut {
        frame(&[xid, 0, 1, 0, 9])
    }

    /// Feeds `bytes` to `pass` one byte at a time.
    fn trickle(
        bytes: &BytesMut,
        mut pass: impl FnMut(&mut BytesMut, &mut BytesMut) -> Option<Armed>,
    ) -> BytesMut {
        let (mut input, mut output) = (BytesMut::new(), BytesMut::new());
        for byte in bytes {
            input.put_u8(*byte);
            assert!(pass(&mut input, &mut output).is_none());
        }
        output
    }

    fn joined(frames: &[BytesMut]) -> BytesMut {
        frames.concat().as_slice().into()
    }

    #[test]
    fn frames_without_faults_are_forwarded_unchanged_however_they_are_split() {
        let faults = Faults::default();
        let mut conversation = Conversation::default();
        let asked = joined(&[
            frame(&[0, 0, 0, 0]),
            request(1, OpCode::Create),
            request(7, OpCode::Ping),
            request(-4, OpCode::Auth),
            request(-8, OpCode::SetWatches),
            frame(&[5]),
            frame(&[]),
        ]);
        let passed = trickle(&asked, |input, output| {
            conversation.requests(input, output, &faults)
        });
        assert_eq!(passed, asked);
        // The two malformed frames expect no reply.
        assert_eq!(conversation.open_count(), 5);
        let answers = [
            reply(0),
            reply(-4),
            reply(-1),
            reply(1),
            reply(-2),
            reply(-8),
        ];
        let answers = joined(&answers);
        let passed = trickle(&answers, |input, output| {
            conversation.replies(input, output)
        });
        assert_eq!(passed, answers);
        assert_eq!(conversation.open_count(), 0);
    }

    #[test]
    fn other_protocols_are_forwarded_in_both_directions() {
        for word in ["ruok", "GET / HTTP/1.1\r\n\r\n", "\u{ff}\u{fe}\u{fd}"] {
            let mut conversation = Conversation::default();
            let faults = Faults::default();
            let asked = BytesMut::from(word.as_bytes());
            let passed = trickle(&asked, |input, output| {
                conversation.requests(input, output, &faults)
            });
            assert_eq!(passed, asked);
            // In the ZooKeeper protocol, this would be the start of a frame.
            let answer = BytesMut::from(&b"\0\0\x01\0no"[..]);
            let passed = trickle(&answer, |input, output| conversation.replies(input, output));
            assert_eq!(passed, answer);
            assert_eq!(conversation.open_count(), 0);
        }
    }
}
