//! The program of cargo-fuzz for `fuzz::etcd_log::run`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzz::etcd_log::run(bytes));
