//! Tests of the wire format: messages round-trip, truncated ones are rejected, and encodings stay
//! stable.

use std::fmt::Debug;
use std::io;

use futures_util::FutureExt as _;
use proptest::prelude::*;
use serde::de::DeserializeOwned;
use tokio::io::AsyncWriteExt;

use super::super::frame::{FRAME_BYTES_MAX, HANDSHAKE_BYTES_MAX, HEAD_BYTES};
use super::*;

const PLACE: LogPosition = LogPosition {
    term: 3,
    index: 900,
};
const BALLOT: Ballot = Ballot {
    term: 70_000,
    server: 2,
    won: true,
};
const CALLER: PeerIdentity = PeerIdentity {
    cluster: u64::MAX,
    server: 3,
    incarnation: 1 << 60,
    run: 7,
};

fn append() -> Append {
    let entry = |term, payload: &'static [u8]| SentEntry {
        term,
        kind: 1,
        payload: Bytes::from_static(payload),
    };
    Append {
        leader: BALLOT,
        previous: Some(PLACE),
        committed: None,
        entries: vec![entry(3, b"one"), entry(4, b""), entry(70_000, &[0xff; 300])],
    }
}

fn body<T: Serialize>(message: &T) -> BytesMut {
    let mut out = BytesMut::new();
    encode(&mut out, Kind::Request, 1, message).unwrap();
    out.split_off(4 + HEAD_BYTES)
}

/// Checks that a message round-trips and that every truncation of it is rejected.
fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(message: &T) {
    let body = body(message);
    assert_eq!(decode::<T>(&body).unwrap(), *message);
    for length in 0..body.len() {
        decode::<T>(&body[..length]).expect_err("a piece is no message");
    }
}

#[test]
fn message_variants_round_trip_and_reject_truncation() {
    // Messages with only one variant are covered by the byte-level tests below.
    for lane in 1..=5 {
        check(&Hello {
            versions: (1, 300),
            lane: Lane::try_from(lane).unwrap(),
            from: CALLER,
            to: 1,
            term: 9,
        });
    }
    for code in 0..=7 {
        check(&Refusal::new(RefusalCode::from(code), "the reason"));
    }
    for standing in 1..=4 {
        check(&Standing::try_from(standing).unwrap());
    }
    check(&Appended::UpTo(None));
    check(&PeerRequest::ReadIndex {
        touched: vec![-1, 0, i64::MAX],
    });
    check(&PeerResponse::Confirmed {
        index: 7,
        expiring: vec![-1, i64::MAX],
    });
}

#[test]
fn append_round_trips_and_rejects_truncation() {
    let append = append();
    let body = body(&append);
    assert_eq!(Append::decode(body.clone()).unwrap(), append);
    for length in 0..body.len() {
        Append::decode(BytesMut::from(&body[..length])).expect_err("a piece is no message");
    }
}

#[test]
fn forwarded_commands_round_trip_and_reject_truncation() {
    let commands = ["first", "", "", "another", ""].map(Bytes::from);
    let body = body(&Forward(&commands));
    let decoded = decode_forward(body.clone()).unwrap();
    assert_eq!(decoded, commands);
    for length in 0..body.len() {
        decode_forward(BytesMut::from(&body[..length])).expect_err("a piece is no message");
    }
}

/// Payloads are sent as binary data and not as lists of numbers.
#[test]
fn a_payload_costs_its_length_and_a_few_bytes() {
    let payload = Bytes::from(vec![0xee; 10_000]);
    assert!(body(&SnapshotChunk(payload.clone())).len() < 10_010);
    assert!(body(&Forward(std::slice::from_ref(&payload))).len() < 10_010);
    let entry = SentEntry {
        term: 1,
        kind: 1,
        payload,
    };
    let append = Append {
        entries: vec![entry],
        ..append()
    };
    assert!(body(&append).len() < 10_040);
}

