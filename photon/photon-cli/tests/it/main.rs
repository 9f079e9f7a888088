//! Black-box tests of the CLI binary: messages on stderr, output on stdout and exit codes.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod audit;
mod dns;
mod flashdns;
mod lb;
mod net;
mod openapi;
mod photon;
mod pki;
mod projects;
mod secrets;
mod status;
mod storage;
mod usage;
mod vm;

#[test]
fn completions_and_manual_are_generated() {
    photon_testkit::program::check_completions_and_manual(env!("CARGO_BIN_EXE_photon-cli"), "photon");
}
