//! The hand-written command codec reads and writes the same bytes as the derived serialization of `Action`, which stored logs
//! were written with.

use bytes::Bytes;
use quorate_protocol::multi::MultiOp;
use quorate_protocol::{Id, Password, SessionId, Zxid};
use quorate_state::kv::{self, Caller, Import, Request, Step};
use quorate_state::{Action, Command, Numbers, Origin, Rules, Write};

/// The length of the version and the time.
const HEADER_BYTES: usize = 9;

fn command(action: Action) -> Command {
    Command {
        time_ms: 0,
        origin: Origin::default(),
        rules: Rules::default(),
        action,
    }
}

/// Every variant, and unusual markers and revisions, each with its format version.
fn samples() -> Vec<(u8, Action)> {
    let session = SessionId::new(7).expect("not zero");
    let set = || Numbers::new(1, 2, 3).request("/a");
    let write = |identities: &[Id], write| Action::Write {
        session,
        identities: identities.into(),
        write,
        advances_enabled: false,
    };
    let marker = |id| Id::new("advance", id);
    let user = || Id::new("ip", "::1");
    let finish = |revision| {
        let step = Step::Finish { revision };
        Action::Kv(Box::new(kv::Command {
            caller: Caller::Certificate { user: "u".into() },
            quota_bytes: 5,
            request: Request::Import(Import { id: 6, step }),
        }))
    };
    let plain = [
        Action::OpenSession {
            timeout_ms: 1,
            password: Password::new([2; 16]),
        },
        Action::AttachSession {
            session,
            password: "sent".into(),
            timeout_ms: 1,
        },
        Action::CloseSession { session },
        Action::ExpireSession {
            session,
            attached_at: Zxid(1),
            next_sequence: Some(2),
        },
        write(&[user()], Write::SetData(set())),
        Action::Reap {
            paths: vec!["/a".to_owned()],
            never_used_ms: 1,
        },
        Action::Marker { run: 1, epoch: 2 },
        Action::Admit {
            server: 1,
            incarnation: 2,
        },
    ];
    let marked = [
        write(&[user(), marker("")], Write::SetData(set())),
        write(&[marker("other"), user()], Write::SetData(set())),
        write(
            &[marker(""), marker("")],
            Write::Multi(vec![MultiOp::SetData(set())]),
        ),
    ];
    let mut samples = Vec::from(plain.map(|action| (1, action)));
    samples.extend(marked.map(|action| (5, action)));
    samples.extend([0, 7, i64::MAX].map(|revision| (2, finish(revision))));
    samples.extend([-1, -7, -i64::MAX, i64::MIN].map(|revision| (4, finish(revision))));
    samples
}

fn derived_encoding(version: u8, action: &Action) -> Vec<u8> {
    let mut stored = vec![0; HEADER_BYTES];
    stored[0] = version;
    let body = (Origin::default(), Rules::default(), action);
    stored.extend(rmp_serde::to_vec(&body).expect("it can be encoded"));
    stored
}

#[test]
fn every_action_keeps_its_bytes_and_its_version() {
    for (version, action) in samples() {
        let stored = Bytes::from(derived_encoding(version, &action));
        let decoded = Command::decode(&stored).unwrap();
        let is_compaction = matches!(decoded.action, Action::CompactImport(_));
        assert_eq!(is_compaction, version == 4, "{action:?}");
        assert_eq!(decoded.encode(0).unwrap(), stored, "{action:?}");
    }
}

#[test]
fn damaged_commands_decode_like_the_derived_codec() {
    let check = |stored: &[u8]| {
        let derived = rmp_serde::from_slice::<(Origin, Rules, Action)>(&stored[HEADER_BYTES..]);
        let expected = derived.ok().map(|(origin, rules, action)| Command {
            origin,
            rules,
            ..command(action)
        });
        let decoded = Command::decode(stored).ok();
        // Decoding also recognizes the older forms of newer actions, so compare what follows the version.
        let body = |command: Command| command.encode(0).unwrap().slice(1..);
        assert_eq!(decoded.map(body), expected.map(body), "{stored:x?}");
    };
    for (version, action) in samples() {
        let stored = derived_encoding(version, &action);
        for at in HEADER_BYTES..stored.len() {
            check(&stored[..at]);
            for bit in 0..8 {
                let mut damaged = stored.clone();
                damaged[at] ^= 1 << bit;
                check(&damaged);
            }
        }
    }
}
