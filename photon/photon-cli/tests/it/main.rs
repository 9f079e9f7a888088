//! The binary as people and scripts meet it: its words on stderr, its rows on stdout, its exit codes.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod dns;
mod flashdns;
mod lb;
mod net;
mod openapi;
mod photon;
mod pki;
#[path = "../../../../common/photon-runtime/tests/support/program.rs"]
mod program;
mod projects;
mod secrets;
mod status;
mod storage;
mod usage;
mod vm;
