//! What a Quorate server reports about its ensemble in the virtual znode `/zookeeper/ensemble`.

use serde::Deserialize;

use super::throttle::unthrottled;
use super::verb::*;

pub(super) const PATH: &str = "/zookeeper/ensemble";

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Ensemble {
    /// In hexadecimal.
    pub(super) id: String,
    /// `jute.maxbuffer`.
    pub(super) request_bytes_max: usize,
    pub(super) skips_acls: bool,
    /// Every member can raise a znode's versions and counter in one write.
    pub(super) advances: bool,
    #[serde(default)]
    pub(super) enforces_quotas: bool,
    /// How much more data fits into memory, if that is measured.
    pub(super) free_bytes: Option<u64>,
}

impl Ensemble {
    /// Returns `None` for ZooKeeper, and if a real znode [hides](Self::is_hidden) the virtual one.
    pub(super) async fn read(client: &Client) -> Result<Option<Self>, Error> {
        let root = client.at_root();
        match unthrottled(|| root.get(PATH)).await {
            Ok((data, stat)) if stat.czxid.0 == 0 => Ok(serde_json::from_slice(&data).ok()),
            Err(error) if error.reason().is_none() => Err(error),
            _ => Ok(None),
        }
    }

    /// Returns true if a real znode has the path. Earlier releases let any client create one.
    pub(super) async fn is_hidden(client: &Client) -> Result<bool, Error> {
        let root = client.at_root();
        match unthrottled(|| root.exists(PATH)).await {
            Err(error) if error.is(Reason::NoAuth) => Ok(true),
            stat => Ok(stat?.is_some()),
        }
    }
}
