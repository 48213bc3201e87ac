//! The limits of the etcd port, as the log names them.

use quorate_server::system::excess::{FIXED, Limit};

const TOO_LARGE: &str = "the etcd request is too large";

pub(crate) static REQUEST: Limit = Limit::new(TOO_LARGE, "bytes", "etcd.requestBytesMax");
pub(crate) static IMPORT: Limit = Limit::new(TOO_LARGE, "bytes of an import", FIXED);
pub(crate) static DECOMPRESSED: Limit = Limit::new(
    TOO_LARGE,
    "bytes or more after decompression",
    "derived from etcd.requestBytesMax",
);
pub(crate) static JSON: Limit = Limit::new(
    TOO_LARGE,
    "bytes of JSON",
    "derived from etcd.requestBytesMax",
);
pub(crate) static DECODED: Limit = Limit::new(
    TOO_LARGE,
    "bytes in memory",
    "derived from etcd.requestBytesMax and etcd.txnOpsMax",
);
pub(crate) static WEBSOCKET_MESSAGE: Limit = Limit::new(
    TOO_LARGE,
    "bytes in a WebSocket message",
    "derived from etcd.requestBytesMax; not configurable for streams and unauthorized clients",
);
pub(crate) static HEAD: Limit = Limit::new(
    "the etcd request has too many or too large headers",
    "bytes",
    FIXED,
);
pub(crate) static TXN_OPS: Limit = Limit::new(
    "the etcd transaction is too large",
    "operations",
    "etcd.txnOpsMax",
);
pub(crate) static WATCHES: Limit = Limit::new("too many etcd watches", "on this server", FIXED);
