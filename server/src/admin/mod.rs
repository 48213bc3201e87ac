//! Status for administrators, and what they may do.

pub mod four_letter;
mod keeper;
mod listings;
#[cfg(test)]
pub(crate) mod manual;
pub mod metrics;
mod monitor;
mod peers;
pub mod samples;
mod status;
pub mod visitor;

#[cfg(feature = "http")]
pub mod access;
#[cfg(feature = "http")]
mod answers;
#[cfg(feature = "http")]
mod backup;
#[cfg(feature = "http")]
mod commands;
#[cfg(all(feature = "http", feature = "fuzzing"))]
#[doc(hidden)]
pub mod fuzzing;
#[cfg(feature = "http")]
pub mod handle;
#[cfg(feature = "http")]
mod history;
#[cfg(feature = "http")]
mod hosts;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "http")]
mod json;
#[cfg(feature = "http")]
mod limits;
#[cfg(feature = "http")]
mod locks;
#[cfg(feature = "http")]
pub mod port;
#[cfg(feature = "http")]
mod run;
#[cfg(feature = "http")]
mod sessions;
#[cfg(feature = "http")]
mod snapshot;
