//! Tests of how a connection handles the bytes that a client sends.

use std::time::Duration;

use quorate_protocol::frame::write_frame;
use quorate_protocol::request::{Auth, PathOnly, Reconfig, Watched};
use quorate_protocol::{AclEntry, Perms, Zxid};

use super::*;
use crate::config::Config;
use crate::security::authentication::Authentication;

const SESSION: i64 = 7;

fn session() -> SessionId {
    SessionId::new(SESSION).expect("not zero")
}

fn settings() -> ConnectionSettings {
    ConnectionSettings {
        frame_bytes_max: 1 << 20,
        recursive_delete_max: 10_000,
        requests_per_connection_max: 100,
        request_bytes_per_connection_max: 1 << 20,
        outbox_bytes_max: 1 << 20,
        handshake_timeout: Duration::from_secs(10),
        behind_patience: Duration::from_secs(1),
        session_timeout_min_ms: 1,
        session_timeout_max_ms: i32::MAX,
        linearizable_reads: false,
        reconfig_enabled: false,
        zookeeper_passwords: false,
        authentication: Arc::default(),
        kerberos: None,
    }
}

/// Returns a connection before its handshake.
fn new(settings: ConnectionSettings) -> Core {
    Core::new(Arc::new(settings), Arc::new([]))
}

/// Returns a connection with an open session.
fn open(settings: ConnectionSettings) -> Core {
    let mut core = new(settings);
    core.on_open(session());
    core
}

fn room() -> Room {
    Room {
        requests: 100,
        bytes: 1 << 20,
        is_short: false,
    }
}

/// Encodes the requests as frames, with xids from 1.
fn bytes(requests: &[Request]) -> BytesMut {
    let mut bytes = BytesMut::new();
    for (xid, request) in (1..).zip(requests) {
        let header = RequestHeader {
            xid: Xid(xid),
            op: request.op().code(),
        };
        write_frame(&mut bytes, |out| {
            jute::encode(&header, out)?;
            request.encode(out)
        })
        .expect("it is short");
    }
    bytes
}

fn next(core: &mut Core, input: &mut BytesMut) -> Option<Step> {
    core.next(input, &mut room(), 0).expect("good requests")
}

fn get_data(path: &str) -> Request {
    Request::GetData(Watched {
        path: path.to_owned(),
        watch: false,
    })
}

fn sync() -> Request {
    Request::Sync(PathOnly {
        path: "/".to_owned(),
    })
}

fn delete() -> Request {
    Request::Delete(request::Delete {
        path: "/a".to_owned(),
        version: -1,
    })
}

fn digest(user: &str) -> Request {
    Request::Auth(Auth {
        auth_type: 0,
        scheme: Some("digest".to_owned()),
        auth: Some(format!("{user}:secret").into_bytes().into()),
    })
}

/// Returns the xids of the requests that are queued for a local reply.
fn answered(core: &Core) -> Vec<i32> {
    core.replies.iter().map(|reply| reply.xid.0).collect()
}

#[test]
fn connect_request_is_parsed_wherever_its_frame_is_split() {
    let connect = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: Zxid(5),
        timeout_ms: 4000,
        session_id: None,
        password: None,
        read_only: Some(false),
    };
    let mut whole = BytesMut::new();
    write_frame(&mut whole, |out| connect.encode(out)).expect("it is short");
    for at in 0..whole.len() {
        let mut core = new(settings());
        let mut input = BytesMut::from(&whole[..at]);
        assert!(next(&mut core, &mut input).is_none());
        input.extend_from_slice(&whole[at..]);
        let step = next(&mut core, &mut input);
        assert!(matches!(step, Some(Step::Connect(asked, _)) if asked == connect));
        assert!(input.is_empty());
    }
}

#[test]
fn requests_after_connect_wait_until_the_session_is_open() {
    let mut core = new(settings());
    core.on_opening();
    let mut input = bytes(&[get_data("/a")]);
    assert!(next(&mut core, &mut input).is_none());
    assert!(answered(&core).is_empty());
    core.on_open(session());
    assert!(next(&mut core, &mut input).is_none());
    assert_eq!(answered(&core), [1]);
}

