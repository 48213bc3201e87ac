//! Other servers' frames, and the message in each.

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use quorate_server::peers::wire::{
    self, Append, Appended, Forward, Frame, FrameReader, FrameWriter, Hello, Kind, PeerRequest,
    PeerResponse, Refusal, Rejoin, ServerStatus, SnapshotBegin, SnapshotChunk, SnapshotTaken,
    StatusAsked, Transfer, Transferred, VoteAsked, Voted, Welcome,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, ReadBuf};

use crate::chunks::Chunks;

/// The first bytes of a connection; see `peers/frame.rs`.
const MAGIC: &[u8] = b"QuPeers\x01";

/// One message: the first byte is the kind of frame it stands in.
pub fn peer_messages(input: &[u8]) -> bool {
    let Some((kind, body)) = input.split_first() else {
        return false;
    };
    Kind::of(*kind).is_some_and(|kind| {
        check_frame(Frame {
            kind,
            call: 0,
            body: body.into(),
        })
    })
}

/// A connection in chunks, as the listener reads it. The frames do not depend on how the bytes are split.
///
/// A fuzzer rarely finds a checksum, so the input is also taken as frames without checksums, which are sent on a lane.
pub fn peer_stream(input: &[u8]) -> bool {
    let Some((chunks, whole)) = Chunks::of(input) else {
        return false;
    };
    let read = read_connection(whole);
    assert_eq!(read_connection(Arriving(chunks)), read);

    // The first byte says how the stream is split.
    let (mut lane, mut sent) = (vec![input[0]], Vec::new());
    let mut writer = FrameWriter::new(&mut lane);
    writer.handshake_done();
    let mut rest = whole.strip_prefix(MAGIC).unwrap_or(whole);
    while let Some((kind, call, body, after)) = plain_frame(rest) {
        writer
            .queue_encoded(kind, call, body)
            .expect("the frame is short");
        sent.push((kind, call, BytesMut::from(body)));
        rest = after;
    }
    now(writer.flush()).expect("memory takes everything");
    let (chunks, _) = Chunks::of(&lane).expect("there is a first byte");
    let mut reader = FrameReader::new(Arriving(chunks));
    reader.handshake_done();
    let has_frame = read.is_some() || !sent.is_empty();
    assert_eq!(read_frames(&mut reader), (sent, true));
    has_frame
}

/// The kind, call number and body of each frame, and whether the stream has ended without an error.
type Frames = (Vec<(Kind, u64, BytesMut)>, bool);

/// Returns the body of the first frame, and the frames after it.
fn read_connection(io: impl AsyncRead + Unpin) -> Option<(BytesMut, Frames)> {
    let mut reader = FrameReader::new(io);
    let first = now(wire::read_first_frame(&mut reader)).ok()?;
    reader.handshake_done();
    Some((first.body, read_frames(&mut reader)))
}

fn read_frames(reader: &mut FrameReader<impl AsyncRead + Unpin>) -> Frames {
    let mut frames = Vec::new();
    loop {
        match now(reader.next()) {
            Ok(Some(frame)) => {
                frames.push((frame.kind, frame.call, frame.body.clone()));
                check_frame(frame);
            }
            end => return (frames, end.is_ok()),
        }
    }
}

/// Parses a frame without checksums. Returns its kind, call number and body, and the bytes after it.
fn plain_frame(stream: &[u8]) -> Option<(Kind, u64, &[u8], &[u8])> {
    let (length, rest) = stream.split_first_chunk()?;
    let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    let (frame, rest) = rest.split_at_checked(length)?;
    let (kind, frame) = frame.split_first()?;
    let (call, body) = frame.split_first_chunk()?;
    Some((Kind::of(*kind)?, u64::from_be_bytes(*call), body, rest))
}

/// Bytes that are always ready, a chunk at a time.
struct Arriving<'a>(Chunks<'a>);

impl AsyncRead for Arriving<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(chunk) = self.0.next_up_to(out.remaining()) {
            out.put_slice(chunk);
        }
        Poll::Ready(Ok(()))
    }
}

/// Bytes in memory are always ready.
fn now<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(done) => done,
        Poll::Pending => unreachable!("nothing to wait for"),
    }
}

fn check_frame(frame: Frame) -> bool {
    match frame.kind {
        Kind::Hello => check::<Hello>(&frame),
        Kind::Welcome => check::<Welcome>(&frame),
        Kind::Refused => check::<Refusal>(&frame),
        Kind::Probe => check::<(u64, u64)>(&frame),
        Kind::Rejoin => check::<Rejoin>(&frame),
        Kind::StatusAsked => check::<StatusAsked>(&frame),
        Kind::Status => check::<ServerStatus>(&frame),
        Kind::Failed | Kind::ForwardEnded => check::<String>(&frame),
        Kind::Busy | Kind::SnapshotEnd => check::<()>(&frame),
        Kind::Append | Kind::Commit => check_append(frame.body),
        Kind::Appended => check::<Appended>(&frame),
        Kind::Vote | Kind::PreVote => check::<VoteAsked>(&frame),
        Kind::Voted => check::<Voted>(&frame),
        Kind::Transfer => check::<Transfer>(&frame),
        Kind::Transferred => check::<Transferred>(&frame),
        Kind::SnapshotBegin => check::<SnapshotBegin>(&frame),
        Kind::SnapshotChunk => check::<SnapshotChunk>(&frame),
        Kind::SnapshotTaken => check::<SnapshotTaken>(&frame),
        Kind::Request => check::<PeerRequest>(&frame),
        Kind::Response => check::<PeerResponse>(&frame),
        Kind::Forward => check_forward(frame.body),
    }
}

/// The message in a frame of its own, without the frame.
fn encoded<T: Serialize>(message: &T) -> BytesMut {
    /// Length, kind and call.
    const HEAD_BYTES: usize = 4 + 1 + 8;
    let mut frame = BytesMut::new();
    wire::encode(&mut frame, Kind::Busy, 0, message).expect("what was decoded encodes");
    frame.split_off(HEAD_BYTES)
}

fn check<T: DeserializeOwned + Serialize + PartialEq + Debug>(frame: &Frame) -> bool {
    let Ok(message) = frame.decode::<T>() else {
        return crate::fails_after(4, &frame.body, |body| wire::decode::<T>(body));
    };
    let again: T = wire::decode(&encoded(&message)).expect("what was encoded decodes");
    assert_eq!(again, message);
    true
}

fn check_append(body: BytesMut) -> bool {
    let Ok(append) = Append::decode(body) else {
        return false;
    };
    let again = Append::decode(encoded(&append)).expect("what was encoded decodes");
    assert_eq!(again, append);
    true
}

fn check_forward(body: BytesMut) -> bool {
    let Ok(commands) = wire::decode_forward(body) else {
        return false;
    };
    let commands: Vec<Bytes> = commands.into_iter().map(BytesMut::freeze).collect();
    let again = wire::decode_forward(encoded(&Forward(&commands)));
    assert_eq!(again.expect("what was encoded decodes"), commands);
    true
}
