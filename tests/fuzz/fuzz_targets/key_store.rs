//! See `quorate_fuzz_targets::certificates::key_store`.

#![no_main]

use quorate_fuzz_targets::{certificates, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(certificates::key_store(input)));