#[test]
fn reads_are_batched_until_a_request_needs_the_log_or_a_quorum() {
    let mut core = open(settings());
    let mut input = bytes(&[
        get_data("/a"),
        get_data("/b"),
        delete(),
        sync(),
        get_data("/c"),
    ]);
    let step = next(&mut core, &mut input);
    assert!(
        matches!(&step, Some(Step::Propose { received, op: OpCode::Delete, .. }) if received.xid.0 == 3)
    );
    assert_eq!(answered(&core), [1, 2]);
    core.replies.clear();
    let step = next(&mut core, &mut input);
    assert!(
        matches!(&step, Some(Step::Confirm { reply, sees_state: true, .. }) if reply.xid.0 == 4)
    );
    assert!(answered(&core).is_empty());
    assert!(next(&mut core, &mut input).is_none());
    assert_eq!(answered(&core), [5]);
}

#[test]
fn a_ping_waits_for_a_majority_but_not_for_the_state() {
    let step = next(&mut open(settings()), &mut bytes(&[Request::Ping]));
    assert!(matches!(
        step,
        Some(Step::Confirm {
            sees_state: false,
            ..
        })
    ));
}

#[test]
fn linearizable_reads_wait_for_a_quorum() {
    let mut core = open(ConnectionSettings {
        linearizable_reads: true,
        ..settings()
    });
    let step = next(&mut core, &mut bytes(&[get_data("/a")]));
    assert!(matches!(
        step,
        Some(Step::Confirm {
            sees_state: true,
            ..
        })
    ));
    assert!(answered(&core).is_empty());
}

#[test]
fn parsing_stops_at_the_request_and_byte_limits() {
    let mut core = open(settings());
    let mut input = bytes(&[get_data("/a"), get_data("/b"), get_data("/c")]);
    let mut two = Room {
        requests: 2,
        ..room()
    };
    core.next(&mut input, &mut two, 0).expect("good requests");
    assert_eq!((answered(&core), two.requests), (vec![1, 2], 0));
    let mut no_bytes = Room { bytes: 0, ..room() };
    core.next(&mut input, &mut no_bytes, 0)
        .expect("good requests");
    assert_eq!(answered(&core), [1, 2]);
    assert!(!input.is_empty());
}

#[test]
fn requests_after_close_session_are_discarded() {
    let mut core = open(settings());
    let mut input = bytes(&[Request::CloseSession, get_data("/a")]);
    let step = next(&mut core, &mut input);
    assert!(matches!(
        step,
        Some(Step::Propose {
            action: Action::CloseSession { session },
            ..
        }) if session.get() == SESSION
    ));
    assert!(next(&mut core, &mut input).is_none());
    assert!(answered(&core).is_empty() && input.is_empty());
}

#[test]
fn read_only_session_rejects_requests_that_need_a_quorum() {
    let mut core = new(settings());
    core.on_open_read_only(session());
    let mut input = bytes(&[get_data("/a"), delete(), sync(), Request::Ping]);
    assert!(next(&mut core, &mut input).is_none());
    let refused: Vec<bool> = core
        .replies
        .iter()
        .map(|reply| matches!(reply.request, LocalRequest::Refused(ErrorCode::NotReadOnly)))
        .collect();
    assert_eq!(refused, [false, true, true, false]);
    let mut input = bytes(&[Request::CloseSession, get_data("/a")]);
    assert!(next(&mut core, &mut input).is_none());
    assert_eq!(core.replies.len(), 5);
    assert!(input.is_empty());
}

#[test]
fn authenticated_identity_applies_only_to_later_requests() {
    let mut core = open(settings());
    let mut input = bytes(&[get_data("/a"), digest("ann"), get_data("/a")]);
    assert!(matches!(
        next(&mut core, &mut input),
        Some(Step::Judged(Attempt {
            has_failed: false,
            ..
        }))
    ));
    assert!(next(&mut core, &mut input).is_none());
    let proved: Vec<usize> = core
        .replies
        .iter()
        .map(|reply| reply.identities.len())
        .collect();
    assert_eq!(proved, [0, 1, 1]);
    assert_eq!(core.identities().len(), 1);
}

