//! The program of cargo-fuzz for `fuzz::etcd_message::run_json`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzz::etcd_message::run_json(bytes));
