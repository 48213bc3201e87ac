//! See `quorate_fuzz_targets::certificates::certificates`.

#![no_main]

use quorate_fuzz_targets::{certificates, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(certificates::certificates(input)));
