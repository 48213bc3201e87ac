//! See `quorate_fuzz_targets::kerberos::kerberos_reply`.

#![no_main]

use quorate_fuzz_targets::{count, kerberos};

libfuzzer_sys::fuzz_target!(|input: &[u8]| count(kerberos::kerberos_reply(input)));