/// The encoding of version 1 must never change, because a version 1 server may share an ensemble
/// with later versions.
#[test]
fn version_1_frame_encoding_is_stable() {
    let mut out = BytesMut::new();
    let hello = Hello {
        versions: (1, 1),
        lane: Lane::Control,
        from: PeerIdentity {
            cluster: 0x0102_0304_0506_0708,
            server: 1,
            incarnation: 2,
            run: 3,
        },
        to: 2,
        term: 0,
    };
    encode(&mut out, Kind::Hello, 0, &hello).unwrap();
    let expected = b"\0\0\0\x1d\x01\0\0\0\0\0\0\0\0\
                     \x95\x92\x01\x01\x04\x94\xcf\x01\x02\x03\x04\x05\x06\x07\x08\x01\x02\x03\x02\0";
    assert_eq!(out, expected[..]);

    let append = Append {
        leader: Ballot {
            term: 2,
            server: 3,
            won: true,
        },
        previous: Some(LogPosition { term: 1, index: 9 }),
        committed: None,
        entries: vec![SentEntry {
            term: 2,
            kind: 1,
            payload: Bytes::from_static(b"abc"),
        }],
    };
    out.clear();
    encode(&mut out, Kind::Append, 5, &append).unwrap();
    let expected = b"\0\0\0\x1b\x10\0\0\0\0\0\0\0\x05\
                     \x94\x93\x02\x03\xc3\x92\x01\x09\xc0\x91\x93\x02\x01\xc4\x03abc";
    assert_eq!(out, expected[..]);
}

/// Checks a message's kind number and exact encoding, that it round-trips, and that truncations are
/// rejected.
#[track_caller]
fn check_bytes<T>(kind: Kind, number: u8, message: &T, expected: &[u8])
where
    T: Serialize + DeserializeOwned + PartialEq + Debug,
{
    let mut out = BytesMut::new();
    encode(&mut out, kind, 1, message).unwrap();
    assert_eq!(out[4], number, "{message:?}");
    let body = &out[4 + HEAD_BYTES..];
    let is_same = body == expected;
    assert!(is_same, "{message:?} is {}", body.escape_ascii());
    check(message);
}

/// The expected bytes were written by the first release.
#[test]
fn peer_messages_keep_their_version_1_encoding() {
    let welcome = Welcome {
        version: 1,
        host: CALLER,
    };
    let expected =
        b"\x92\x01\x94\xcf\xff\xff\xff\xff\xff\xff\xff\xff\x03\xcf\x10\0\0\0\0\0\0\0\x07";
    check_bytes(Kind::Welcome, 2, &welcome, expected);
    let refusal = Refusal::new(RefusalCode::Stranger, "why");
    check_bytes(Kind::Refused, 3, &refusal, b"\x92\x05\xa3why");
    let rejoin = |run| Rejoin {
        cluster: 5,
        server: 1,
        incarnation: 8,
        run,
    };
    let of_version_1 = decode(b"\x93\x05\x01\x08").unwrap();
    assert_eq!(rejoin(None), of_version_1);
    check_bytes(
        Kind::Rejoin,
        8,
        &rejoin(Some(9)),
        b"\x84\xa7cluster\x05\xa6server\x01\xabincarnation\x08\xa3run\x09",
    );

    let conflict = Appended::ConflictAt {
        committed: None,
        last: Some(PLACE),
    };
    let appended: [(_, &[u8]); 5] = [
        (conflict, b"\x81\xaaConflictAt\x92\xc0\x92\x03\xcd\x03\x84"),
        (Appended::All, b"\xa3All"),
        (
            Appended::UpTo(Some(PLACE)),
            b"\x81\xa4UpTo\x92\x03\xcd\x03\x84",
        ),
        (Appended::Conflict, b"\xa8Conflict"),
        (
            Appended::Outvoted(BALLOT),
            b"\x81\xa8Outvoted\x93\xce\0\x01\x11p\x02\xc3",
        ),
    ];
    for (appended, expected) in appended {
        check_bytes(Kind::Appended, 17, &appended, expected);
    }
    let asked = VoteAsked {
        candidate: BALLOT,
        last: Some(PLACE),
        transfer: true,
    };
    let expected = b"\x93\x93\xce\0\x01\x11p\x02\xc3\x92\x03\xcd\x03\x84\xc3";
    check_bytes(Kind::Vote, 18, &asked, expected);
    check_bytes(Kind::PreVote, 19, &asked, expected);
    let voted = Voted {
        ballot: BALLOT,
        granted: false,
        last: None,
    };
    let expected = b"\x93\x93\xce\0\x01\x11p\x02\xc3\xc2\xc0";
    check_bytes(Kind::Voted, 20, &voted, expected);
    let transfer = Transfer {
        leader: BALLOT,
        to: 3,
        last: Some(PLACE),
    };
    let expected = b"\x93\x93\xce\0\x01\x11p\x02\xc3\x03\x92\x03\xcd\x03\x84";
    check_bytes(Kind::Transfer, 21, &transfer, expected);
    let transferred: [(_, &[u8]); 3] = [
        (Transferred::Accepted, b"\xa8Accepted"),
        (
            Transferred::VoteChanged {
                expected: BALLOT,
                actual: BALLOT,
            },
            b"\x81\xabVoteChanged\x92\x93\xce\0\x01\x11p\x02\xc3\x93\xce\0\x01\x11p\x02\xc3",
        ),
        (
            Transferred::NotFlushed {
                expected: Some(PLACE),
                actual: None,
            },
            b"\x81\xaaNotFlushed\x92\x92\x03\xcd\x03\x84\xc0",
        ),
    ];
    for (transferred, expected) in transferred {
        check_bytes(Kind::Transferred, 22, &transferred, expected);
    }

    let begin = SnapshotBegin {
        leader: BALLOT,
        last: Some(PLACE),
        length: 1 << 40,
    };
    let expected = b"\x93\x93\xce\0\x01\x11p\x02\xc3\x92\x03\xcd\x03\x84\xcf\0\0\x01\0\0\0\0\0";
    check_bytes(Kind::SnapshotBegin, 32, &begin, expected);
    let chunk = SnapshotChunk(Bytes::from_static(b"abc"));
    check_bytes(Kind::SnapshotChunk, 33, &chunk, b"\xc4\x03abc");
    let taken = SnapshotTaken { ballot: BALLOT };
    let expected = b"\x91\x93\xce\0\x01\x11p\x02\xc3";
    check_bytes(Kind::SnapshotTaken, 35, &taken, expected);

    let mut out = BytesMut::new();
    let commands = ["one", ""].map(Bytes::from);
    encode(&mut out, Kind::Forward, 1, &Forward(&commands)).unwrap();
    assert_eq!(out[4], 64);
    assert_eq!(out[4 + HEAD_BYTES..], b"\x92\xc4\x03one\xc4\0"[..]);
}

