//! One verb, one file.

pub(crate) mod admin;
pub(crate) mod admin_port;
pub(crate) mod bootstrap;
pub(crate) mod certs;
pub(crate) mod check;
pub(crate) mod completions;
pub(crate) mod container;
mod descriptors;
pub(crate) mod dev;
pub(crate) mod etcd;
pub(crate) mod export;
pub(crate) mod files;
pub(crate) mod history_source;
mod holdings;
pub(crate) mod import;
pub(crate) mod lines;
pub(crate) mod log;
pub(crate) mod manual;
pub(crate) mod past;
pub(crate) mod progress;
pub(crate) mod recover;
pub(crate) mod serve;
pub(crate) mod snapshot;
pub(crate) mod time;
pub(crate) mod zkserver;
