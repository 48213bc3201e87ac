//! Damaged files affect only the moments that need them, and a replay for one subtree is exact and bounded.

use quorate_protocol::extension::{CheckStat, ExtendedWrite};
use quorate_protocol::multi::MultiOp;
use quorate_protocol::request::SetData;
use quorate_state::Write;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::repair::history::Excerpt;
use crate::repair::history::remote::send_head;

/// An archive of the times 10 to 60, in chunks of two, with its folder.
fn three_chunks() -> (Scene, std::path::PathBuf) {
    let mut scene = Scene::new();
    let mut archiver = scene.archiver(1);
    scene.write([10, 20, 30, 40, 50, 60]);
    for applied in [2, 4, 6] {
        scene.round(&mut archiver, applied).unwrap();
    }
    let folder = archive::folder_of(scene.archive.path(), 7);
    (scene, folder)
}

#[test]
fn a_torn_last_chunk_blocks_neither_earlier_times_nor_the_overview() {
    let (scene, folder) = three_chunks();
    let last = Listing::read(&folder).unwrap().chunks[2];
    fs::write(last.path(&folder), "torn").unwrap();
    let timeline = scene.archived();
    assert_eq!(zxid_at(&timeline, 35).unwrap(), 3);
    for late in [Moment::At(45), Moment::Newest] {
        let read = timeline.read(late);
        assert!(matches!(read, Err(HistoryError::Storage(_))), "{read:?}");
    }
    let excerpt = timeline.excerpt(Moment::At(15), "/").unwrap();
    assert_eq!(excerpt.sequel.complete_to, 4);
    let chain = timeline.overview("/").unwrap().chain;
    assert!(chain.entries == 4 && !chain.problems.is_empty());
}

#[test]
fn another_chunk_or_an_older_snapshot_stands_in_for_a_damaged_one() {
    let (scene, folder) = three_chunks();
    let overlapping = Chunk {
        first: 1,
        last: 5,
        newest_ms: 50,
    };
    fs::write(overlapping.path(&folder), "torn").unwrap();
    scene.maker.snapshot();
    let snapshot = scene.store().list().unwrap().remove(0).unwrap();
    let mut bytes = vec![0; 1 << 16];
    let length = snapshot.read_at(&mut bytes, 0).unwrap();
    for kept in [3, length / 2, length - 1] {
        fs::write(folder.join(snapshots::name_upto(6)), &bytes[..kept]).unwrap();
        assert_eq!(scene.readable(&scene.archived()), Vec::from_iter(0..=6));
    }
    fs::remove_file(overlapping.path(&folder)).unwrap();
    scene.archived().verify().unwrap_err();
}

/// `/app` is set only if `/other` has its 5,000 bytes. Returns the zxid of the write that checks that.
fn dependent_write() -> (Scene, Zxid) {
    let mut scene = Scene::new();
    let maker = &mut scene.maker;
    let session = maker.open_session();
    maker.create(1, session, "/app", 0);
    maker.create(1, session, "/other", 0);
    let set = |path: &str, length| {
        MultiOp::SetData(SetData {
            path: path.to_owned(),
            data: Some(vec![0; length].into()),
            version: -1,
        })
    };
    let write = |ops| Action::Write {
        session,
        identities: Arc::new([]),
        write: Write::Multi(ops),
        advances_enabled: false,
    };
    maker.command(1, write(vec![set("/other", 5_000)]));
    maker.snapshot();
    let check = MultiOp::Extended(ExtendedWrite::CheckStat(CheckStat {
        path: "/other".to_owned(),
        version: -1,
        stat: maker.state.stat("/other").unwrap(),
    }));
    maker.command(1, write(vec![check, set("/app", 3)]));
    let zxid = maker.state.last_zxid();
    (scene, zxid)
}

#[test]
fn a_write_that_depends_on_a_value_outside_the_subtree_is_replayed_exactly() {
    let (scene, zxid) = dependent_write();
    let timeline = Timeline::of_server(&scene.folders()).unwrap();
    let state = timeline.read_below(Moment::Newest, "/app").unwrap();
    assert_eq!(state.stat("/app").unwrap().version, 1);
    let incidents = timeline.overview("/app").unwrap().incidents;
    assert_eq!(
        Vec::from_iter(incidents.iter().map(|it| it.first.zxid)),
        [zxid.0]
    );
}

#[test]
fn a_replay_ends_at_its_memory_limit_and_when_it_is_cancelled() {
    let (scene, zxid) = dependent_write();
    let stop = CancellationToken::new();
    let timeline = Timeline::of_server(&scene.folders()).unwrap();
    let timeline = timeline.limited(3_000, stop.clone());
    timeline.read_below(Moment::Before(zxid), "/app").unwrap();
    for (moment, top) in [(Moment::Before(zxid), "/other"), (Moment::Newest, "/app")] {
        let read = timeline.read_below(moment, top);
        assert!(matches!(read, Err(HistoryError::TooLarge { .. })));
    }
    timeline.overview("etcd:").unwrap();
    stop.cancel();
    timeline.overview("etcd:").unwrap_err();
}

#[test]
fn an_excerpt_counts_towards_the_memory_limit_and_a_cancelled_replay_loads_no_snapshot() {
    let (scene, zxid) = dependent_write();
    let (moment, stop) = (Moment::Before(zxid), CancellationToken::new());
    let timeline = |bytes_max| {
        let timeline = Timeline::of_server(&scene.folders()).unwrap();
        timeline.limited(bytes_max, stop.clone())
    };
    timeline(9_000).read_below(moment, "/other").unwrap();
    let excerpt = timeline(9_000).excerpt(moment, "/other");
    assert!(matches!(excerpt, Err(HistoryError::TooLarge { .. })));
    timeline(14_000).excerpt(moment, "/other").unwrap();
    stop.cancel();
    timeline(14_000).read_below(moment, "/other").unwrap_err();
}

#[test]
fn a_response_that_is_cut_short_anywhere_is_an_error() {
    let (scene, zxid) = dependent_write();
    let timeline = Timeline::of_server(&scene.folders()).unwrap();
    let mut response = b"\n\n".to_vec();
    let sent = send_head(
        timeline.excerpt(Moment::Before(zxid), "/app"),
        &mut response,
    );
    let sent = sent.unwrap().unwrap();
    sent.state.view().write(&mut response).unwrap();
    let received = Excerpt::receive(&response[..]).unwrap();
    assert_eq!(
        (received.state.digest(), received.sequel),
        (sent.state.digest(), sent.sequel)
    );
    for length in 0..response.len() {
        let received = Excerpt::receive(&response[..length]);
        assert!(matches!(received, Err(HistoryError::Transfer { .. })));
    }
}

#[test]
fn counters_are_followed_beyond_a_gap_but_are_complete_only_up_to_it() {
    let mut scene = Scene::new();
    let mut archiver = scene.archiver(1);
    let session = scene.maker.open_session();
    scene.maker.create(1, session, "/q", 0);
    scene.round(&mut archiver, 2).unwrap();
    scene.maker.create(1, session, "/q/lost", 0);
    scene.write([2_000]);
    scene.compact();
    scene.maker.create(1, session, "/q/later", 0);
    scene.round(&mut archiver, 5).unwrap();
    let excerpt = scene.archived().excerpt(Moment::Before(Zxid(3)), "/q");
    let sequel = excerpt.unwrap().sequel;
    assert_eq!((sequel.highest["/q"].counter, sequel.complete_to), (2, 2));
    assert_eq!(sequel.first_undone, None);
}
