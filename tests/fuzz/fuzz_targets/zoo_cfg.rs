//! See `quorate_fuzz_targets::config::zoo_cfg`.

#![no_main]

use quorate_fuzz_targets::{config, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(config::zoo_cfg(input)));