#[test]
fn too_many_identities_or_an_unknown_scheme_close_the_connection() {
    let many: Vec<Request> = (0..=IDENTITIES_MAX)
        .map(|number| digest(&number.to_string()))
        .collect();
    let unknown = Request::Auth(Auth {
        auth_type: 0,
        scheme: Some("kerberos".to_owned()),
        auth: None,
    });
    for (requests, proved) in [(many, IDENTITIES_MAX), (vec![unknown], 0)] {
        let mut core = open(settings());
        let mut input = bytes(&[&requests[..], &[get_data("/a"), delete()]].concat());
        for _ in 0..proved {
            let step = next(&mut core, &mut input);
            assert!(matches!(
                step,
                Some(Step::Judged(Attempt {
                    has_failed: false,
                    ..
                }))
            ));
        }
        let step = next(&mut core, &mut input);
        assert!(matches!(
            step,
            Some(Step::Judged(Attempt {
                has_failed: true,
                ..
            }))
        ));
        // Later requests are ignored.
        assert!(next(&mut core, &mut input).is_none());
        assert_eq!(core.identities().len(), proved);
        let last = core.replies.last().map(|reply| &reply.request);
        assert!(matches!(
            last,
            Some(LocalRequest::RefusedFinally(ErrorCode::AuthFailed, _))
        ));
    }
}

fn rules(lines: &str) -> ConnectionSettings {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("zoo.cfg");
    let jaas = dir.path().join("jaas.conf");
    std::fs::write(&jaas, "Server { Digest required user_bob=\"secret\"; };")
        .expect("it is writable");
    let text = format!(
        "dataDir={}\nclientPort=1\njava.security.auth.login.config={}\n{lines}",
        dir.path().display(),
        jaas.display()
    );
    std::fs::write(&file, text).expect("it is writable");
    let (config, _) = Config::load(Some(&file), &[]).expect("a good configuration");
    ConnectionSettings {
        authentication: Arc::new(Authentication::of(&config, &[1; 32])),
        ..settings()
    }
}

#[test]
fn required_authentication_rejects_requests_until_the_client_logs_in() {
    let mut core = open(rules("sessionRequireClientSASLAuth=true\n"));
    let mut input = bytes(&[digest("bob"), Request::Ping, delete()]);
    assert!(matches!(next(&mut core, &mut input), Some(Step::Judged(_))));
    assert!(next(&mut core, &mut input).is_none());
    assert_eq!(
        answered(&core),
        [1, 2],
        "what comes behind is not looked at"
    );
    assert!(matches!(
        core.replies[1].request,
        LocalRequest::RefusedFinally(ErrorCode::SessionClosedRequireSaslAuth, _)
    ));

    let mut core = open(rules(
        "enforce.auth.enabled=true\nenforce.auth.schemes=sasl,digest\n",
    ));
    let mut input = bytes(&[digest("bob"), get_data("/a")]);
    assert!(matches!(next(&mut core, &mut input), Some(Step::Judged(_))));
    assert!(next(&mut core, &mut input).is_none());
    assert!(matches!(core.replies[1].request, LocalRequest::Read { .. }));
}

fn log_in(core: &mut Core, token: &'static [u8]) -> Option<Attempt> {
    let mut input = bytes(&[Request::Sasl(request::Sasl {
        token: Some(token.into()),
    })]);
    match next(core, &mut input) {
        Some(Step::Sasl { received, token }) => core.log_in(received, &token, &[0; 24], 0),
        step => panic!("{step:?}"),
    }
}

/// Attempts a SCRAM login with a valid first message and an invalid proof.
fn fail_to_log_in(core: &mut Core) -> Attempt {
    assert!(
        log_in(core, b"n,,n=bob,r=abc").is_none(),
        "it has only begun"
    );
    log_in(core, b"c=biws,r=abc,p=AAAA").expect("it is over")
}

#[test]
fn failed_sasl_login_closes_the_connection_unless_configured_otherwise() {
    for (lines, error) in [
        ("", Some(ErrorCode::AuthFailed)),
        ("allowSaslFailedClients=true\n", None),
        (
            "allowSaslFailedClients=true\nsessionRequireClientSASLAuth=true\n",
            Some(ErrorCode::AuthFailed),
        ),
    ] {
        let mut core = open(rules(lines));
        let attempt = fail_to_log_in(&mut core);
        assert!(attempt.has_failed && attempt.was_guess, "{lines}");
        assert!(core.identities().is_empty());
        let refused = match core.replies.last().map(|reply| &reply.request) {
            Some(LocalRequest::RefusedFinally(error, _)) => Some(*error),
            Some(LocalRequest::Known(Response::Sasl(None))) => None,
            other => panic!("{other:?}"),
        };
        assert_eq!(refused, error, "{lines}");
    }
}

