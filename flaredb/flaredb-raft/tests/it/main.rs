//! Integration tests on in-process clusters, with real gRPC over loopback and real logs in temporary
//! directories.

#![expect(clippy::unwrap_used, clippy::panic, reason = "test helpers panic to fail the test")]

mod batching;
mod catching_up;
mod cluster;
mod disks;
mod failover;
mod forwarding;
mod journal;
mod lost_tail;
mod membership;
mod rejections;
mod reversion;
mod slow_disks;
