//! See `quorate_fuzz_targets::recipes::recipe_records`.

#![no_main]

use quorate_fuzz_targets::{count, recipes};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(recipes::recipe_records(input)));
