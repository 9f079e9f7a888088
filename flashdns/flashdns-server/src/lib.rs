//! FlashDNS: authoritative DNS whose zones live in the metadata store.
//!
//! The **control plane** turns a request into one commit: `api` (gRPC) or `primary::update` (RFC 2136) →
//! `editor` (reads, commits, retries on conflict) → `plan` (pure). The **data plane** turns records into
//! answers: `informer` (list and watch) → `informer::state` (compiles zones) → `informer::publisher` (signs
//! them) → `responder` → `udp` and `tcp`. `primary` serves transfers and sends NOTIFY, `dnssec` rolls
//! keys, and `delegation` keeps parent zones current. [`metadata`] defines the stored records, and
//! `flashdns-core` builds the answers.
//!
//! # Invariants
//! - A change of a zone is one commit: preconditions, record sets or settings, the next serial and the change
//!   log entry. Two writers never share a serial.
//! - A member's editor finds only the zones of the member's project. A project's usage changes in the zone's
//!   commit.
//! - A serial has the same records on every node, signatures included. Each node signs in memory; only keys
//!   are stored.
//! - Data that is too large for one commit (an import, the rows of a deleted zone) is written or collected in
//!   bounded batches, and becomes visible, or invisible, in one commit.
//! - Queries and transfers never read the store, and keep working while it is down; `/readyz` reports the
//!   staleness.
//! - A change returns once this process serves it, or after a bounded wait.
//! - A query without TSIG costs no allocation, lock or signature. Every connection, queue, page and batch has
//!   a bound.
//!
//! # Non-goals
//! Recursion, classes other than IN, and acting as a secondary. The only local storage is a checkpoint, which
//! is a cache.

mod api;
mod assessment;
mod checkpoint;
mod client;
mod clock;
mod config;
mod conflicts;
mod counters;
mod delegation;
mod dnssec;
pub mod editor;
pub mod import;
mod import_filter;
mod informer;
mod listen;
pub mod metadata;
mod owners;
mod page;
pub mod plan;
mod primary;
mod project_locks;
mod readiness;
mod responder;
mod secrets;
mod served_zones;
mod server;
mod serving_status;
pub mod sweep;
mod tcp;
mod text;
mod udp;

pub use config::{Config, DnsConfig};
pub use listen::ListenError;
pub use metadata::backends::{ChainFireMetadataStore, FlareDbMetadataStore};
pub use server::FlashDns;

/// Runs the server's command line. Binaries call this, so that the server is compiled once, in this crate.
#[inline(never)]
pub fn main() -> std::process::ExitCode {
    photon_runtime::run::<FlashDns>()
}
