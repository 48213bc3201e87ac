//! The `quorate` binary, as its user sees it.

mod bootstrap;
mod certs;
mod command_line;
mod configuration;
mod container;
mod cron;
mod dev;
mod encoding;
mod ending;
mod ensemble_of_one_machine;
#[expect(unreachable_pub, reason = "the harness exports these functions")]
#[path = "../../../tests/support/harness/environment.rs"]
mod environment;
mod etcd;
mod fixture;
mod https;
mod isolation;
mod jobs;
mod lines;
mod lock;
mod log_entries;
mod log_file;
mod lone;
mod names;
mod offline;
mod periods;
mod recover;
mod round_trips;
mod run;
mod sample_etcd;
mod samples;
mod serve;
mod set_aside;
mod snapshot;
mod supervisor;
mod takeover;
mod tokens;
mod tutorial;
mod undo;
mod users;
mod zkserver;
