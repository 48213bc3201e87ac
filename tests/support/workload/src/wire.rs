//! The forms in which clients of different age say the same.

use quorate_checker::history::Request;
use quorate_protocol::{Request as Wire, request};

/// What a request is on the wire. Of some there are an older and a newer form.
///
/// `None` for what has no record of its own; see [`Request::to_wire`].
pub(crate) fn to_wire(request: &Request, is_old: bool) -> Option<Wire> {
    Some(match (request.to_wire()?, is_old) {
        (Wire::Ping, false) => Wire::PingWithQuestion,
        (Wire::GetChildren2(it), true) => Wire::GetChildren(it),
        (Wire::SetWatches2(it), true)
            if it.persistent.is_empty() && it.persistent_recursive.is_empty() =>
        {
            Wire::SetWatches(request::SetWatches {
                relative_zxid: it.relative_zxid,
                data: it.data,
                exist: it.exist,
                child: it.child,
            })
        }
        (wire, _) => wire,
    })
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use quorate_checker::history::{CreateKind, Data, PartResult, Path, Reply};
    use quorate_protocol::multi::MultiResult;
    use quorate_protocol::{ErrorCode, OpCode, Response};

    use super::*;

    /// What is recorded as asked for has to be what is sent.
    #[test]
    fn every_request_with_a_record_decodes_to_what_was_meant() {
        let path = || Path::from("/a/b");
        let create = |kind, with_stat| Request::Create {
            path: path(),
            data: Data::from("x"),
            kind,
            acl: None,
            with_stat,
        };
        let asked = [
            (create(CreateKind::Persistent, false), OpCode::Create),
            (
                create(CreateKind::EphemeralSequential, true),
                OpCode::Create2,
            ),
            (create(CreateKind::Container, true), OpCode::CreateContainer),
            (create(CreateKind::Ttl { ms: 5 }, true), OpCode::CreateTtl),
            (
                Request::Multi(vec![
                    create(CreateKind::Persistent, true),
                    Request::Check {
                        path: path(),
                        version: 3,
                    },
                ]),
                OpCode::Multi,
            ),
            (
                Request::MultiRead(vec![Request::GetData {
                    path: path(),
                    watch: false,
                }]),
                OpCode::MultiRead,
            ),
            (Request::Ping, OpCode::Ping),
            (Request::CloseSession, OpCode::CloseSession),
        ];
        for (request, op) in asked {
            let wire = to_wire(&request, false).unwrap();
            let mut body = BytesMut::new();
            wire.encode(&mut body).unwrap();
            assert_eq!(wire.op(), op);
            assert_eq!(Wire::decode(op, &body).unwrap(), wire);
        }
    }

    #[test]
    fn a_multi_of_what_no_multi_can_hold_is_not_sent() {
        assert_eq!(to_wire(&Request::Multi(vec![Request::Ping]), false), None);
    }

    #[test]
    fn the_results_of_a_failed_multi_keep_their_codes() {
        let response = Response::Multi(vec![
            MultiResult::Error(None),
            MultiResult::Error(Some(ErrorCode::BadVersion)),
        ]);
        let mut body = BytesMut::new();
        response.encode(&mut body).unwrap();
        let failed = vec![PartResult::Failed(0), PartResult::Failed(-103)];
        assert_eq!(
            Reply::of_wire(Response::decode(OpCode::Multi, &body).unwrap()),
            Reply::Results(failed)
        );
    }
}
