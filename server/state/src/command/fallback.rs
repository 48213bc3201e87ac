//! What goes into the log in place of a command whose format version a member cannot apply.
//!
//! The proposer resends a command until it is applied, and a connection's commands are numbered without gaps. So a command that
//! must not be appended is replaced by one with the same origin. The client gets an error, except that an etcd client of an
//! earlier release's server times out.

use quorate_protocol::request::CreateTtl;

use super::{Action, Command, Write, legacy, version};

/// The flags of a persistent znode with a TTL.
const TTL_MODE: i32 = 5;
/// Only the audit log and `quorate log` show it.
const REJECTED_PATH: &str = "/zookeeper/rejected-extended-write";

impl Command {
    /// Returns a replacement with a lower format version, unless this command has the lowest.
    ///
    /// A write that raises a znode's numbers is applied as by a release without that feature. Other writes fail with
    /// `Unimplemented`. Any other command is replaced by one without effect.
    pub fn into_fallback(mut self) -> Self {
        if self.action.version() == version::BASE {
            return self;
        }
        match &mut self.action {
            Action::Write {
                identities,
                advances_enabled: enabled @ true,
                ..
            } => {
                *identities = legacy::without_marker(identities).collect();
                *enabled = false;
            }
            Action::Write { write, .. } => {
                // This is the only write that all releases reject with `Unimplemented`.
                self.rules.ttl_disabled = true;
                *write = Write::CreateTtl(CreateTtl {
                    path: REJECTED_PATH.to_owned(),
                    data: None,
                    acl: Vec::new(),
                    flags: TTL_MODE,
                    ttl_ms: 1,
                });
            }
            action => {
                *action = Action::Reap {
                    paths: Vec::new(),
                    never_used_ms: 0,
                }
            }
        }
        self.rules = self.action.relevant_rules(self.rules);
        self
    }
}

#[cfg(test)]
mod tests {
    use quorate_protocol::extension::{ExtendedWrite, Subtree};
    use quorate_protocol::multi::MultiOp;
    use quorate_protocol::{Password, Zxid};

    use super::*;
    use crate::{Connection, Numbers, OpError, Origin, Reply, Rules, State, kv};

    fn command(sequence: u64, action: Action) -> Command {
        let connection = Connection {
            server: 1,
            number: 7,
        };
        let (origin, rules) = (
            Origin {
                connection,
                sequence,
            },
            Rules::default(),
        );
        Command {
            time_ms: 0,
            origin,
            rules,
            action,
        }
    }

    /// Returns the fallback of the stored form, as a leader receives it, and the fallback's version.
    fn fallback(command: &Command) -> (Command, u8) {
        let received = Command::decode(&command.encode(0).unwrap()).unwrap();
        let stored = received.into_fallback().encode(0).unwrap();
        (
            Command::decode(&stored).unwrap(),
            Command::version_of(&stored),
        )
    }

    #[test]
    fn a_replaced_write_fails_and_its_connection_continues() {
        let mut state = State::new();
        let open = Action::OpenSession {
            timeout_ms: 1_000,
            password: Password::default(),
        };
        state.apply(Zxid(1), command(0, open));
        let session = state.sessions().next().unwrap().0;
        let write = |sequence, write| {
            let mut action = Action::Write {
                session,
                identities: [].into(),
                write,
                advances_enabled: false,
            };
            action.enable_advances();
            command(sequence, action)
        };
        let advance = Numbers::new(0, 0, 1_000).request("/");
        let remove = ExtendedWrite::RemoveRecursive(Subtree {
            path: "/a".to_owned(),
            limit: 1,
        });

        let both = vec![MultiOp::SetData(advance.clone()), MultiOp::Extended(remove)];
        let (extended, format) = fallback(&write(1, Write::Multi(both)));
        assert_eq!(format, version::EXTENDED);
        let (rejected, format) = fallback(&extended);
        assert_eq!(format, version::BASE);
        let reply = state.apply(Zxid(2), rejected).reply;
        assert!(
            matches!(reply, Reply::Write(Err(OpError::Unimplemented))),
            "{reply:?}"
        );

        let (plain, format) = fallback(&write(2, Write::SetData(advance)));
        assert_eq!(format, version::BASE);
        let reply = state.apply(Zxid(3), plain).reply;
        assert!(
            matches!(reply, Reply::Write(Err(OpError::NoNode))),
            "{reply:?}"
        );
    }

    #[test]
    fn a_replaced_request_to_the_store_counts_as_applied_without_opening_it() {
        let request = kv::Request::Open {
            secret: kv::Secret::drawn(|_| {}),
        };
        let open = command(5, Action::Kv(kv::Command::of_server(request)));
        let (replaced, format) = fallback(&open);
        assert_eq!((replaced.origin, format), (open.origin, version::BASE));
        let mut state = State::new();
        assert!(!matches!(state.apply(Zxid(1), replaced).reply, Reply::Void));
        assert!(state.kv().is_none());
    }
}
