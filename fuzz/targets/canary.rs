#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| villein_core::wire::fuzz::canary(bytes));
