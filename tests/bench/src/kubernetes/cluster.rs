//! The model of a Kubernetes cluster: its objects, their keys, and how often they are written.

use anyhow::Result;
use bytes::Bytes;

use crate::etcd::channel::Channel;
use crate::etcd::fill::fill;

pub(super) const REGISTRY: &str = "/registry/";
pub(super) const PODS: &str = "/registry/pods/";
const LEASES: &str = "/registry/leases/kube-node-lease/";
const NAMESPACES: usize = 1_000;
const LEASE_BYTES: usize = 400;
/// A kubelet renews its node's lease every 10 s.
const HEARTBEAT_SECONDS: f64 = 10.0;
/// One pod update per five heartbeats is 100 a second with 5,000 nodes.
pub(super) const HEARTBEATS_PER_POD_UPDATE: u32 = 5;
/// Nodes and pods of the largest cluster that Kubernetes supports, and of a very large hosted cluster.
const REFERENCES: [(usize, usize); 2] = [(5_000, 150_000), (100_000, 900_000)];

/// Returns the number of pods, on the straight lines from an empty cluster through the references.
pub(super) fn pods(nodes: usize) -> usize {
    let [(small_nodes, small_pods), (large_nodes, large_pods)] = REFERENCES;
    match nodes.checked_sub(small_nodes) {
        None => nodes * small_pods / small_nodes,
        Some(more) => small_pods + more * (large_pods - small_pods) / (large_nodes - small_nodes),
    }
}

/// Returns the rate of heartbeats and pod updates together.
pub(super) fn writes_per_second(nodes: usize) -> f64 {
    let heartbeats = nodes as f64 / HEARTBEAT_SECONDS;
    heartbeats + heartbeats / f64::from(HEARTBEATS_PER_POD_UPDATE)
}

/// All objects of one resource.
#[derive(Debug)]
pub(super) struct Objects {
    pub(super) key: fn(usize) -> Bytes,
    pub(super) value_bytes: usize,
    /// The revision at which each object was last written, or `None` while a write to it is in flight.
    pub(super) revisions: Vec<Option<i64>>,
}

impl Objects {
    async fn grow(&mut self, channel: &Channel, count: usize) -> Result<()> {
        let added = fill(
            channel,
            self.revisions.len()..count,
            self.key,
            self.value_bytes,
        )
        .await?;
        self.revisions.extend(added.into_iter().map(Some));
        Ok(())
    }
}

/// What the store contains.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) leases: Objects,
    pub(super) pods: Objects,
}

impl Cluster {
    pub(super) fn empty(pod_bytes: usize) -> Self {
        let objects = |key, value_bytes| Objects {
            key,
            value_bytes,
            revisions: Vec::new(),
        };
        Self {
            leases: objects(lease_key, LEASE_BYTES),
            pods: objects(pod_key, pod_bytes),
        }
    }

    pub(super) fn nodes(&self) -> usize {
        self.leases.revisions.len()
    }

    /// Adds the objects that a cluster of `nodes` has in addition.
    pub(super) async fn grow(&mut self, channel: &Channel, nodes: usize) -> Result<()> {
        self.leases.grow(channel, nodes).await?;
        self.pods.grow(channel, pods(nodes)).await
    }
}

fn lease_key(number: usize) -> Bytes {
    format!("{LEASES}node-{:016x}", scatter(number)).into()
}

fn pod_key(number: usize) -> Bytes {
    let namespace = number % NAMESPACES;
    format!(
        "{PODS}namespace-{namespace:03}/pod-{:016x}",
        scatter(number)
    )
    .into()
}

/// Makes the order of keys unrelated to the order of their creation. The factor is odd, so no two numbers collide.
fn scatter(number: usize) -> u64 {
    (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_model_passes_through_the_reference_clusters() {
        let nodes = [1_000, 5_000, 52_500, 100_000];
        assert_eq!(nodes.map(pods), [30_000, 150_000, 525_000, 900_000]);
        assert_eq!(
            nodes.map(writes_per_second),
            [120.0, 600.0, 6_300.0, 12_000.0]
        );
    }
}
