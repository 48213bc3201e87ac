//! The released names in [`crate::metrics`] that depend on higher layers.
//!
//! The names in `consensus` are in `raft/compat.rs` and `compat/consensus.rs`. `tests/released_api.rs` uses the deprecated ones.
#![expect(deprecated, reason = "the deprecated items refer to each other")]

pub use super::commands::makes_sequential;
use crate::metrics::Metrics;

/// The role of a server in its ensemble.
#[deprecated(note = "use `Metrics::set_role`")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    Alone,
    Leads,
    Follows,
    /// There is no leader.
    Searches,
}

impl Metrics {
    /// Records the role of this server.
    #[deprecated(note = "use `Metrics::set_role`")]
    pub fn set_standing(&self, standing: Standing) {
        self.set_role(standing == Standing::Leads, standing == Standing::Follows);
    }
}

/// The former place of the metrics port. It had no public items.
#[deprecated(note = "moved to `admin::metrics::port`")]
pub mod port {}

/// The former place of [`crate::admin::metrics::prometheus`].
#[deprecated(note = "moved to `admin::metrics::prometheus`")]
pub mod prometheus {
    use crate::admin::metrics::prometheus::{self, Wanted};
    use crate::serving::services::Services;

    /// The media type of the text that [`render`] returns.
    pub const CONTENT_TYPE: &str = prometheus::CONTENT_TYPE;

    /// Renders all metrics of a server. Call it on a thread that may block.
    pub fn render(server: &Services) -> String {
        prometheus::render(server, &Wanted::default())
    }
}
