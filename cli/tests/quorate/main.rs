//! The `quorate` binary, as its user sees it.

mod bootstrap;
mod certs;
mod command_line;
mod configuration;
mod container;
mod dev;
mod ending;
mod ensemble_of_one_machine;
mod etcd;
mod lines;
mod log_entries;
mod log_file;
mod lone;
mod offline;
mod recover;
mod run;
mod sample_etcd;
mod samples;
mod serve;
mod snapshot;
mod supervisor;
mod takeover;
mod tutorial;
mod undo;
mod zkserver;
