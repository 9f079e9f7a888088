//! Clusters of real nodes in one process: real gRPC over loopback, real logs in temporary folders.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a helper that fails is a test that fails")]

mod catching_up;
mod cluster;
mod disks;
mod failover;
mod forwarding;
mod journal;
mod lost_tail;
mod membership;
mod refusal;
mod reversion;
mod sharing;
mod slow_disks;
