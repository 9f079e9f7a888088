//! Tests the runtime with a small service, using real TLS and gRPC on ephemeral ports.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod admin;
mod api;
mod calls;
mod certificates;
mod cloud;
mod commits;
mod configs;
mod credentials;
mod drain;
mod feature_levels;
mod http;
mod probe;
mod projects;
mod rotation;
mod start;
