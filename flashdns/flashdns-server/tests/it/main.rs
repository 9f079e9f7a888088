//! Integration tests that run the whole server and use it through gRPC and DNS packets.

#![expect(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod access;
mod changes;
mod declarations;
mod dns;
mod files;
mod lifecycle;
mod node;
mod restart;
mod sealing_keys;
mod settings;
mod transport;
mod updates;

#[test]
fn completions_and_manual_are_generated() {
    photon_testkit::program::check_completions_and_manual(env!("CARGO_BIN_EXE_flashdns"), "flashdns");
}
