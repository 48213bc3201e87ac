//! See `quorate_fuzz_targets::config::connect_string`.

#![no_main]

use quorate_fuzz_targets::{config, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(config::connect_string(input)));
