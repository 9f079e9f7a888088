//! LightningSTOR: object storage that S3's clients take for AWS.
//!
//! What is known of an object, its *head*, is a record of the metadata store; small data is in the head, the rest on disks. One
//! commit makes an object visible. A request passes `s3` (who signed it, and the codec), `objects` (what can be done, whatever
//! protocol asks), and then `commits` (changes that wait together share a commit) and `data` (data on its way to and from disks).
//! Where records are, and what is in them, is in `metadata`.
//!
//! All processes are alike. `cluster` knows the disks of all of them and which one has what, `disks` reaches them, and `blocks`
//! spreads data over them. Each disk sees to it by itself that it has all that it should (`repair`). `doctor` finds out
//! whether anything is lost or left over.
//!
//! To change what the S3 API can do, start in `s3::codec`; a rule that another protocol would need as well belongs to `objects`.
//!
//! # Invariants
//! - Nothing is answered that is not on disks, data and head.
//! - Nobody sees a part of an upload, and nobody loses one that was acknowledged.
//! - Data on a disk is noted among the dead before it is there, and is taken from them by the commit that needs it. So whatever
//!   ends the process, no room is lost.
//! - Keys of objects are opaque: `//`, `..`, a leading slash and `a` beside `a/b` are four different things.
//!
//! # What it refuses
//! Requests that nobody has signed; anything that it does not do yet, by S3's `NotImplemented`, instead of passing it over.

mod access_keys;
mod acl;
mod api;
mod blocks;
mod budgets;
mod catalog;
mod clock;
mod cluster;
mod commits;
mod config;
mod cors;
mod data;
mod digests;
mod disks;
mod doctor;
mod encryption;
mod hashing;
mod health;
mod lifecycle;
mod locks;
mod metadata;
mod metrics;
mod objects;
mod placement;
mod quota_usage;
mod quotas;
mod repair;
mod replication;
mod s3;
mod server;
mod shards;
mod sweep;
mod system;
mod tags;
#[cfg(test)]
mod test_cluster;
mod throttle;
mod usage;

pub use config::{AccessLog, Config, DisksConfig, LifecycleConfig, Redundancy, S3Config};
pub use metadata::backends::{ChainFireMetadataStore, FlareDbMetadataStore};
pub use server::LightningStor;

/// Runs the server's command line. Binaries call this, so that the server is compiled once, in this crate.
#[must_use]
#[inline(never)]
pub fn main() -> std::process::ExitCode {
    photon_runtime::run::<LightningStor>()
}
