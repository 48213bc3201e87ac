//! See `quorate_fuzz_targets::authentication::credentials`.

#![no_main]

use quorate_fuzz_targets::{authentication, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(authentication::credentials(input)));
