#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| villein_sim::fuzz::encrypted_values(bytes));
