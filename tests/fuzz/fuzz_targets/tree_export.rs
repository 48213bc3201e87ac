//! See `quorate_fuzz_targets::cli::tree_export`.

#![no_main]

use quorate_fuzz_targets::{cli, count};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(cli::tree_export(input)));