/// Returns the last reply's error code if it is a final rejection, or 0 for an empty token.
fn last_answer(core: &Core) -> i32 {
    match core.replies.last().map(|reply| &reply.request) {
        Some(LocalRequest::RefusedFinally(error, _)) => error.code(),
        Some(LocalRequest::Known(Response::Sasl(None))) => 0,
        other => panic!("{other:?}"),
    }
}

#[test]
fn second_sasl_attempt_after_a_tolerated_failure_closes_the_connection() {
    for (settings, first) in [
        (settings(), "without users"),
        (rules("allowSaslFailedClients=true\n"), "a wrong password"),
    ] {
        let mut core = open(settings);
        let attempt = match first {
            "without users" => log_in(&mut core, b"").expect("it is over"),
            _ => fail_to_log_in(&mut core),
        };
        assert!(attempt.has_failed && attempt.was_guess, "{first}");
        assert_eq!(last_answer(&core), 0, "{first}");
        // A client that does not retry continues unauthenticated.
        assert!(next(&mut core, &mut bytes(&[get_data("/a")])).is_none());
        let last = core.replies.last().map(|reply| &reply.request);
        assert!(matches!(last, Some(LocalRequest::Read { .. })), "{first}");
        // Kazoo retries.
        let attempt = log_in(&mut core, b"").expect("it is over");
        assert!(attempt.has_failed && attempt.was_guess, "{first}");
        assert_eq!(last_answer(&core), ErrorCode::AuthFailed.code(), "{first}");
        assert_eq!(core.phase, Phase::Closing);
    }
}

/// Covers every opcode in each connection state. An unanswered request would block its client for
/// the rest of the session.
#[test]
fn every_request_gets_one_reply_or_closes_the_connection() {
    let plain = Arc::new(settings());
    let with_users = Arc::new(rules(""));
    let required = Arc::new(rules("sessionRequireClientSASLAuth=true\n"));
    let patient = Arc::new(rules("allowSaslFailedClients=true\n"));
    let linearizable = Arc::new(ConnectionSettings {
        linearizable_reads: true,
        reconfig_enabled: true,
        ..settings()
    });
    let open = |settings: &Arc<ConnectionSettings>| {
        let mut core = Core::new(Arc::clone(settings), Arc::new([]));
        core.on_open(session());
        core
    };
    let within_a_login = |settings| {
        let mut core = open(settings);
        log_in(&mut core, b"");
        core
    };
    let states: [(&str, &dyn Fn() -> Core); 7] = [
        ("open", &|| open(&plain)),
        ("for reading alone", &|| {
            let mut core = open(&plain);
            core.on_open_read_only(session());
            core
        }),
        ("with linearizable reads", &|| open(&linearizable)),
        ("before a login that is required", &|| open(&required)),
        ("within one that is required", &|| within_a_login(&required)),
        ("within a login", &|| within_a_login(&with_users)),
        ("after one that has failed", &|| {
            let mut core = open(&patient);
            fail_to_log_in(&mut core);
            core
        }),
    ];
    let bodies: [&[u8]; 4] = [b"", &[0; 4], &[0; 64], &[0xff; 64]];
    for (state, prepare) in states {
        for (op, body) in (-20..120).flat_map(|op| bodies.map(|body| (op, body))) {
            let mut core = prepare();
            core.replies.clear();
            let mut input = BytesMut::new();
            write_frame(&mut input, |out| {
                jute::encode(&RequestHeader { xid: Xid(1), op }, out)?;
                out.extend_from_slice(body);
                Ok(())
            })
            .expect("it is short");
            let answers = match core.next(&mut input, &mut room(), 0) {
                // Only a malformed auth or SASL request may close the connection without a reply.
                Err(Disconnect::Malformed) if [100, 102].contains(&op) => 1,
                Ok(Some(Step::Sasl { received, token })) => {
                    core.log_in(received, &token, &[0; 24], 0);
                    core.replies.len()
                }
                Ok(Some(Step::Judged(_)) | None) => core.replies.len(),
                // These steps produce their reply later.
                Ok(Some(Step::Propose { .. } | Step::Confirm { .. } | Step::Reconfig { .. })) => {
                    core.replies.len() + 1
                }
                step => panic!("{state}, operation {op}: {step:?}"),
            };
            assert_eq!(answers, 1, "{state}, operation {op} with {body:?}");
        }
    }
}

