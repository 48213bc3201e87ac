//! The etcd API on real servers, under faults and with misbehaving clients.

mod chunks;
mod ensemble;
mod gateway;
mod large;
mod misuse;
mod security;
mod serving;
mod settings;
