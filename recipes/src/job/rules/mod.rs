//! The job contract as pure functions, without a clock or I/O.
//!
//! [`decide`] goes from the [`record`], the [`schedule`] and the time to a decision. The libraries for Python, Go and Java
//! repeat this module, and replay `sdk/jobs-v1.json`, which its tests generate.

/// Only the libraries for other languages have a call that leaves early. This is their reference.
#[cfg(test)]
mod cadence;
mod choice;
pub(crate) mod decide;
pub(crate) mod history;
pub(crate) mod latest;
pub(crate) mod name;
pub(crate) mod record;
pub(crate) mod schedule;
#[cfg(test)]
mod tests;
pub(crate) mod zone;

/// Returns true for a value that the stored JSON omits.
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
