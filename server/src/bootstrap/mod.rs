//! How an ensemble begins: empty, from ZooKeeper's or etcd's data, from a backup or by recovery. Also how it tells its own
//! servers from those of other ensembles.
//!
//! | Part | Job | Layer |
//! | --- | --- | --- |
//! | [`rules`] | The decisions, as pure functions | `membership` |
//! | [`contact`] | What servers that share no ensemble report to each other | `membership` |
//! | [`files`] | Migration, restore, recovery, markers and the ledger | `repair` |
//! | [`start`] | Takes a server from its directories to data that Raft can run with | `server` |
//! | [`founder`] | Executes the steps of a bootstrap | `server` |

pub mod contact;
pub mod files;
pub(crate) mod founder;
pub(crate) mod rules;
pub(crate) mod start;
