//! What is promised of the code here that reads clients' bytes, whatever they are.

use bytes::Bytes;
use quorate_protocol::Zxid;
use quorate_state::kv::{self, Caller, Op, Request, Secret};
use quorate_state::{Action, Command, Origin, Rules, State};

use crate::authority::{Frames, PREFACE};
use crate::services::kv::txn_of;
use crate::wire::{Format, TxnRequest};

/// The first byte says what the rest is.
///
/// # Panics
///
/// A promise is broken.
pub fn request(input: &[u8]) {
    match input.split_first() {
        Some((first, rest)) if first % 3 == 0 => txn(Format::Protobuf, rest),
        Some((first, rest)) if first % 3 == 1 => txn(Format::Json, rest),
        Some((first, rest)) => frames(rest, usize::from(*first)),
        None => {}
    }
}

/// How bytes are cut into pieces changes nothing.
fn frames(bytes: &[u8], piece: usize) {
    let mut whole = [PREFACE, bytes].concat();
    let (mut pieces, mut frames) = (whole.clone(), Frames::new());
    Frames::new().pass(&mut whole);
    pieces.chunks_mut(piece).for_each(|it| frames.pass(it));
    assert_eq!(whole, pieces);
}

/// What is understood means the same in the other format, can be read back from the log, and leaves a sound store.
fn txn(format: Format, bytes: &[u8]) {
    let Ok(request) = format.decode::<TxnRequest>(Bytes::copy_from_slice(bytes)) else {
        return;
    };
    let Ok(txn) = txn_of(request.clone()) else {
        return;
    };
    for format in [Format::Protobuf, Format::Json] {
        // Each has its own bound on nesting.
        if let Ok(again) = format.decode(format.encode(&request)) {
            assert_eq!(txn_of(again).ok().as_ref(), Some(&txn));
        }
    }
    let (secret, write) = (Secret(Bytes::new()), Request::Op(Op::Txn(txn)));
    let mut state = State::new();
    for (request, zxid) in [Request::Open { secret }, write.clone(), write]
        .into_iter()
        .zip(1..)
    {
        let command = Command {
            time_ms: 0,
            origin: Origin::default(),
            rules: Rules::default(),
            action: Action::Kv(Box::new(kv::Command {
                caller: Caller::Nobody,
                quota_bytes: u64::MAX,
                request,
            })),
        };
        let stored = command.encode(0).expect("it can be stored");
        state.apply(Zxid(zxid), Command::decode(&stored).expect("and read back"));
    }
    assert_eq!(state.audit(1), []);
}
