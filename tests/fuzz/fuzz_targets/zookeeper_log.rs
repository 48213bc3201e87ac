//! See `quorate_fuzz_targets::foreign_files::zookeeper_log`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    quorate_fuzz_targets::foreign_files::zookeeper_log(input);
});
