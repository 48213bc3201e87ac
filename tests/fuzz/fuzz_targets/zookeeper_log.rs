//! See `quorate_fuzz_targets::foreign_files::zookeeper_log`.

#![no_main]

use quorate_fuzz_targets::{count, foreign_files};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(foreign_files::zookeeper_log(input).is_some()));
