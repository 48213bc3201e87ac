//! Code that both `commands` and `online` use. It depends on neither of them.

pub(crate) mod admin_port;
pub(crate) mod backups;
pub(crate) mod client_certificate;
pub(crate) mod files;
pub(crate) mod history_source;
pub(crate) mod holdings;
mod http;
pub(crate) mod lines;
pub(crate) mod past;
pub(crate) mod progress;
pub(crate) mod spelling;
pub(crate) mod time;
pub(crate) mod users;
