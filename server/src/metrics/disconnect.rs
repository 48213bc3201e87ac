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
    #[error("the session is unknown, has expired, or the password is wrong")]
    SessionRefused,
    #[error("the session moved to another connection")]
    SessionMoved,
    #[error("the client has seen a later zxid than this server")]
    ServerBehind,
    #[error("client and server do not agree on TLS")]
    NoTls,
    #[error(
        "the client speaks TLS, and this port does not: give it the secureClientPort, or set client.portUnification"
    )]
    UnexpectedTls,
    #[error(
        "the client asks for a framing of ClickHouse Keeper's, which this server does not have: turn off use_xid_64 and pass_opentelemetry_tracing_context there"
    )]
    KeeperHandshake,
    #[error("no session was opened in time")]
    HandshakeTimeout,
    #[error("the request is malformed")]
    Malformed,
    #[error("a frame's length is negative or above jute.maxbuffer")]
    BadFrame,
    #[error("authentication failed")]
    AuthFailed,
    #[error("the client asks for something before it has authenticated, which is required")]
    NotAuthenticated,
    #[error("the client looks for an ensemble of another name")]
    OtherEnsemble,
    #[error("the client has proved more identities than one connection may have")]
    TooManyIdentities,
    #[error("the client does not read what it is sent")]
    SlowReader,
    #[error("the client is slow to bring a large request, and others wait")]
    SlowWriter,
    #[error("the client watches more paths than one connection may")]
    TooManyWatches,
    #[error("an answer does not fit a frame")]
    ResponseTooLarge,
    #[error("the socket failed")]
    Socket,
    #[error("a four-letter word was answered")]
    FourLetterWord,
    #[error("the disk of the log is full: clients find room at other servers")]
    NoSpace,
    #[error("this server has heard of no majority for too long")]
    NoQuorum,
    #[error("the state was replaced by a snapshot from another server")]
    StateReplaced,
    #[error("a majority is heard again, and the session was for reading without one")]
    QuorumBack,
    #[error("the leader was lost while it changed the members: nobody knows what became of it")]
    OutcomeUnknown,
    #[error(transparent)]
    OutOfService(OutOfService),
    #[error("more clients come at once than connection_throttle_tokens allows")]
    Throttled,
    #[error("this server is being drained, and clients go to others")]
    Draining,
    #[error("this server leads, and serves no clients (leaderServes=no)")]
    LeaderServesNot,
    #[error("the server is shutting down")]
    Shutdown,
}

impl Disconnect {
    /// The reasons that metrics tell apart, by the name that they have there. All others are `other`.
    pub const LABELS: &[(Self, &str)] = &[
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
        "this server was removed from the ensemble: clients find the others in their own configuration"
    )]
    Removed,
    #[error(
        "this server's state differs from that of the majority: copy its dataDir elsewhere, as it may have what the others lack, and start it with an empty one"
    )]
    Differs,
}
