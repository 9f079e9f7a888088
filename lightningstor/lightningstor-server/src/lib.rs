//! LightningSTOR: S3-compatible object storage.
//!
//! An object's metadata, its *head*, is one record in the metadata store. Small objects are stored inline in
//! the head, and larger ones on disks. One commit publishes an object. A request passes through `s3`
//! (authentication and the codec), `objects` (protocol-independent operations), and then `commits` (group
//! commit of metadata) and `storage` (streaming to and from disks). `metadata` opens the store.
//!
//! [`lightningstor_records`] defines the keys and records, and evaluates bucket and object settings.
//! `accounting` enforces quotas and budgets. `background` collects garbage, repairs disks, replicates buckets
//! and delivers events. `api` is the gRPC control API, and `checks` predicts the loss of nodes. All
//! processes are peers.
//!
//! To extend the S3 API, start in `s3::codec`. A rule that another protocol would also need belongs in
//! `objects`.
//!
//! # Invariants
//! - A write is acknowledged only after its data and head are durable.
//! - A partial upload is never visible, and an acknowledged one is never lost.
//! - Data is recorded as garbage (*dead*) before it is written, and the commit that references it removes
//!   that record. A crash therefore never leaks space.
//! - Object keys are opaque: `//`, `..` and a leading slash are not normalized, and `a` can coexist with
//!   `a/b`.
//! - Unsigned requests are denied unless a bucket policy or ACL allows them.
//! - Unsupported features return S3's `NotImplemented` instead of being ignored.

mod accounting;
mod api;
mod background;
mod catalog;
mod checks;
mod clock;
mod commits;
mod config;
mod metadata;
mod metrics;
mod objects;
mod planted;
mod s3;
mod server;
mod storage;
#[cfg(test)]
mod test_cluster;

pub use config::{AcceptedFolders, AccessLog, Config, DisksConfig, LifecycleConfig, Redundancy, S3Config};
use lightningstor_records::rules;
pub use metadata::backends::{ChainFireMetadataStore, FlareDbMetadataStore};
pub use server::LightningStor;

/// Runs the server's command line. Binaries call this, so that the server is compiled once, in this crate.
#[inline(never)]
pub fn main() -> std::process::ExitCode {
    photon_runtime::run::<LightningStor>()
}
