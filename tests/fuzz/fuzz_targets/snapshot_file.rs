//! See `quorate_fuzz_targets::disk::snapshot_file`.

#![no_main]

use quorate_fuzz_targets::{count, disk};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(disk::snapshot_file(input)));