#[test]
fn acl_with_a_disabled_scheme_is_rejected() {
    let create = |scheme: &str| {
        Request::Create(request::Create {
            path: "/a".to_owned(),
            data: None,
            acl: vec![AclEntry::new(Perms::ALL, scheme, "bob:x")],
            flags: 0,
        })
    };
    let mut core = open(rules("DigestAuthenticationProvider.enabled=false\n"));
    let mut input = bytes(&[create("digest"), create("sasl")]);
    assert!(matches!(
        next(&mut core, &mut input),
        Some(Step::Propose { .. })
    ));
    assert!(matches!(
        core.replies[0].request,
        LocalRequest::Refused(ErrorCode::InvalidAcl)
    ));
}

#[test]
fn a_reconfig_goes_to_the_leader_only_where_it_is_enabled() {
    let reconfig = Request::Reconfig(Reconfig {
        joining: None,
        leaving: Some("3".to_owned()),
        new_members: None,
        config_version: -1,
    });
    let mut input = bytes(&[reconfig]);
    let step = next(&mut open(settings()), &mut input.clone());
    assert!(
        matches!(step, Some(Step::Propose { .. })),
        "it is refused there"
    );
    let mut core = open(ConnectionSettings {
        reconfig_enabled: true,
        ..settings()
    });
    let step = next(&mut core, &mut input);
    assert!(
        matches!(&step, Some(Step::Reconfig { request, .. }) if request.leaving.as_deref() == Some("3"))
    );
}

#[test]
fn unknown_opcode_is_rejected_in_order_and_truncated_header_disconnects() {
    let mut core = open(settings());
    let mut input = bytes(&[get_data("/a")]);
    input.extend_from_slice(&[0, 0, 0, 8, 0, 0, 0, 2, 0, 0, 3, 0xe7]);
    assert!(next(&mut core, &mut input).is_none());
    assert_eq!(answered(&core), [1, 2]);
    let refused = &core.replies[1].request;
    assert!(matches!(
        refused,
        LocalRequest::Refused(ErrorCode::Unimplemented)
    ));
    let mut half = BytesMut::from(&[0, 0, 0, 4, 0, 0, 0, 3][..]);
    let reason = core.next(&mut half, &mut room(), 0);
    assert!(matches!(reason, Err(Disconnect::Malformed)));
}

#[test]
fn long_request_is_detected_from_its_length_prefix() {
    let core = open(settings());
    let length = i32::try_from(LONG_REQUEST_BYTES).expect("it fits");
    assert_eq!(core.long_request(&length.to_be_bytes()), None);
    let longer = (length + 1).to_be_bytes();
    let whole = LENGTH_BYTES + LONG_REQUEST_BYTES + 1;
    assert_eq!(core.long_request(&longer), Some(whole));
    assert_eq!(core.long_request(&longer[..3]), None);
    assert_eq!(
        new(settings()).long_request(&longer),
        None,
        "no session yet"
    );
}

#[test]
fn long_watch_list_is_split_into_batches_without_loss() {
    let names = |count: usize| -> Vec<String> { (0..count).map(|n| n.to_string()).collect() };
    let whole = SetWatches2 {
        relative_zxid: Zxid(7),
        data: names(2 * WATCHES_PER_TURN + 1),
        exist: names(WATCHES_PER_TURN),
        child: names(0),
        persistent: names(3),
        persistent_recursive: names(4 * WATCHES_PER_TURN),
    };
    let (parts, last) = split(whole.clone());
    assert_eq!(parts.len(), 2 + 3);
    let mut joined = SetWatches2 {
        data: vec![],
        exist: vec![],
        child: vec![],
        persistent: vec![],
        persistent_recursive: vec![],
        ..whole.clone()
    };
    for part in parts.into_iter().chain([last]) {
        assert_eq!(part.relative_zxid, Zxid(7));
        joined.data.extend(part.data);
        joined.exist.extend(part.exist);
        joined.child.extend(part.child);
        joined.persistent.extend(part.persistent);
        joined
            .persistent_recursive
            .extend(part.persistent_recursive);
    }
    assert_eq!(joined, whole);
}
