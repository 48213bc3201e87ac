//! See `quorate_fuzz_targets::admin::lock_znodes`.

#![no_main]

use quorate_fuzz_targets::{admin, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(admin::lock_znodes(input)));
