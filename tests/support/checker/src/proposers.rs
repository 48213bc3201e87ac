//! Which connection of a client's is which of a server's.

use std::collections::BTreeMap;

use crate::history::{History, Origin};

/// Who proposed for each of a session's connections, where it can only have been one. `attached` is who
/// was given the session by the log. A client gets it with one connection after the other, which is the
/// order that they have there; some of those in the log are of answers that were lost.
pub(crate) fn of_session(
    history: &History,
    session: i64,
    attached: &[Origin],
) -> BTreeMap<u32, Origin> {
    let of_session = history.sessions.iter().filter(|it| it.session == session);
    let mut grants: Vec<_> = of_session.filter(|it| it.step.is_grant()).collect();
    grants.sort_by_key(|grant| grant.at);
    if grants.windows(2).any(|pair| pair[1].from < pair[0].at) {
        return BTreeMap::new();
    }
    // The first that each can have been, from the front, and the last, from the back.
    let mut from_front = attached.iter().enumerate();
    let mut from_back = attached.iter().enumerate().rev();
    let first = grants.iter();
    let first = first.map(|grant| from_front.find(|(_, it)| it.server == grant.server));
    let last = grants.iter().rev();
    let last = last.map(|grant| from_back.find(|(_, it)| it.server == grant.server));
    let (Some(first), Some(last)) = (
        first.collect::<Option<Vec<_>>>(),
        last.collect::<Option<Vec<_>>>(),
    ) else {
        return BTreeMap::new();
    };
    let places = first.into_iter().zip(last.into_iter().rev()).zip(&grants);
    places
        .filter(|((first, last), _)| first.0 == last.0)
        .map(|(((_, origin), _), grant)| (grant.connection, *origin))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{SessionRecord, SessionStep};

    fn origin(server: u64, connection: u64) -> Origin {
        Origin {
            server,
            connection,
            sequence: 0,
        }
    }

    /// The session was granted by these servers, one after the other.
    fn granted_by(servers: &[u64]) -> History {
        let records = servers
            .iter()
            .zip(1..)
            .map(|(server, number)| SessionRecord {
                client: 1,
                connection: number,
                server: *server,
                session: 7,
                from: u64::from(number) * 10,
                at: u64::from(number) * 10 + 5,
                step: SessionStep::Resumed {
                    timeout_ms: 1,
                    seen: 0,
                },
            });
        History {
            sessions: records.collect(),
            ..History::default()
        }
    }

    #[test]
    fn connections_are_told_by_the_order_in_which_they_were_given_the_session() {
        let attached = [origin(1, 10), origin(2, 20), origin(3, 30), origin(2, 40)];
        let all = of_session(&granted_by(&[1, 2, 3, 2]), 7, &attached);
        assert_eq!(all.len(), 4);
        assert_eq!((all[&2], all[&4]), (attached[1], attached[3]));
        // One answer was lost: either may be the one that came.
        let some = of_session(&granted_by(&[1, 2]), 7, &attached);
        assert_eq!(some, [(1, attached[0])].into());
        assert!(of_session(&granted_by(&[4]), 7, &attached).is_empty());
    }
}
