//! The etcd API and the `quorate kv` commands, compared with etcd itself.

mod beside_etcd;
mod command_line;
mod drop_in;
mod files;
mod live_import;
mod members;
mod responses;
mod tls;
