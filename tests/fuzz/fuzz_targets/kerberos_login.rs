//! See `quorate_fuzz_targets::kerberos_login`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| quorate_fuzz_targets::kerberos_login(input));
