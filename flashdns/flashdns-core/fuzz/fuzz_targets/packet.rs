//! Fuzzes the query path with arbitrary packets. The invariants are in `tests/it/survive.rs`, which the tests
//! share.
#![no_main]

use std::cell::RefCell;

use libfuzzer_sys::fuzz_target;

#[path = "../../tests/it/survive.rs"]
mod survive;

thread_local! {
    static HARNESS: RefCell<survive::Harness> = RefCell::new(survive::Harness::new());
}

fuzz_target!(|packet: &[u8]| HARNESS.with_borrow_mut(|harness| survive::check_packet(harness, packet)));
