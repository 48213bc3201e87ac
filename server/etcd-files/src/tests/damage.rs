//! Damaged files never cause a panic, and cause an error wherever a checksum or the structure reveals the damage.

use std::os::unix::fs::FileExt;

use super::*;

/// Calls `check` with each of the bits flipped in turn.
fn flip(path: &Path, bits: impl Iterator<Item = usize>, mut check: impl FnMut(usize)) {
    let original = fs::read(path).unwrap();
    let file = File::options().write(true).open(path).unwrap();
    for bit in bits {
        let (byte, offset) = (original[bit / 8], bit as u64 / 8);
        file.write_at(&[byte ^ 1 << (bit % 8)], offset).unwrap();
        check(bit);
        file.write_at(&[byte], offset).unwrap();
    }
}

fn written_bytes(file: &[u8]) -> usize {
    file.iter().rposition(|byte| *byte != 0).unwrap() + 1
}

#[test]
fn a_truncated_or_altered_snapshot_is_refused() {
    let sample = sample("3.7");
    let path = sample.path().join("snapshot.db");
    let file = fs::read(&path).unwrap();
    let cuts = [0, 20, 32, 512, 4096, 4128, 8192, 65_536];
    let ends = [1, 31, 33, 512, 4096, 4128].map(|cut| file.len() - cut);
    for length in cuts.into_iter().chain(ends) {
        let error = import(&file[..length]).unwrap_err();
        assert!(matches!(error, Error::Damaged { .. }), "{length}: {error}");
    }
    flip(&path, (0..file.len() * 8).rev().step_by(40_009), |bit| {
        let error = load_snapshot(&path).unwrap_err();
        assert!(error.to_string().contains("snapshot.db"), "{bit}: {error}");
    });
}

#[test]
fn a_flipped_bit_at_the_start_of_a_page_never_drops_a_version() {
    let sample = sample("3.4");
    let path = sample.path().join("restored").join(DB);
    let state = load_snapshot(&path).unwrap();
    let events = |state: &State| {
        let events = store(state).events_from(store(state).compacted() + 1);
        events.unwrap().count()
    };
    // The header and the first element of every page.
    let pages = (0..fs::read(&path).unwrap().len() * 8).step_by(4096 * 8);
    let bits = pages.flat_map(|page| page..page + 32 * 8).step_by(7);
    let mut refused = 0;
    flip(&path, bits, |bit| match load_snapshot(&path) {
        Ok(loaded) => assert_eq!(events(&loaded), events(&state), "{bit}"),
        Err(_) => refused += 1,
    });
    assert!(refused > 100, "{refused}");
}

#[test]
fn a_damaged_length_of_the_last_value_in_a_page_never_changes_the_history() {
    for version in VERSIONS {
        let sample = sample(version);
        let path = sample.path().join("restored").join(DB);
        let expected = history(&load_snapshot(&path).unwrap());
        let file = fs::read(&path).unwrap();
        // A leaf has the kind 2 and its count at byte 8. Its header and elements have 16 bytes, and end with a length.
        let lengths = file.chunks(4096).enumerate().filter_map(|(number, page)| {
            let count = usize::from(u16::from_le_bytes([page[10], page[11]]));
            (page[8..10] == [2, 0] && count > 0).then_some(number * 4096 + count * 16 + 12)
        });
        let bits = lengths.flat_map(|at| at * 8..(at + 2) * 8);
        let mut refused = 0;
        flip(&path, bits, |bit| match load_snapshot(&path) {
            Ok(loaded) => assert_eq!(history(&loaded), expected, "{version}: {bit}"),
            Err(_) => refused += 1,
        });
        assert!(refused > 0);
    }
}

#[test]
fn a_flipped_bit_in_the_wal_is_refused_or_harmless() {
    for version in VERSIONS {
        let sample = sample(version);
        let dir = sample.path().join("killed");
        let last_entry = StoppedMember::open(&dir).unwrap().last_entry();
        let path = dir.join(FIRST_WAL);
        let end = written_bytes(&fs::read(&path).unwrap()) * 8;
        let bits = (0..end).step_by(4999).chain(end - 120 * 8..end);
        flip(&path, bits, |bit| match StoppedMember::open(&dir) {
            Ok(member) => assert_eq!(member.last_entry(), last_entry, "{bit}"),
            Err(error) => assert!(matches!(error, Error::Damaged { .. }), "{bit}: {error}"),
        });
    }
}

#[test]
fn a_zeroed_sector_is_a_torn_write_only_at_the_end_of_the_wal() {
    let sample = sample("3.4");
    let dir = sample.path().join("killed");
    fs::rename(sample.path().join("early.db"), dir.join(DB)).unwrap();
    let last_entry = StoppedMember::open(&dir).unwrap().last_entry();
    let file = fs::read(dir.join(FIRST_WAL)).unwrap();
    let last_sector = (written_bytes(&file) - 200) / 512 * 512;
    for start in (0..last_sector).step_by(512).rev().take(30) {
        let mut changed = file.clone();
        changed[start..start + 512].fill(0);
        fs::write(dir.join(FIRST_WAL), &changed).unwrap();
        assert!(matches!(load(&dir), Err(Error::Damaged { .. })), "{start}");
        changed[start..].fill(0);
        fs::write(dir.join(FIRST_WAL), &changed).unwrap();
        assert!(StoppedMember::open(&dir).unwrap().last_entry() < last_entry);
    }
    fs::write(dir.join(FIRST_WAL), &file[..last_sector + 1]).unwrap();
    assert!(matches!(load(&dir), Err(Error::Damaged { .. })));
}

#[test]
fn a_damaged_snap_file_is_refused_where_it_has_the_members() {
    let sample = sample("3.4");
    let dir = sample.path().join("restored");
    let path = dir.join("member/snap/0000000000000001-0000000000000001.snap");
    let bits = (0..fs::read(&path).unwrap().len() * 8).step_by(997);
    flip(&path, bits, |bit| {
        assert!(matches!(load(&dir), Err(Error::Damaged { .. })), "{bit}");
    });
}
