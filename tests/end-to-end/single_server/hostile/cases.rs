//! One server, one connection after another, every case of every request: each is answered or ends
//! its connection in time, and a client that behaves notices none of them.

use std::time::{Duration, Instant};

use quorate_checker::Figure;
use quorate_protocol::{OpCode, Request, Xid};
use quorate_tests::client::{
    Connection, connect_frame, exists, get_data, hello, request_frame, set_data,
};

use super::bytes::every_request;
use super::neighbour::Neighbour;
use super::spoil::{Case, Expected, XID, cases, frame};
use crate::single_server::harness::{MARSHALLING_ERROR, Node, UNIMPLEMENTED, say};

/// Between a case and its answer, or the end of its connection.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Added for each MiB of a case, which an unoptimized server validates character by character. The sum stays below the
/// session timeout, so that an expiry never passes for an answer.
const ANSWER_PER_MIB: Duration = Duration::from_secs(2);
/// After many wrong passwords, which spoilt ones are, a server holds back its answer for so long on purpose.
const PASSWORD_PAUSE: Duration = Duration::from_secs(1);
/// How many cases there are at least; fewer means that the table has lost some.
const CASES_MIN: u32 = 3_000;
/// What the server may have grown by after all of them: it keeps some megabytes of names.
const GROWTH_MAX_MIB: u64 = 128;
/// The neighbour asks once in so many cases.
const NEIGHBOUR_EVERY: usize = 25;

/// What a server did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    /// A code, and the connection goes on.
    Code(i32),
    /// A code, and the connection is over.
    Finally(i32),
    Closed,
    Silence,
}

/// Sends cases on one connection for as long as it lasts.
struct Provoker<'a> {
    node: &'a Node,
    client: Connection,
    sent: u32,
    slowest: (Duration, String),
    violations: Vec<String>,
}

impl<'a> Provoker<'a> {
    fn new(node: &'a Node) -> Self {
        Self {
            node,
            client: connect(node),
            sent: 0,
            slowest: (Duration::ZERO, String::new()),
            violations: Vec::new(),
        }
    }

    fn run(&mut self, case: &Case) {
        let begun = Instant::now();
        let answer = self.send(case);
        let took = begun.elapsed();
        self.sent += 1;
        if took > self.slowest.0 {
            self.slowest = (took, case.name.clone());
        }
        if !is_allowed(&answer, &case.expected) {
            self.violations.push(format!(
                "{}: {answer:?} after {took:?}, not {:?}",
                case.name, case.expected
            ));
        }
        if !matches!(answer, Answer::Code(_)) {
            self.client = connect(self.node);
        }
    }

    /// A ping follows each case: its answer shows that the connection goes on.
    fn send(&mut self, case: &Case) -> Answer {
        let pause = match case.op {
            OpCode::Auth | OpCode::Sasl => PASSWORD_PAUSE,
            _ => Duration::ZERO,
        };
        let share_of_mib = case.frame.len().min(1 << 20) as f64 / f64::from(1 << 20);
        let limit = ANSWER_MAX + pause + ANSWER_PER_MIB.mul_f64(share_of_mib);
        self.client.set_silence(limit).unwrap();
        let mut bytes = case.frame.clone();
        bytes.extend_from_slice(&request_frame(78, &Request::Ping));
        // The server may have closed before it has read everything.
        let _ = self.client.send_raw(&bytes);
        // As it stands in the case: the second four bytes.
        let expected = match (case.op, case.frame.get(4..8)) {
            (OpCode::Ping, _) | (_, None) => Xid::PING.0,
            (_, Some(xid)) => i32::from_be_bytes(xid.try_into().unwrap()),
        };
        let mut code = None;
        loop {
            let (xid, err) = match self.client.next_frame() {
                Ok(Some(frame)) => header(&frame),
                Ok(None) => return code.map_or(Answer::Closed, Answer::Finally),
                Err(_) => return Answer::Silence,
            };
            match code {
                _ if xid == Xid::NOTIFICATION.0 => {}
                None if xid == expected => code = Some(err),
                Some(code) if xid == Xid::PING.0 => return Answer::Code(code),
                _ => {
                    self.violations
                        .push(format!("{}: a reply to {xid}", case.name));
                    return Answer::Closed;
                }
            }
        }
    }
}

fn connect(node: &Node) -> Connection {
    let client = node.connect_for(5_000);
    client.set_silence(ANSWER_MAX).unwrap();
    client
}

/// xid and error code of a reply.
fn header(frame: &[u8]) -> (i32, i32) {
    let int = |at: usize| {
        let bytes = frame.get(at..at + 4).expect("a reply has a header");
        i32::from_be_bytes(bytes.try_into().unwrap())
    };
    (int(0), int(12))
}

fn is_allowed(answer: &Answer, expected: &Expected) -> bool {
    match (answer, expected) {
        (Answer::Silence, _) => false,
        (_, Expected::Anything) | (Answer::Closed, Expected::Closed) => true,
        (Answer::Code(code), Expected::Codes(codes)) => codes.contains(code),
        (Answer::Code(code), Expected::Understood) => *code != MARSHALLING_ERROR,
        _ => false,
    }
}

