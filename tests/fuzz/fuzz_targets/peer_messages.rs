//! See `quorate_fuzz_targets::peers::peer_messages`.

#![no_main]

use quorate_fuzz_targets::{count, peers};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(peers::peer_messages(input)));