/// The expected bytes were written by the first release. They include the variant names.
#[test]
fn control_lane_messages_keep_their_version_1_encoding() {
    let reconfig = Reconfig {
        joining: Some("j".to_owned()),
        leaving: Some("l".to_owned()),
        members: None,
        version: -1,
        identities: vec![("digest".to_owned(), "me".to_owned())],
        skip_acl: true,
        patience_ms: 9,
    };
    let requests: [(_, &[u8]); 4] = [
        (
            PeerRequest::ReadIndex {
                touched: vec![-1, 7],
            },
            b"\x81\xa5Round\x91\x92\xff\x07",
        ),
        (PeerRequest::Digests, b"\xa7Digests"),
        (
            PeerRequest::MajorityDigest {
                zxid: 6,
                digest: u64::MAX,
            },
            b"\x81\xaaContradict\x92\x06\xcf\xff\xff\xff\xff\xff\xff\xff\xff",
        ),
        (
            PeerRequest::Reconfig(reconfig),
            b"\x81\xa8Reconfig\x97\xa1j\xa1l\xc0\xff\x91\x92\xa6digest\xa2me\xc3\x09",
        ),
    ];
    for (request, expected) in requests {
        check_bytes(Kind::Request, 48, &request, expected);
    }
    let reason = || "why".to_owned();
    let responses: [(_, &[u8]); 9] = [
        (
            PeerResponse::Confirmed {
                index: 7,
                expiring: Vec::new(),
            },
            b"\x81\xa9Confirmed\x91\x07",
        ),
        (
            PeerResponse::Confirmed {
                index: 7,
                expiring: vec![8],
            },
            b"\x81\xa9Confirmed\x92\x07\x91\x08",
        ),
        (
            PeerResponse::Digests { at: vec![(1, 2)] },
            b"\x81\xa7Digests\x91\x91\x92\x01\x02",
        ),
        (
            PeerResponse::Reconfigured { zxid: 6 },
            b"\x81\xacReconfigured\x91\x06",
        ),
        (
            PeerResponse::NotReconfigured {
                code: -14,
                reason: reason(),
            },
            b"\x81\xafNotReconfigured\x92\xf2\xa3why",
        ),
        (PeerResponse::Done, b"\xa4Done"),
        (PeerResponse::NotLeader, b"\xa9NotLeader"),
        (
            PeerResponse::Refused { reason: reason() },
            b"\x81\xa7Refused\x91\xa3why",
        ),
        (
            PeerResponse::KnownNewer { incarnation: 8 },
            b"\x81\xaaKnownNewer\x91\x08",
        ),
    ];
    for (response, expected) in responses {
        check_bytes(Kind::Response, 49, &response, expected);
    }
}

