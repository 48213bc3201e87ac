//! Everything that this crate does differently on Unix and on Windows.

#[cfg(unix)]
pub(crate) use self::unix::*;
#[cfg(not(unix))]
pub(crate) use self::windows::*;

#[cfg(unix)]
mod unix {
    /// Returns the real user ID of this process.
    pub(crate) fn user_id() -> Option<u32> {
        Some(rustix::process::getuid().as_raw())
    }

    /// Returns the effective user ID of this process.
    pub(crate) fn effective_user_id() -> Option<u32> {
        Some(rustix::process::geteuid().as_raw())
    }
}

/// Windows has no numeric user IDs.
#[cfg(not(unix))]
mod windows {
    pub(crate) fn user_id() -> Option<u32> {
        None
    }

    pub(crate) fn effective_user_id() -> Option<u32> {
        None
    }
}
