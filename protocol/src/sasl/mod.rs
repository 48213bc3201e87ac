//! SASL message formats and password proofs, shared by client and server.
//!
//! ZooKeeper supports [DIGEST-MD5](digest_md5); Quorate also supports [SCRAM-SHA-256](scram). The
//! caller drives the exchange, decides whether to accept it and supplies the nonces.

pub mod digest_md5;
pub mod scram;

/// The SASL service name, used by both mechanisms.
pub const SERVICE: &str = "zookeeper";

/// The maximum size of a SASL token in bytes, from RFC 2831.
pub const TOKEN_BYTES_MAX: usize = 4096;
