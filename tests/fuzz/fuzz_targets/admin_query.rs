//! See `quorate_fuzz_targets::admin::admin_query`.

#![no_main]

use quorate_fuzz_targets::{admin, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(admin::admin_query(input)));
