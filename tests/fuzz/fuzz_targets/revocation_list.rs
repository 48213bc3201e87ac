//! See `quorate_fuzz_targets::certificates::revocation_list`.

#![no_main]

use quorate_fuzz_targets::{certificates, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(certificates::revocation_list(input)));
