//! The peak memory of operations on a whole store, and what its quota holds.

use quorate_etcd::client::Code;
use quorate_tests::this_test::{say, until};

use super::*;

const KEYS: usize = 60_000;
const KEY_BYTES: usize = 300;
const TOMBSTONE_BYTES: usize = 120;
/// Buffers, threads, and code that runs for the first time.
const SLACK_BYTES: usize = 5 * MIB;

/// A server whose keys all have the lease 7.
fn filled() -> Scene {
    let scene = Scene::new(without_retention(servers(1)));
    scene.grant(7).unwrap();
    scene.put_all(0..KEYS, |n| PutRequest {
        lease: 7,
        ..put(n, KEY_BYTES, 10)
    });
    scene
}

/// Fails if `work` raises the server's resident memory by more than `bytes_max` at any moment.
fn assert_peak(scene: &Scene, bytes_max: usize, work: impl FnOnce()) {
    // This resets the peak; see proc(5).
    let pid = scene.ensemble.pid(1).unwrap();
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5").unwrap();
    let before = scene.memory("VmRSS");
    work();
    let growth = scene.memory("VmHWM").saturating_sub(before);
    say(&format!("{growth} bytes, of at most {bytes_max}"));
    assert!(growth <= bytes_max, "{growth} bytes");
}

#[test]
fn a_large_delete_takes_only_its_tombstones_and_a_compaction_returns_the_memory() {
    let scene = Scene::new(without_retention(servers(1)));
    let empty = scene.memory("RssAnon");
    scene.put_all(0..KEYS, |n| put(n, KEY_BYTES, 10));
    let (full, bytes_max) = (scene.memory("VmRSS"), KEYS * TOMBSTONE_BYTES + SLACK_BYTES);
    assert_peak(&scene, bytes_max, || {
        scene.delete_keys().unwrap();
    });
    let scene = scene.restarted();
    assert!(scene.memory("VmHWM") <= full + bytes_max + SLACK_BYTES);
    let revision = scene.gateway.put("a", "1");
    let compaction = CompactionRequest {
        revision,
        physical: true,
    };
    assert_peak(&scene, SLACK_BYTES, || {
        scene.write(COMPACT, &compaction).unwrap();
    });
    until(|| {
        let kept = scene.memory("RssAnon").saturating_sub(empty);
        (kept < 2 * SLACK_BYTES).then_some(()).ok_or(kept)
    });
}

#[test]
fn revoking_a_lease_takes_only_the_tombstones_of_its_keys() {
    let scene = filled();
    assert_peak(&scene, KEYS * TOMBSTONE_BYTES + SLACK_BYTES, || {
        scene.write(REVOKE, &LeaseId { id: 7 }).unwrap();
    });
}

#[test]
fn a_snapshot_for_etcd_is_streamed() {
    let scene = filled();
    let save = async {
        let path = "/etcdserverpb.Maintenance/Snapshot";
        let mut stream = scene
            .client
            .stream::<SnapshotResponse>(path, &Empty {})
            .await
            .unwrap();
        let mut bytes = 0;
        loop {
            let chunk = stream.next().await.unwrap();
            bytes += chunk.blob.len();
            if chunk.remaining_bytes == 0 {
                break;
            }
        }
        assert!(bytes > KEYS * KEY_BYTES);
    };
    assert_peak(&scene, SLACK_BYTES, || scene.runtime.block_on(save));
}

#[test]
fn a_quota_like_etcds_holds_more_small_keys_than_etcd_on_replicas_with_any_setting() {
    const QUOTA_BYTES: usize = 500_000;
    /// The key and the value, and the least that etcd adds: a page element, the revision and five field headers.
    const ETCD_BYTES_MIN: usize = 24 + 13 + 16 + 17 + 10;
    let mut ensemble = servers(3).with("etcd.quotaBytes", &QUOTA_BYTES.to_string());
    let mut lines = ensemble.member_lines(&ensemble.ids());
    lines.push("etcd.quotaLikeEtcd=true".to_owned());
    ensemble.set_lines(1, Some(lines));
    let scene = Scene::new(ensemble);
    let fitting = QUOTA_BYTES / ETCD_BYTES_MIN;
    scene.put_all(0..fitting, |n| put(n, 24, 13));
    assert!(scene.metric("etcd_mvcc_db_total_size_in_bytes") < QUOTA_BYTES);
    assert!(
        Gateway::of(&scene.ensemble, 2)
            .get(&format!("k{:023}", fitting - 1))
            .is_some()
    );
    let refusal = (fitting..2 * fitting).find_map(|n| scene.write(PUT, &put(n, 24, 13)).err());
    assert_eq!(refusal.unwrap().code(), Code::ResourceExhausted);
    assert!(scene.metric("etcd_mvcc_db_total_size_in_bytes") <= QUOTA_BYTES);
}

/// The response would fit the budget, but the list that it is built from does not.
#[test]
fn the_list_of_a_leases_keys_is_charged_before_it_is_built() {
    let scene = Scene::new(servers(1).with("quorate.memoryBudgetBytes", "8388608"));
    for (lease, numbers) in [(7, 0..70_000), (8, 70_000..70_002)] {
        scene.grant(lease).unwrap();
        scene.put_all(numbers, |n| PutRequest {
            lease,
            ..put(n, 6, 0)
        });
    }
    let count = |id, keys| {
        let path = "/etcdserverpb.Lease/LeaseTimeToLive";
        scene
            .call::<LeaseTimeToLiveResponse>(path, &LeaseTimeToLiveRequest { id, keys })
            .map(|response| response.keys.len())
            .map_err(|status| status.code())
    };
    assert_eq!(count(7, true), Err(Code::ResourceExhausted));
    assert_eq!([count(7, false), count(8, true)], [Ok(0), Ok(2)]);
}
