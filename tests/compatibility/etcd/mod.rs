//! The etcd API and the `quorate kv` commands, compared with etcd itself.

mod beside_etcd;
mod command_line;
