//! See `quorate_fuzz_targets::foreign_files::etcd_wal`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    quorate_fuzz_targets::foreign_files::etcd_wal(input);
});
