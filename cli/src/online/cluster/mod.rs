//! The servers, their sessions, and how well they do.

pub(super) mod admin;
mod clients;
mod connections;
mod digests;
mod enforcement;
#[cfg(feature = "fuzzing")]
pub(super) mod fuzzing;
pub(super) mod glance;
pub(super) mod health;
mod lag;
pub(super) mod limits;
mod member;
pub(super) mod membership;
pub(super) mod perf;
mod screen;
pub(super) mod sessions;
pub(super) mod status;
mod survey;
mod tolerance;
pub(super) mod top;
mod usage;
mod words;

pub(super) use self::clients::clients;
pub(super) use self::enforcement::unenforced_quotas;
pub(super) use self::tolerance::assess;
pub(super) use self::words::hexadecimal;
