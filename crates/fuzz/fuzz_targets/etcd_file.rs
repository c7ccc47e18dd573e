//! The program of cargo-fuzz for `fuzz::etcd_file::run`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzz::etcd_file::run(bytes));
