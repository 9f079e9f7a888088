//! Tests the store on disk: random commands against a model of etcd, and an example of each guarantee.

#![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]

mod auth;
mod backups;
mod driver;
mod gates;
mod keys;
mod leases;
mod limits;
mod model;
mod random;
mod reference;
mod replicas;
mod snapshot_rows;
