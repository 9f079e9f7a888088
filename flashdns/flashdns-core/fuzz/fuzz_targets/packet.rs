//! Fuzzes the query path with arbitrary packets. The invariants are in `tests/it/packet_invariants.rs`,
//! which the tests share.
#![no_main]

use std::cell::RefCell;

use libfuzzer_sys::fuzz_target;

#[path = "../../tests/it/packet_invariants.rs"]
mod packet_invariants;

thread_local! {
    static HARNESS: RefCell<packet_invariants::Harness> = RefCell::new(packet_invariants::Harness::new());
}

fuzz_target!(
    |packet: &[u8]| HARNESS.with_borrow_mut(|harness| packet_invariants::check_packet(harness, packet))
);
