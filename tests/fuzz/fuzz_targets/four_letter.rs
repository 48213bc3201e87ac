//! See `quorate_fuzz_targets::client_port::four_letter`.

#![no_main]

use quorate_fuzz_targets::{client_port, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(client_port::four_letter(input)));