/// The entry and snapshot formats of version 2 have their samples in `server/state/tests/formats`.
#[test]
fn version_2_messages_keep_their_encoding() {
    let (sessions, path) = (vec![7], None);
    check_bytes(
        Kind::Request,
        48,
        &PeerRequest::Report { sessions, path },
        b"\x81\xa6Report\x92\x91\x07\xc0",
    );
    let report = ServerReport {
        clients: vec![ClientReport::default()],
        ..ServerReport::default()
    };
    let bytes = b"\x81\xa6Report\x9b\xa0\xa0\0\0\xc0\xc0\xc0\0\x91\x97\0\xa0\xa0\0\xc0\0\0\x90\x90";
    check_bytes(
        Kind::Response,
        49,
        &PeerResponse::Report(report.into()),
        bytes,
    );
}

/// Status messages are newer than the first release. They are encoded with field names, so that
/// fields can be added.
#[test]
fn the_fields_of_a_status_keep_their_names() {
    let asked = StatusAsked {
        server: 1,
        cluster: 2,
        run: 3,
        zookeeper_zxid: None,
    };
    let expected = b"\x83\xa6server\x01\xa7cluster\x02\xa3run\x03";
    check_bytes(Kind::StatusAsked, 9, &asked, expected);
    let status = ServerStatus {
        cluster: 1,
        server: 2,
        run: 3,
        standing: Standing::Settled,
        known: Some(4),
        member: true,
        acknowledged: Some(5),
        lines: Some(vec!["line".to_owned()]),
        voters: vec![6],
        history: Some(History {
            keys: None,
            last_zxid: 7,
            znodes: 8,
            unused: true,
        }),
        founding: Some(Founding {
            by: 9,
            cluster: 10,
            first_zxid: 11,
            lines: vec!["line".to_owned()],
        }),
        continued: vec![12],
        zookeeper: None,
        has_older_znodes: None,
        draining: false,
        time_ms: None,
        full: false,
    };
    let expected = b"\x8c\xa7cluster\x01\xa6server\x02\xa3run\x03\xa8standing\x04\xa5known\x04\
        \xa6member\xc3\xacacknowledged\x05\xa5lines\x91\xa4line\xa6voters\x91\x06\
        \xa7history\x83\xa9last_zxid\x07\xa6znodes\x08\xa6unused\xc3\
        \xa8founding\x84\xa2by\x09\xa7cluster\x0a\xaafirst_zxid\x0b\xa5lines\x91\xa4line\
        \xa9continued\x91\x0c";
    check_bytes(Kind::Status, 10, &status, expected);

    // `time_ms` is encoded last, where older servers skip it.
    let timed = ServerStatus {
        time_ms: Some(13),
        ..status
    };
    let mut out = BytesMut::new();
    encode(&mut out, Kind::Status, 1, &timed).unwrap();
    let body = &out[4 + HEAD_BYTES..];
    assert_eq!(decode::<ServerStatus>(body).unwrap(), timed);
    assert_eq!(body[0], expected[0] + 1);
    assert_eq!(body[1..], [&expected[1..], b"\xa7time_ms\x0d"].concat());
}

/// Two frames of a lane.
fn frames() -> Vec<u8> {
    let mut out = Vec::new();
    let mut writer = FrameWriter::new(&mut out);
    writer.handshake_done();
    let request = PeerRequest::ReadIndex { touched: vec![7] };
    writer.queue(Kind::Request, 41, &request).unwrap();
    writer.queue(Kind::Append, 42, &append()).unwrap();
    writer.flush().now_or_never().unwrap().unwrap();
    out
}

/// The frames are the same however the network splits the stream.
#[tokio::test]
async fn frames_are_reassembled_from_pieces_of_any_size() {
    for step in [1, 3, 7, 50, 1000] {
        let (mut sender, receiver) = tokio::io::duplex(64);
        let sending = tokio::spawn(async move {
            for piece in frames().chunks(step) {
                sender.write_all(piece).await.unwrap();
            }
        });
        let mut reader = FrameReader::new(receiver);
        reader.handshake_done();
        let first = reader.next().await.unwrap().unwrap();
        assert_eq!((first.kind, first.call), (Kind::Request, 41));
        let second = reader.next().await.unwrap().unwrap();
        assert_eq!((second.kind, second.call), (Kind::Append, 42));
        assert_eq!(Append::decode(second.body).unwrap(), append());
        assert!(reader.next().await.unwrap().is_none());
        sending.await.unwrap();
    }
}

