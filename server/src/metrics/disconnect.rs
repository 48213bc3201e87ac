//! Why connections end.

/// Why a connection ended. The client sees a closed socket; this is for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Disconnect {
    #[error("the client closed the connection")]
    ByClient,
    #[error("the client closed its session")]
    SessionClosed,
    #[error("the session expired")]
    SessionExpired,
    #[error("the session is unknown or expired, or the session password is wrong")]
    SessionRefused,
    #[error("the session moved to another connection")]
    SessionMoved,
    #[error("the client has seen a later zxid than this server")]
    ServerBehind,
    #[error("the TLS handshake failed")]
    NoTls,
    #[error(
        "the client uses TLS on a plaintext port: connect to secureClientPort, or set client.portUnification"
    )]
    UnexpectedTls,
    #[error(
        "the client requested a ClickHouse Keeper protocol extension that is not supported: disable use_xid_64 \
         and pass_opentelemetry_tracing_context in ClickHouse"
    )]
    KeeperHandshake,
    #[error("the client did not open a session in time")]
    HandshakeTimeout,
    #[error("the request is malformed")]
    Malformed,
    #[error("the request length is negative or exceeds jute.maxbuffer")]
    BadFrame,
    #[error("authentication failed")]
    AuthFailed,
    #[error("authentication is required, and the client sent a request before authenticating")]
    NotAuthenticated,
    #[error("the client requested a different ensemble name (ensembleAuthName)")]
    OtherEnsemble,
    #[error("the client exceeded the limit on authenticated identities per connection")]
    TooManyIdentities,
    #[error("the client is not reading its responses")]
    SlowReader,
    #[error("the client is sending a large request too slowly and is blocking other clients")]
    SlowWriter,
    #[error("the client exceeded the limit on watched paths per connection")]
    TooManyWatches,
    #[error("a response exceeds the maximum frame size")]
    ResponseTooLarge,
    #[error("socket error")]
    Socket,
    #[error("a four-letter word was answered")]
    FourLetterWord,
    #[error("the log disk is full: clients must use other servers")]
    NoSpace,
    #[error("this server has lost contact with a quorum")]
    NoQuorum,
    #[error("the state was replaced by a snapshot from another server")]
    StateReplaced,
    #[error("quorum is restored, so the read-only session is closed")]
    QuorumBack,
    #[error("the leader was lost during a reconfig: the outcome is unknown")]
    OutcomeUnknown,
    #[error(transparent)]
    OutOfService(OutOfService),
    #[error(
        "new sessions are limited: by connection_throttle_tokens, a session limit or low memory"
    )]
    Throttled,
    #[error("this server is draining: clients must use other servers")]
    Draining,
    #[error("this server is the leader and does not serve clients (leaderServes=no)")]
    LeaderServesNot,
    #[error("the server is shutting down")]
    Shutdown,
}

impl Disconnect {
    /// The reasons that metrics tell apart, by the name that they have there. All others are `other`.
    pub(crate) const LABELS: &[(Self, &str)] = &[
        (Self::ByClient, "closed_by_client"),
        (Self::SessionClosed, "session_closed"),
        (Self::SessionExpired, "session_expired"),
        (Self::SessionRefused, "session_refused"),
        (Self::SessionMoved, "session_moved"),
        (Self::ServerBehind, "server_behind"),
        (Self::HandshakeTimeout, "handshake_timeout"),
        (Self::NoTls, "tls_refused"),
        (Self::Malformed, "malformed"),
        (Self::BadFrame, "bad_frame"),
        (Self::AuthFailed, "auth_failed"),
        (Self::OtherEnsemble, "other_ensemble"),
        (Self::SlowReader, "slow_reader"),
        (Self::SlowWriter, "slow_writer"),
        (Self::TooManyWatches, "too_many_watches"),
        (Self::Socket, "socket_failed"),
        (Self::FourLetterWord, "four_letter_word"),
        (Self::NoSpace, "no_space"),
        (Self::NoQuorum, "no_quorum"),
        (Self::Shutdown, "shutdown"),
    ];
}

/// Why a server that works does not serve clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutOfService {
    #[error(
        "this server was removed from the ensemble: clients must use the other servers in their connect string"
    )]
    Removed,
    #[error(
        "this server's state differs from that of the majority: keep a copy of its dataDir, which may hold data \
         that its peers lack, then restart it with an empty dataDir"
    )]
    Differs,
}
