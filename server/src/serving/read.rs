//! The entry to the read path for every read that must be up to date and can await that.
//!
//! A ZooKeeper connection cannot, because it continues with later requests. It queues a waiter for the same rounds of read
//! indexes (`raft/read_index.rs`).

use super::node::Node;

impl Node {
    /// Waits until this server has applied everything that was committed before the call, however long that takes. Cancel safe.
    pub(crate) async fn catch_up(&self) {
        self.until_it_serves().await;
        let zxid = self.consensus.next_read_index().await;
        self.replica.reach(zxid).await;
    }
}