#[tokio::test]
async fn end_of_stream_is_an_error_only_within_a_frame() {
    let frames = frames();
    // A frame also has a length and two checksums.
    let first = &frames[..frames.len() - body(&append()).len() - HEAD_BYTES - 3 * 4];
    for length in 0..frames.len() {
        let mut reader = FrameReader::new(&frames[..length]);
        reader.handshake_done();
        let mut whole = 0;
        let end = loop {
            match reader.next().await {
                Ok(Some(_)) => whole += 1,
                end => break end,
            }
        };
        assert_eq!(whole, usize::from(length >= first.len()), "{length} bytes");
        let is_between = length == 0 || length == first.len();
        assert_eq!(end.is_ok(), is_between, "{length} bytes");
    }
}

fn wire_error(error: io::Error) -> WireError {
    *error.into_inner().unwrap().downcast().unwrap()
}

#[tokio::test]
async fn invalid_frame_is_rejected_from_its_header() {
    let read = async |bytes: &[u8], handshake_done: bool| {
        let mut reader = FrameReader::new(bytes);
        if handshake_done {
            reader.handshake_done();
        }
        wire_error(reader.next().await.unwrap_err())
    };
    // Before the handshake frames have to be short.
    let announced = u32::try_from(HANDSHAKE_BYTES_MAX + 1).unwrap();
    let error = read(&announced.to_be_bytes(), false).await;
    assert!(matches!(error, WireError::TooLong { limit, .. } if limit == HANDSHAKE_BYTES_MAX));
    let checked = |length: u32| {
        let length = length.to_be_bytes();
        [length, crc32c::crc32c(&length).to_be_bytes()].concat()
    };
    let error = read(&checked(u32::MAX), true).await;
    // The limit of a lane allows for the two checksums.
    assert!(matches!(error, WireError::TooLong { limit, .. } if limit == FRAME_BYTES_MAX + 8));
    let error = read(&checked(16), true).await;
    assert!(matches!(error, WireError::TooShort));
    let mut unknown = vec![0, 0, 0, 9, 255];
    unknown.extend([0; 8]);
    let error = read(&unknown, false).await;
    assert!(matches!(error, WireError::UnknownKind(255)));
}

#[tokio::test]
async fn first_frame_requires_the_protocol_magic() {
    let mut reader = FrameReader::new(&b"GET / HTTP/1.1\r\n\r\n"[..]);
    let error = wire_error(read_first_frame(&mut reader).await.unwrap_err());
    assert!(matches!(error, WireError::Magic));

    let mut bytes = Vec::new();
    let mut writer = FrameWriter::new(&mut bytes);
    let asked = StatusAsked::default();
    let sent = send_first_frame(&mut writer, Kind::StatusAsked, &asked);
    sent.await.unwrap();
    let frame = read_first_frame(&mut FrameReader::new(&bytes[..])).await;
    assert_eq!(frame.unwrap().decode::<StatusAsked>().unwrap(), asked);
}

/// A failed response must not leave half a frame before the next one.
#[tokio::test]
async fn failed_encoding_leaves_the_buffer_unchanged() {
    struct Broken;
    impl Serialize for Broken {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            use serde::ser::{Error, SerializeSeq};
            let mut sequence = serializer.serialize_seq(Some(2))?;
            sequence.serialize_element(&1)?;
            Err(S::Error::custom("broken"))
        }
    }
    let mut out = BytesMut::from(&frames()[..]);
    let before = out.clone();
    encode(&mut out, Kind::Response, 1, &Broken).unwrap_err();
    assert_eq!(out, before);
}

proptest! {
    /// Decoding arbitrary bytes from a peer returns a message or an error, and never panics.
    #[test]
    fn any_bytes_are_a_message_or_an_error(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = decode::<Hello>(&bytes);
        let _ = decode::<Refusal>(&bytes);
        let _ = decode::<ServerStatus>(&bytes);
        let _ = decode::<PeerRequest>(&bytes);
        let _ = decode::<PeerResponse>(&bytes);
        let _ = decode::<Appended>(&bytes);
        let _ = decode::<Transferred>(&bytes);
        let _ = Append::decode(BytesMut::from(&bytes[..]));
        let _ = decode_forward(BytesMut::from(&bytes[..]));
    }
}
