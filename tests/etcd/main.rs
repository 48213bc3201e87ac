//! etcd's API on real servers: beside etcd itself, which has to answer the same; under faults; and misused.

mod beside_etcd;
mod command_line;
mod ensemble;
mod gateway;
mod trouble;
