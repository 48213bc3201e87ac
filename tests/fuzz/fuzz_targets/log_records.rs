//! See `quorate_fuzz_targets::disk::log_records`.

#![no_main]

use quorate_fuzz_targets::{count, disk};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(disk::log_records(input)));
