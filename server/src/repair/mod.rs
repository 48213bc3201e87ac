//! A server's files, when it does not run or has never run: how a history begins, what ZooKeeper has left, copies,
//! and what is wrong with them.

pub mod backup;
pub(crate) mod etcd_takeover;
pub mod founding;
pub mod history;
pub mod offline;
pub mod takeover;
