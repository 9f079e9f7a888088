//! `get`, `put`, `delete` and `scan`, for both Strong and Eventual namespaces.
//!
//! A Strong write without `--if-version` reads the current version and then does a compare-and-swap. On a
//! conflict it retries a few times, so it never overwrites a version that it has not read.

use std::{
    io::{IsTerminal as _, Read as _},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use clap::Args;
use flaredb_proto::{limits, v1::NamespaceMode};
use futures::{StreamExt as _, TryStreamExt as _};
use photon_runtime::{
    operator::{Misuse, parse_duration},
    output,
};

use super::{
    Environment, Failure, describe, format_bytes, parse_bytes,
    rows::{RecordRow, print_all, print_one},
};
use crate::{Error, RawRecord, RdbClient, Record, RecordWithTtl, ScanRequest, Swap, calculate_successor};

/// Compare-and-swap attempts for a write without `--if-version`.
const CAS_ATTEMPTS_MAX: u32 = 5;

/// Read one record.
#[derive(Debug, Args)]
pub struct Get {
    /// Namespace name.
    pub(super) namespace: String,
    /// Key. For binary data, use base64:...
    key: String,
    /// Print only the raw value.
    #[arg(long)]
    raw: bool,
}

/// Write one record.
#[derive(Debug, Args)]
pub struct Put {
    /// Namespace name.
    pub(super) namespace: String,
    /// Key. For binary data, use base64:...
    key: String,
    /// Value; - reads stdin. For binary data, use base64:...
    value: String,
    /// Only if the record is at this version; 0: only if it does not exist.
    #[arg(long, value_name = "VERSION")]
    if_version: Option<u64>,
    /// Delete the record after this time, such as 30s, 10m, 2h or 7d. Without it, the record is permanent.
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
    ttl: Option<Duration>,
}

/// Delete one record.
#[derive(Debug, Args)]
pub struct Delete {
    /// Namespace name.
    pub(super) namespace: String,
    /// Key. For binary data, use base64:...
    key: String,
    /// Only if the record is at this version.
    #[arg(long, value_name = "VERSION")]
    if_version: Option<u64>,
}

/// Read a range of records in key order.
#[derive(Debug, Args)]
pub struct Scan {
    /// Namespace name.
    pub(super) namespace: String,
    /// Filter by key prefix. For binary data, use base64:...
    #[arg(long, default_value = "")]
    prefix: String,
    /// Maximum number of records to print.
    #[arg(long, default_value_t = 1_000)]
    limit: usize,
    /// Print keys and versions only.
    #[arg(long)]
    keys_only: bool,
}

impl Get {
    pub(super) async fn run(self, environment: Environment<'_>) -> anyhow::Result<()> {
        let key = parse_bytes_arg("key", &self.key)?;
        let client = environment.client.await?;
        let record = read(&client, &self.namespace, key).await?;
        let not_found = || Failure::NoRecord { namespace: self.namespace.clone(), key: self.key.clone() };
        let record = record.ok_or_else(not_found)?;
        if self.raw {
            return Ok(output::bytes(&record.value)?);
        }
        Ok(print_one(environment.output, &RecordRow { key: self.key, ..to_row(&record, true) })?)
    }
}

/// Reads a record. In an Eventual namespace, its version is its timestamp.
async fn read(client: &RdbClient, namespace: &str, key: Bytes) -> anyhow::Result<Option<RecordWithTtl>> {
    if mode(client, namespace).await? == NamespaceMode::Eventual {
        return Ok(client.raw_get(namespace, key).await?.record.map(from_raw));
    }
    match client.get_with_ttl(namespace, key.clone()).await {
        // No record expires while a node is that old.
        Err(Error::Protocol { .. }) => Ok(client.get(namespace, key).await?.record.map(RecordWithTtl::from)),
        result => Ok(result?),
    }
}

fn from_raw(record: RawRecord) -> RecordWithTtl {
    Record { key: record.key, value: record.value, version: record.ts }.into()
}

fn to_row(record: &RecordWithTtl, has_value: bool) -> RecordRow {
    RecordRow {
        key: format_bytes(&record.key),
        version: record.version,
        value: has_value.then(|| format_bytes(&record.value)),
        ttl_ms: (record.ttl_ms > 0).then_some(record.ttl_ms),
    }
}

async fn mode(client: &RdbClient, namespace: &str) -> anyhow::Result<NamespaceMode> {
    Ok(describe(client, flaredb_proto::resolve_namespace(namespace)).await?.mode())
}

impl Put {
    pub(super) async fn run(self, environment: Environment<'_>) -> anyhow::Result<()> {
        let key = parse_bytes_arg("key", &self.key)?;
        let value = self.value()?;
        let client = environment.client.await?;
        let version = if mode(&client, &self.namespace).await? == NamespaceMode::Eventual {
            reject_if_version(self.if_version)?;
            ensure!(
                self.ttl.is_none(),
                Misuse("--ttl needs a Strong namespace; this one is eventual".to_owned())
            );
            client.raw_put(&self.namespace, key, value).await?.ts
        } else {
            self.put_strong(&client, key, value).await?
        };
        let ttl_ms = self.ttl.and_then(|ttl| u64::try_from(ttl.as_millis()).ok());
        Ok(print_one(environment.output, &RecordRow { key: self.key, version, value: None, ttl_ms })?)
    }

    async fn swap(
        &self,
        client: &RdbClient,
        key: Bytes,
        value: Bytes,
        expected: u64,
    ) -> anyhow::Result<Swap> {
        let Some(ttl) = self.ttl else {
            return Ok(client.cas_put(&self.namespace, key, value, expected).await?);
        };
        match client.cas_put_with_ttl(&self.namespace, key, value, expected, ttl).await {
            Err(error @ Error::Protocol { .. }) => Err(error)
                .context("a time to live waits until all FlareDB nodes are upgraded; nothing was written"),
            result => Ok(result?),
        }
    }

    async fn put_strong(&self, client: &RdbClient, key: Bytes, value: Bytes) -> anyhow::Result<u64> {
        for _attempt in 0..CAS_ATTEMPTS_MAX {
            let expected = match self.if_version {
                Some(version) => version,
                None => current_version(client, &self.namespace, &key).await?,
            };
            match self.swap(client, key.clone(), value.clone(), expected).await? {
                Swap::Done(version) => return Ok(version),
                Swap::Conflict { version: found, .. } if self.if_version.is_some() => {
                    return Err(Failure::Conflict { key: self.key.clone(), expected, found }.into());
                }
                Swap::Conflict { .. } => {}
            }
        }
        Err(Failure::Contended { key: self.key.clone(), attempts: CAS_ATTEMPTS_MAX }.into())
    }

    fn value(&self) -> anyhow::Result<Bytes> {
        if self.value != "-" {
            return parse_bytes_arg("value", &self.value);
        }
        let mut stdin = std::io::stdin();
        if stdin.is_terminal() {
            output::remark("reading the value from the terminal; Ctrl-D ends it");
        }
        let mut value = Vec::new();
        // One byte over the limit is enough for an oversized value to be rejected.
        let read_limit = u64::try_from(limits::VALUE_BYTES_MAX).unwrap_or(u64::MAX).saturating_add(1);
        stdin
            .by_ref()
            .take(read_limit)
            .read_to_end(&mut value)
            .context("cannot read the value from stdin")?;
        Ok(value.into())
    }
}

impl Delete {
    pub(super) async fn run(self, environment: Environment<'_>) -> anyhow::Result<()> {
        let key = parse_bytes_arg("key", &self.key)?;
        let client = environment.client.await?;
        if mode(&client, &self.namespace).await? == NamespaceMode::Eventual {
            reject_if_version(self.if_version)?;
            client.raw_delete(&self.namespace, key).await?;
        } else {
            self.delete_strong(&client, key).await?;
        }
        Ok((environment.report)(&format!("{} is deleted", self.key))?)
    }

    async fn delete_strong(&self, client: &RdbClient, key: Bytes) -> anyhow::Result<u64> {
        let not_found = || Failure::NoRecord { namespace: self.namespace.clone(), key: self.key.clone() };
        for _attempt in 0..CAS_ATTEMPTS_MAX {
            let expected = match self.if_version {
                Some(version) => version,
                None => current_version(client, &self.namespace, &key).await?,
            };
            if expected == 0 {
                return Err(not_found().into());
            }
            match client.cas_delete(&self.namespace, key.clone(), expected).await? {
                Swap::Done(revision) => return Ok(revision),
                Swap::Conflict { version: 0, .. } => return Err(not_found().into()),
                Swap::Conflict { version: found, .. } if self.if_version.is_some() => {
                    return Err(Failure::Conflict { key: self.key.clone(), expected, found }.into());
                }
                Swap::Conflict { .. } => {}
            }
        }
        Err(Failure::Contended { key: self.key.clone(), attempts: CAS_ATTEMPTS_MAX }.into())
    }
}

impl Scan {
    pub(super) async fn run(self, environment: Environment<'_>) -> anyhow::Result<()> {
        let prefix = parse_bytes_arg("prefix", &self.prefix)?;
        let client = environment.client.await?;
        let rows = match mode(&client, &self.namespace).await? {
            NamespaceMode::Eventual => self.scan_eventual(&client, prefix).await?,
            _ => self.scan_strong(&client, prefix).await?,
        };
        if rows.len() == self.limit {
            output::remark(&format!("showing the first {} records; raise --limit to see more", self.limit));
        }
        Ok(print_all(environment.output, &rows)?)
    }

    /// Reads all pages at the first page's revision.
    async fn scan_strong(&self, client: &RdbClient, prefix: Bytes) -> anyhow::Result<Vec<RecordRow>> {
        let mut request = ScanRequest {
            namespace: self.namespace.clone(),
            end_key: calculate_successor(&prefix).into(),
            start_key: prefix,
            keys_only: self.keys_only,
            ..ScanRequest::default()
        };
        let mut rows = Vec::new();
        while rows.len() < self.limit {
            request.limit = u32::try_from(self.limit - rows.len()).unwrap_or(u32::MAX);
            let page = match client.scan_page_with_ttl(request.clone()).await {
                // No record expires while a node is that old.
                Err(Error::Protocol { .. }) => client.scan_page(request.clone()).await?.into(),
                result => result?,
            };
            rows.extend(page.records.iter().map(|record| to_row(record, !self.keys_only)));
            if page.next_key.is_empty() {
                break;
            }
            request.start_key = page.next_key;
            request.revision = page.revision;
        }
        Ok(rows)
    }

    async fn scan_eventual(&self, client: &RdbClient, prefix: Bytes) -> anyhow::Result<Vec<RecordRow>> {
        let records = client.raw_scan_prefix(&self.namespace, prefix).take(self.limit);
        Ok(records.map_ok(|record| to_row(&from_raw(record), !self.keys_only)).try_collect().await?)
    }
}

fn parse_ttl(text: &str) -> Result<Duration, &'static str> {
    let ttl = parse_duration(text)?;
    let is_accepted = (1..=u128::from(limits::TTL_MS_MAX)).contains(&ttl.as_millis());
    if is_accepted { Ok(ttl) } else { Err("expected 1s to ten years") }
}

/// Returns a record's current version, or 0 if it does not exist.
async fn current_version(client: &RdbClient, namespace: &str, key: &Bytes) -> anyhow::Result<u64> {
    Ok(client.get(namespace, key.clone()).await?.record.map_or(0, |record| record.version))
}

/// Rejects `--if-version` for an Eventual namespace, which orders writes by timestamp and has no versions.
fn reject_if_version(version: Option<u64>) -> anyhow::Result<()> {
    match version {
        None => Ok(()),
        Some(_) => {
            Err(Misuse("--if-version needs a Strong namespace; this one is eventual".to_owned()).into())
        }
    }
}

/// Parses a command-line argument that is either text or `base64:...`.
pub(super) fn parse_bytes_arg(argument_name: &str, text: &str) -> anyhow::Result<Bytes> {
    let result = parse_bytes(text);
    result.map_err(|error| Misuse(format!("the {argument_name} is not valid base64: {error}")).into())
}
