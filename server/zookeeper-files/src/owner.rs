//! Derives a znode's kind from its `ephemeralOwner` field.
//!
//! ZooKeeper stores 0 for a persistent znode, the session ID for an ephemeral, and special values
//! for containers and TTL znodes. TTL values have the same top byte as the IDs of sessions opened
//! by server 255 (server 128 in version 3.5.3), and only a setting that is not in the files
//! distinguishes them. The snapshot's sessions therefore decide: if that server has any, TTL znodes
//! cannot have been enabled.

use std::collections::BTreeSet;

use quorate_protocol::SessionId;
use quorate_state::ZnodeKind;

const CONTAINER: i64 = i64::MIN;

/// The top byte of a TTL znode's owner, followed by two zero bytes and five bytes of milliseconds.
const TTL_SERVER: u8 = 0xff;
/// The top byte in version 3.5.3, whose TTL field is wider than any practical TTL needs.
const OLD_TTL_SERVER: u8 = 0x80;

/// The maximum TTL.
const TTL_MS_MAX: i64 = (1 << 40) - 1;

/// The sessions of a snapshot.
#[derive(Debug, Default)]
pub(crate) struct Owners {
    sessions: BTreeSet<SessionId>,
    /// The IDs of the servers that opened those sessions.
    servers: BTreeSet<u8>,
}

impl Owners {
    pub(crate) fn add(&mut self, session: SessionId) {
        self.sessions.insert(session);
        self.servers.insert(server(session.get()));
    }

    pub(crate) fn kind(&self, owner: i64) -> ZnodeKind {
        let Some(session) = SessionId::new(owner) else {
            return ZnodeKind::Persistent;
        };
        if owner == CONTAINER {
            return ZnodeKind::Container;
        }
        let server = server(owner);
        let ttl_ms = owner & 0x00ff_ffff_ffff_ffff;
        let may_be_ttl = matches!(server, TTL_SERVER | OLD_TTL_SERVER)
            && (1..=TTL_MS_MAX).contains(&ttl_ms)
            && !self.servers.contains(&server);
        if may_be_ttl && !self.sessions.contains(&session) {
            return ZnodeKind::Ttl(ttl_ms);
        }
        ZnodeKind::Ephemeral(session)
    }
}

/// Returns ZooKeeper's owner value for a kind of znode. TTLs are clamped to ZooKeeper's maximum.
pub(crate) fn owner_of(kind: ZnodeKind) -> i64 {
    match kind {
        ZnodeKind::Persistent => 0,
        ZnodeKind::Ephemeral(session) => session.get(),
        ZnodeKind::Container => CONTAINER,
        ZnodeKind::Ttl(ttl_ms) => (i64::from(TTL_SERVER) << 56) | ttl_ms.clamp(1, TTL_MS_MAX),
    }
}

fn server(session: i64) -> u8 {
    session.to_be_bytes()[0]
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: i64 = 0xff00_0000_0000_03e8_u64.cast_signed();
    const OLD_TTL: i64 = 0x8000_0000_0000_03e8_u64.cast_signed();
    /// Sessions opened by server 255: one in 2024, and one a second after its machine booted.
    const SESSION_255: i64 = 0xff90_1234_5678_0000_u64.cast_signed();
    const YOUNG_SESSION_255: i64 = 0xff00_0000_03e8_0000_u64.cast_signed();

    fn ephemeral(id: i64) -> ZnodeKind {
        ZnodeKind::Ephemeral(SessionId::new(id).expect("it is not 0"))
    }

    #[test]
    fn the_owner_determines_the_znode_kind() {
        for (sessions, owner, kind) in [
            (&[][..], 0, ZnodeKind::Persistent),
            (&[], i64::MIN, ZnodeKind::Container),
            (&[], TTL, ZnodeKind::Ttl(1000)),
            (&[], OLD_TTL, ZnodeKind::Ttl(1000)),
            (&[7], 7, ephemeral(7)),
            (&[], 7, ephemeral(7)),
            (&[], SESSION_255, ephemeral(SESSION_255)),
            (
                &[YOUNG_SESSION_255],
                YOUNG_SESSION_255,
                ephemeral(YOUNG_SESSION_255),
            ),
            // Another session from that server shows that TTL znodes were not enabled.
            (
                &[SESSION_255],
                YOUNG_SESSION_255,
                ephemeral(YOUNG_SESSION_255),
            ),
        ] {
            let mut owners = Owners::default();
            for id in sessions {
                owners.add(SessionId::new(*id).expect("it is not 0"));
            }
            assert_eq!(owners.kind(owner), kind, "{owner:#x}");
        }
    }

    #[test]
    fn owner_of_round_trips_and_clamps_ttls() {
        for owner in [0, i64::MIN, TTL, 7, SESSION_255] {
            assert_eq!(owner_of(Owners::default().kind(owner)), owner);
        }
        assert_eq!(owner_of(ZnodeKind::Ttl(i64::MAX)) & TTL_MS_MAX, TTL_MS_MAX);
    }
}
