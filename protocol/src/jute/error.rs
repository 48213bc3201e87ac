//! Why bytes are no jute record, or a value has no jute encoding.

use std::fmt::Display;

/// An error from encoding or decoding jute.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The input ended inside a record.
    #[error("the record ends early: {needed} more bytes expected, {left} left")]
    Truncated {
        /// The number of bytes that the next item needs.
        needed: usize,
        /// The number of bytes remaining.
        left: usize,
    },
    /// A string or buffer length below -1.
    #[error("length {0} is negative")]
    NegativeLength(i32),
    /// A null where the record allows none.
    #[error("null where a value is required")]
    UnexpectedNull,
    /// More elements than an `i32` can count.
    #[error("{0} elements do not fit a jute length")]
    TooLong(usize),
    /// A serde type without a jute encoding.
    #[error("jute has no encoding for {0}")]
    Unsupported(&'static str),
    /// A value was decoded but is not valid for its type.
    #[error("{0}")]
    Invalid(String),
}

impl serde::ser::Error for Error {
    fn custom<T: Display>(message: T) -> Self {
        Self::Invalid(message.to_string())
    }
}

impl serde::de::Error for Error {
    fn custom<T: Display>(message: T) -> Self {
        Self::Invalid(message.to_string())
    }
}
