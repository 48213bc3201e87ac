//! The stored formats. The samples are from server 1 of three that had restored one backup.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::Arc;

use tempfile::TempDir;

use super::ledger::{LedgerDir, Stored};
use crate::membership::bootstrap::rules::ballot::{Ballot, Record};
use crate::membership::bootstrap::rules::origin::{Kind, Origin, Source};
use crate::storage::file::RealDisk;
use crate::storage::{DataDir, StorageError};

const LEDGER: &[u8] = include_bytes!("samples/ledger-1");
const IDENTITY: &[u8] = include_bytes!("samples/identity-1");
const ENSEMBLE: u64 = 0x89e8_ef33_0e89_561e;
const INCARNATION: u64 = 0x1a2c_4d6c_7085_0e5c;

fn origin() -> Origin {
    Source::complete(Kind::Backup, 0x4199_427a_bfbb_477b, 1).origin
}

fn load(bytes: &[u8]) -> Result<Option<Stored>, StorageError> {
    let data = TempDir::new().unwrap();
    let dir = LedgerDir::on(Arc::new(RealDisk), data.path());
    fs::create_dir(dir.path()).unwrap();
    fs::write(dir.path().join("ledger"), bytes).unwrap();
    dir.load()
}

#[test]
fn a_ledger_of_version_1_opens() {
    let stored = load(LEDGER).unwrap().unwrap();
    let ballot = Ballot {
        round: 1,
        server: 1,
    };
    let record = Record {
        ensemble: ENSEMBLE,
        origin: origin(),
        voters: BTreeSet::from([1, 2, 3]),
        founders: BTreeMap::from([(1, INCARNATION), (2, 0x1a2c_4d6c_6bc6_2d2e)]),
    };
    assert_eq!(stored.ledger.incarnation, INCARNATION);
    assert_eq!(stored.ledger.promised, ballot);
    assert_eq!(stored.ledger.accepted, Some((ballot, record)));
    assert_eq!(stored.continued.ensembles, [0x7371_75f5_a8c9_b629, 0, 0, 0]);
}

#[test]
fn a_truncated_or_changed_ledger_is_refused() {
    for at in 0..LEDGER.len() {
        let mut changed = LEDGER.to_vec();
        changed[at] ^= 1;
        for bytes in [&changed[..], &LEDGER[..at]] {
            let loaded = load(bytes);
            let is_damaged = matches!(loaded, Err(StorageError::Damaged { .. }));
            assert!(is_damaged, "byte {at}: {loaded:?}");
        }
    }
}

#[test]
fn a_ledger_of_a_later_release_is_refused_as_such() {
    let mut bytes = LEDGER[..LEDGER.len() - 4].to_vec();
    bytes[8] = 2;
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    let loaded = load(&bytes);
    assert!(
        matches!(loaded, Err(StorageError::NewerFormat { found: 2, .. })),
        "{loaded:?}"
    );
}

#[test]
fn an_identity_with_an_origin_opens() {
    let data = TempDir::new().unwrap();
    fs::write(data.path().join("identity"), IDENTITY).unwrap();
    let dir = DataDir::open(data.path(), data.path()).unwrap();
    let identity = dir.identity().unwrap();
    assert_eq!(
        (identity.cluster, identity.incarnation),
        (ENSEMBLE, INCARNATION)
    );
    assert_eq!(dir.origin().and_then(Origin::from_stored), Some(origin()));
}

/// The sample is from a server that was restored from a backup, and then recovered.
#[test]
fn an_identity_with_a_copied_ancestor_opens() {
    let data = TempDir::new().unwrap();
    let sample = include_bytes!("samples/identity-copies");
    fs::write(data.path().join("identity"), sample).unwrap();
    let continued = DataDir::open(data.path(), data.path()).unwrap().continued();
    let ancestors = continued.ancestors();
    let is_copied = ancestors.map(|(id, bit)| (id, continued.copies & bit > 0));
    let (restored, original) = (0xdbeb_df56_b714_914d, 0x8ff1_b775_489f_d0e2);
    assert!(is_copied.eq([(restored, false), (original, true)]));
}

/// `identity-single` is from a standalone server.
#[test]
fn an_identity_records_whether_its_ensemble_has_had_a_single_voter() {
    let single: &[u8] = include_bytes!("samples/identity-single");
    for (sample, was_single) in [(single, true), (IDENTITY, false)] {
        let data = TempDir::new().unwrap();
        fs::write(data.path().join("identity"), sample).unwrap();
        let dir = DataDir::open(data.path(), data.path()).unwrap();
        assert_eq!(dir.continued().was_single, was_single);
    }
}
