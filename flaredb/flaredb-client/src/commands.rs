//! The record commands that `flaredb` and `photon db record` share. This is not a stable API.

mod data;
mod rows;
mod text;
mod watch;

use std::io;

use clap::Subcommand;
use flaredb_proto::v1;
use futures::future::LocalBoxFuture;
use photon_runtime::{
    operator::{Exit, nearest},
    output::Output,
};

pub use self::text::{format_bytes, parse_bytes};
use crate::{Error, RdbClient};

#[derive(Debug, Subcommand)]
pub enum RecordCommand {
    /// Read one record.
    Get(data::Get),
    /// Write one record.
    Put(data::Put),
    /// Delete one record.
    Delete(data::Delete),
    /// Read a range of records in key order.
    Scan(data::Scan),
    /// Stream changes until interrupted with Ctrl-C.
    Watch(watch::Watch),
}

/// A program's connection and output.
#[allow(missing_debug_implementations, reason = "it holds a future")]
pub struct Environment<'a> {
    /// Awaited after the arguments are validated.
    pub client: LocalBoxFuture<'a, anyhow::Result<RdbClient>>,
    pub output: Output,
    /// Prints the result of a command that has no rows.
    pub report: fn(&str) -> io::Result<()>,
}

impl RecordCommand {
    pub fn namespace_mut(&mut self) -> &mut String {
        match self {
            Self::Get(get) => &mut get.namespace,
            Self::Put(put) => &mut put.namespace,
            Self::Delete(delete) => &mut delete.namespace,
            Self::Scan(scan) => &mut scan.namespace,
            Self::Watch(watch) => &mut watch.namespace,
        }
    }

    pub async fn run(self, environment: Environment<'_>) -> anyhow::Result<()> {
        match self {
            Self::Get(get) => get.run(environment).await,
            Self::Put(put) => put.run(environment).await,
            Self::Delete(delete) => delete.run(environment).await,
            Self::Scan(scan) => scan.run(environment).await,
            Self::Watch(watch) => watch.run(environment).await,
        }
    }
}

/// A failure that a command detects itself, as opposed to an error from the server.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("there is no record {key:?} in namespace {namespace:?}")]
    NoRecord {
        namespace: String,
        /// The key as given on the command line.
        key: String,
    },
    /// The namespace does not exist, but one with a similar name does.
    #[error("namespace {name:?} does not exist; did you mean {near:?}?")]
    NoNamespace {
        name: String,
        /// The similar existing name.
        near: String,
    },
    /// The record's version differs from `--if-version`.
    #[error("{key:?} is at version {found}, not {expected}; nothing was changed")]
    Conflict {
        /// The key as given on the command line.
        key: String,
        expected: u64,
        /// The actual version, or 0 if the record does not exist.
        found: u64,
    },
    /// Every compare-and-swap attempt lost to a concurrent writer.
    #[error("{key:?} was modified concurrently in all {attempts} attempts; nothing was changed")]
    Contended {
        /// The key as given on the command line.
        key: String,
        attempts: u32,
    },
}

impl Failure {
    pub fn exit(&self) -> Exit {
        match self {
            Self::NoRecord { .. } | Self::NoNamespace { .. } => Exit::NotFound,
            Self::Conflict { .. } | Self::Contended { .. } => Exit::Conflict,
        }
    }
}

/// Fetches a namespace. If it does not exist, the error suggests a similar name where possible.
pub async fn describe(client: &RdbClient, name: &str) -> anyhow::Result<v1::Namespace> {
    let not_found = match client.namespaces().describe(name).await {
        Err(not_found @ Error::NotFound { .. }) => not_found,
        result => return Ok(result?),
    };
    // If listing fails, return the original error without a suggestion.
    let existing = client.namespaces().list().await.unwrap_or_default();
    match nearest(name, existing.iter().map(|namespace| namespace.name.as_str())) {
        Some(near) => Err(Failure::NoNamespace { name: name.to_owned(), near: near.to_owned() }.into()),
        None => Err(not_found.into()),
    }
}
