//! The released view of a running server's parts.

pub use super::trace_mask::TRACE_MASK_DEFAULT;
pub use crate::compat::services::Services;
