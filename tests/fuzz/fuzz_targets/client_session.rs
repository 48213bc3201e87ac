//! See `quorate_fuzz_targets::client::client_session`.

#![no_main]

use quorate_fuzz_targets::{client, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(client::client_session(input)));
