//! See `quorate_fuzz_targets::state::state_machine`.

#![no_main]

use quorate_fuzz_targets::{count, state};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(state::state_machine(input)));
