//! See `quorate_fuzz_targets::config::dynamic_config`.

#![no_main]

use quorate_fuzz_targets::{config, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(config::dynamic_config(input)));
