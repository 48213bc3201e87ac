//! See `quorate_fuzz_targets::etcd::etcd_request`.

#![no_main]

use quorate_fuzz_targets::{count, etcd};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(etcd::etcd_request(input)));
