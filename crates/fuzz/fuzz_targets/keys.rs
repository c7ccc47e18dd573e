//! The program of cargo-fuzz for `fuzz::keys`.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| fuzz::keys::run(bytes));