/// Headers that no client sends.
fn header_cases() -> Vec<Case> {
    let case = |name: String, frame: Vec<u8>, expected| Case {
        name,
        op: OpCode::Check,
        frame,
        expected,
    };
    let known: Vec<i32> = OpCode::every().map(OpCode::code).collect();
    let unknown = (-20..130).filter(|code| !known.contains(code));
    let unknown = unknown.chain([999, i32::MAX, i32::MIN, OpCode::Check.code()]);
    let unknown = unknown.map(|code| {
        let mut body = XID.to_be_bytes().to_vec();
        body.extend(code.to_be_bytes());
        body.extend([0, 0, 0, 2, b'/', b'x', 0, 0, 0, 0]);
        let expected = Expected::Codes(vec![UNIMPLEMENTED]);
        case(format!("operation {code}"), frame(&body), expected)
    });
    // One more than the limit is among them.
    let lengths = [i32::MIN, -2, -1, 0, 0x0010_0000, 0x7f00_0000, i32::MAX];
    let lengths = lengths.map(|length| {
        let name = format!("frames that cannot be end the connection at once: {length} bytes");
        case(name, length.to_be_bytes().into(), Expected::Closed)
    });
    let words = ["ruok", "stat", "GET ", "\u{16}\u{3}\u{1}\u{2}"];
    let words = words.map(|word| {
        let name = format!("{word:?} on an open session");
        case(name, word.into(), Expected::Closed)
    });
    // Read as xid 0 and operation 0, or the like: refused, or closed.
    let again = connect_frame(&hello(5_000)).to_vec();
    let name = "a second connect request".to_owned();
    let again = case(name, again, Expected::Anything);
    unknown.chain(lengths).chain(words).chain([again]).collect()
}

/// Every xid comes back as it was, whatever it is and however often: ZooKeeper's clients rely on it
/// for those that are reserved.
fn xid_games(node: &Node) -> u32 {
    const MAX: i32 = i32::MAX;
    let xids = [
        i32::MIN,
        -2_000_000,
        -9,
        -8,
        -4,
        -2,
        -1,
        0,
        0,
        1,
        1,
        1,
        7,
        3,
        MAX,
        MAX,
    ];
    let mut client = connect(node);
    for xid in xids {
        let request = request_frame(xid, &exists("/neighbour", false));
        client.send_raw(&request).unwrap();
        let reply = client.next_frame().unwrap().expect("an answer");
        assert_eq!(header(&reply), (xid, 0));
    }
    // All at once, writes and pings among them: in their order all the same.
    let mut bytes = Vec::new();
    let mut expected = Vec::new();
    for (number, xid) in xids.into_iter().enumerate() {
        let (request, answer) = match number % 3 {
            0 => (Request::Ping, Xid::PING.0),
            1 => (set_data("/none", b"", -1), xid),
            _ => (get_data("/neighbour", false), xid),
        };
        bytes.extend_from_slice(&request_frame(xid, &request));
        expected.push(answer);
    }
    client.send_raw(&bytes).unwrap();
    for xid in expected {
        let reply = client.next_frame().unwrap().expect("an answer");
        assert_eq!(header(&reply).0, xid);
    }
    2 * 16
}

#[test]
fn every_spoilt_field_of_every_request_is_answered_or_ends_its_connection_promptly() {
    let begun = Instant::now();
    let (node, mut neighbour) = Neighbour::beside(Node::new());
    let before = node.resident_mib();
    let mut provoker = Provoker::new(&node);
    let mut all: Vec<Case> = every_request().iter().flat_map(cases).collect();
    all.extend(header_cases());
    for (number, case) in all.iter().enumerate() {
        provoker.run(case);
        if number % NEIGHBOUR_EVERY == 0 {
            neighbour.goes_on(&case.name);
        }
    }
    let games = xid_games(&node);
    neighbour.goes_on("everything");
    neighbour.has_everything();
    let count = provoker.sent + games;
    let violations = &provoker.violations;
    let (took, case) = &provoker.slowest;
    let slowest = neighbour.slowest;
    let figure = Figure {
        command: "cargo test --workspace --test end_to_end hostile::cases".to_owned(),
        violations: violations.len() as u64,
        seconds: begun.elapsed().as_secs_f64(),
        note: format!("slowest {took:.0?} ({case}); a neighbour's slowest {slowest:.0?}"),
        ..Figure::new("hostile-cases", f64::from(count), "cases")
    };
    // One line for whoever runs it, and the same for the file that is named.
    say(&format!("{figure:?}"));
    if let Some(path) = std::env::var_os("QUORATE_RECORD") {
        figure.record(path.as_ref()).unwrap();
    }
    let few: Vec<&String> = violations.iter().take(50).collect();
    assert!(few.is_empty(), "{} violations: {few:#?}", violations.len());
    assert!(count >= CASES_MIN, "{count} cases only");
    node.has_grown_less(GROWTH_MAX_MIB, before, "all cases");
}
