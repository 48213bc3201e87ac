//! See `quorate_fuzz_targets::etcd_request`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| quorate_fuzz_targets::etcd_request(input));
