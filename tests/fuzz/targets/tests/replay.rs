//! Runs every fuzz target without a fuzzer on its seeds and saved corpus, both unchanged and
//! randomly mutated.

use std::fs;
use std::panic::{catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};

use quorate_fuzz_targets::{ALL, Target, foreign_files, pack, unpack};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// The number of mutated inputs per target, chosen so that the test takes a few seconds.
const CHANGED: u32 = 5_000;
/// A fixed seed, so that the mutations are reproducible.
const SEED: u64 = 1;

fn seeds_of(target: &Target) -> Vec<(PathBuf, Vec<u8>)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../seeds")
        .join(target.name);
    // Not every target has seed files.
    let mut seeds: Vec<_> = fs::read_dir(&folder)
        .into_iter()
        .flatten()
        .map(|entry| entry.expect("it can be listed").path())
        .map(|path| {
            let seed = fs::read(&path).expect("it can be read");
            (path, seed)
        })
        .collect();
    seeds.sort();
    seeds
}

fn pack_of(target: &Target) -> Vec<u8> {
    let file = format!("../seeds/{}.pack", target.name);
    // Not every target has a pack.
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join(file)).unwrap_or_default()
}

#[test]
fn saved_corpus_passes_every_target() {
    for target in ALL {
        let packed = pack_of(&target);
        let inputs = unpack(&packed).expect("a pack is whole");
        assert!(!inputs.is_empty() || !seeds_of(&target).is_empty());
        for (number, input) in inputs.into_iter().enumerate() {
            // Printed only if what follows panics.
            println!("{}: {number} of the pack", target.name);
            (target.check)(input);
        }
    }
}

#[test]
fn pack_round_trips_and_unpack_rejects_truncated_input() {
    let inputs = [b"a".to_vec(), Vec::new(), vec![7; 300]];
    let packed = pack(&inputs).expect("they are short");
    assert_eq!(unpack(&packed).expect("it is whole"), inputs);
    assert_eq!(unpack(&packed[..packed.len() - 1]), None);
    assert_eq!(unpack(&packed[..3]), None);
}

#[test]
fn seeds_pass_every_target() {
    for target in ALL {
        for (path, seed) in seeds_of(&target) {
            // Printed only if what follows panics.
            println!("{}: {}", target.name, path.display());
            (target.check)(&seed);
        }
    }
}

/// A target that framed its input wrongly would only ever test the first error.
#[test]
fn the_files_of_real_etcd_and_zookeeper_are_accepted_by_their_targets() {
    let seeds = Path::new(env!("CARGO_MANIFEST_DIR")).join("../seeds");
    let seed = |name: &str| fs::read(seeds.join(name)).expect("the seed exists");
    let accepted = [
        foreign_files::etcd_database(&seed("etcd_database/etcd-3.7")),
        foreign_files::etcd_wal(&seed("etcd_wal/etcd-3.7")),
        foreign_files::zookeeper_log(&seed("zookeeper_log/zookeeper-3.8")),
    ];
    assert_eq!(accepted, [Some(true); 3]);
    for name in ["plain", "gzip", "snappy"] {
        assert_eq!(
            foreign_files::zookeeper_snapshot(&seed(&format!("zookeeper_snapshot/{name}"))),
            Some(true),
            "{name}"
        );
    }
}

#[test]
fn input_without_a_header_counts_for_no_target() {
    let counts = |target: &&Target| (target.check)(b"") || (target.check)(&[0x7f; 64]);
    let counting: Vec<&str> = ALL.iter().filter(counts).map(|it| it.name).collect();
    assert!(counting.is_empty(), "{counting:?}");
}

#[test]
fn cli_value_runs_the_value_parsers_but_accepts_no_plain_text_or_user() {
    let counts = |text: &str| quorate_fuzz_targets::cli::cli_value(text.as_bytes());
    for text in ["grace=5s", "at=10m ago", "bytes=10k", "count=-1"] {
        assert!(counts(text), "{text}");
    }
    for text in ["grace=soon", "path=/a", "user=0:0"] {
        assert!(!counts(text), "{text}");
    }
}

/// A short fuzzing campaign, with random instead of coverage-guided mutation. A target that counts none of its inputs has
/// fallen behind its format.
#[test]
fn mutated_inputs_pass_every_target() {
    for target in ALL {
        let packed = pack_of(&target);
        let mut inputs = unpack(&packed).expect("a pack is whole");
        let seeds = seeds_of(&target);
        inputs.extend(seeds.iter().map(|(_, seed)| seed.as_slice()));
        let mut rng = StdRng::seed_from_u64(SEED);
        let mut counted = 0;
        for number in 0..CHANGED {
            let input = changed(&inputs, target.input_bytes_max, &mut rng);
            let is_counted = catch_unwind(|| (target.check)(&input)).unwrap_or_else(|panic| {
                println!("{}: number {number}: {input:02x?}", target.name);
                resume_unwind(panic)
            });
            counted += u32::from(is_counted);
        }
        println!("{}: {counted} of {CHANGED} count", target.name);
        assert!(counted > 0);
    }
}

/// Returns one of `inputs` after one to four mutations of kinds that often break decoders: flipped
/// bits, extreme lengths and counts, and ranges that are removed, duplicated or taken from another
/// input.
fn changed(inputs: &[&[u8]], bytes_max: usize, rng: &mut StdRng) -> Vec<u8> {
    let any = |rng: &mut StdRng| inputs.choose(rng).map_or(&[][..], |input| *input);
    let mut input = any(rng).to_vec();
    for _ in 0..rng.random_range(1..=4) {
        let at = rng.random_range(0..=input.len());
        let end = rng.random_range(at..=input.len());
        match rng.random_range(0..6) {
            0 => input.truncate(at),
            1 => drop(input.drain(at..end)),
            2 => input.extend_from_within(at..end),
            3 => {
                let other = any(rng);
                let from = rng.random_range(0..=other.len());
                input.splice(at..end, other[from..].iter().copied());
            }
            4 => {
                let limits = [-1, 0, 1, i32::MIN, i32::MAX, 0x10_0000];
                let length = limits[rng.random_range(0..limits.len())].to_be_bytes();
                let end = input.len().min(at + length.len());
                input.splice(at..end, length);
            }
            _ => {
                if let Some(byte) = input.get_mut(at) {
                    *byte ^= 1 << rng.random_range(0..8);
                }
            }
        }
        input.truncate(bytes_max);
    }
    input
}

#[test]
fn every_target_has_a_binary_and_no_binary_is_without_a_target() {
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("../Cargo.toml");
    let manifest = fs::read_to_string(manifest).expect("it is there");
    let binaries: Vec<&str> = manifest
        .lines()
        .filter_map(|line| {
            line.strip_prefix("path = \"fuzz_targets/")?
                .strip_suffix(".rs\"")
        })
        .collect();
    let targets: Vec<&str> = ALL.iter().map(|target| target.name).collect();
    assert_eq!(binaries, targets);
}

#[test]
fn the_zoo_cfg_target_disables_name_lookups() {
    quorate_fuzz_targets::config::zoo_cfg(b"");
    let directory = tempfile::tempdir().expect("it can be created");
    let file = directory.path().join("zoo.cfg");
    let loads = |host: &str| {
        let data = directory.path().display();
        let text = format!("dataDir={data}\nclientPort=2181\nclientPortAddress={host}\n");
        fs::write(&file, text).expect("it can be written");
        quorate_server::config::FullConfig::load(Some(&file), &[]).is_ok()
    };
    assert!(loads("127.0.0.1"));
    assert!(!loads("localhost"));
}
