//! The `chainfire` backend: stores records in ChainFire or etcd, using only the etcd v3 API.
//!
//! The client handles routing, deadlines and safe retries; this module converts its responses to the
//! contract's types. A version is the key's `mod_revision`, which is cluster-wide and so advances with any
//! service's writes. The etcd API has no idempotency IDs, so a commit with an ID writes a marker key
//! ([`markers`]) in the same transaction and succeeds only if the marker is absent. Such a commit is safe to
//! resend until its outcome is known. After a migration, every operation finds the [`gate`] and fails with
//! [`StoreError::Moved`].

pub(crate) mod gate;
mod markers;
mod position;
pub(crate) mod transaction;

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use chainfire_client::{Client, ClientConfig, Error, PageRequest, Tls, User, WatchRequest};
use chainfire_proto::{
    KeyRange,
    etcdserverpb::{RangeRequest, ResponseHeader, TxnRequest, TxnResponse, response_op::Response},
    mvccpb::{self, KeyValue, event::EventType},
};
use flaredb_proto::limits::{CONFLICT_BYTES_MAX, REVISION_GAP, SCAN_RECORDS_MAX};
use futures::{StreamExt as _, stream};

use self::{
    markers::{Marker, Markers},
    position::Position,
    transaction::{PartialConflict, TxnOutcome},
};
use crate::{
    Commit, ConfigIssue, Conflict, Credentials, Event, IdempotencyId, MetadataStore, Namespace, OpenError,
    Page, Record, Scan, StoreError, Token, Version, Watch, check, delimiter, wire,
};

/// A service's metadata in a ChainFire or etcd cluster. Clones share the connections.
#[derive(Clone)]
pub struct ChainFireStore {
    client: Client,
    namespace: Namespace,
    markers: Arc<Markers>,
}

impl fmt::Debug for ChainFireStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChainFireStore").field("namespace", &self.namespace.name).finish_non_exhaustive()
    }
}

impl ChainFireStore {
    /// Connects to the cluster, with TLS if the endpoints use `https`.
    ///
    /// # Errors
    /// If the configuration is invalid or no node responds.
    pub async fn open(
        endpoints: Vec<String>,
        timeout: Duration,
        credentials: Credentials,
        namespace: Namespace,
    ) -> Result<ChainFireStore, OpenError> {
        Ok(ChainFireStore::over(connect(endpoints, timeout, credentials).await?, namespace))
    }

    /// Creates the service's store on an existing client.
    pub fn over(client: Client, namespace: Namespace) -> ChainFireStore {
        let markers = Arc::new(Markers::new(client.clone(), namespace));
        ChainFireStore { client, namespace, markers }
    }

    async fn send_with_marker(&self, commit: &Commit, id: &IdempotencyId) -> Result<TxnResponse, Error> {
        let marker = self.markers.marker(id).await?;
        let lease = marker.lease;
        match self.client.txn_repeatable(self.txn_request(commit, Some(marker))).await {
            // The marker's lease expired early, so nothing was written.
            Err(Error::NotFound { .. }) => {
                self.markers.discard_lease(lease).await;
                let marker = self.markers.marker(id).await?;
                self.client.txn_repeatable(self.txn_request(commit, Some(marker))).await
            }
            result => result,
        }
    }

    fn txn_request(&self, commit: &Commit, marker: Option<Marker>) -> TxnRequest {
        transaction::request(commit, gate::key(&self.namespace), marker)
    }

    /// Returns the gate as of `revision` (0 for the latest) and the cluster's current revision.
    async fn read_gate(&self, revision: i64) -> Result<(Option<KeyValue>, Version), StoreError> {
        let request = RangeRequest { key: gate::key(&self.namespace), revision, ..RangeRequest::default() };
        let mut response = self.client.range(request).await.map_err(read_error)?;
        Ok((response.kvs.pop(), header_revision(response.header.as_ref())))
    }

    /// Reads a page without grouping keys by delimiter.
    async fn read_page(&self, scan: &Scan, limit: usize, token: Option<&Token>) -> Result<Page, StoreError> {
        let (_, end) = KeyRange::prefix(scan.key_prefix().into_bytes()).into_request();
        let request = PageRequest {
            range: KeyRange::new(scan.start(token), end),
            limit: u32::try_from(limit).unwrap_or(u32::MAX),
            revision: token.map_or(0, |token| revision(token.revision)),
        };
        let page = self.client.page(request).await.map_err(read_error)?;
        if token.is_none()
            && let (Some(gate), _) = self.read_gate(page.revision).await?
        {
            return Err(gate::moved_error(&self.namespace, &gate));
        }
        let revision = version(page.revision);
        let to_record = |kv: KeyValue| record(KeyValue { value: scan.truncate_value(kv.value), ..kv });
        let records = page.records.into_iter().map(to_record).collect::<Result<_, _>>()?;
        let next = page.next.map(|next| Token { revision, start: next.to_vec() });
        Ok(Page { records, revision, next, ..Page::default() })
    }

    async fn send_commit(&self, commit: &Commit) -> Result<TxnResponse, Error> {
        match &commit.idempotency_id {
            Some(id) if !commit.writes.is_empty() => self.send_with_marker(commit, id).await,
            _ => self.client.txn(self.txn_request(commit, None)).await,
        }
    }

    /// Builds the conflict, fetching the values that the transaction's response omitted. Fetching is best
    /// effort, because the conflict itself is already certain.
    async fn load_conflict(&self, partial: PartialConflict) -> Conflict {
        let PartialConflict { mut found, revision, has_values } = partial;
        let mut bytes = 0;
        for record in found.iter_mut().filter_map(|found| found.actual.as_mut()).filter(|_| !has_values) {
            if bytes >= CONFLICT_BYTES_MAX {
                break;
            }
            let key = Bytes::from(record.key.clone());
            let request = RangeRequest { key, revision, ..RangeRequest::default() };
            let Ok(mut response) = self.client.range(request).await else { break };
            record.value = response.kvs.pop().map(|kv| kv.value).unwrap_or_default();
            bytes += record.value.len();
        }
        Conflict { found }
    }
}

/// Connects a client to the cluster.
pub(crate) async fn connect(
    endpoints: Vec<String>,
    timeout: Duration,
    credentials: Credentials,
) -> Result<Client, OpenError> {
    Client::connect(client_config(endpoints, timeout, credentials)).await.map_err(connect_error)
}

/// Returns a client for service discovery. It connects lazily, and the whole process shares its connection.
pub(crate) fn registry_client(
    endpoints: Vec<String>,
    timeout: Duration,
    credentials: Credentials,
) -> Result<Client, OpenError> {
    Client::shared(client_config(endpoints, timeout, credentials)).map_err(connect_error)
}

fn client_config(endpoints: Vec<String>, timeout: Duration, credentials: Credentials) -> ClientConfig {
    let Credentials { ca_pem, identity_pem, password, .. } = credentials;
    let tls = ca_pem.and_then(|ca| Tls { ca, identity: identity_pem }.for_endpoints(&endpoints));
    let user = password.map(|(name, password)| User { name, password });
    ClientConfig { endpoints, tls, user, request_timeout: timeout, ..ClientConfig::default() }
}

/// Converts a connection error. Before a node is reached, only the configuration can be invalid.
pub(crate) fn connect_error(error: Error) -> OpenError {
    match error {
        Error::Invalid { field, found, accepted } => {
            let field = if field == "tls" { "tls" } else { "endpoints" };
            OpenError::Config(ConfigIssue { field, found, accepted })
        }
        other => OpenError::Store(read_error(other)),
    }
}

/// Converts a commit error. After a protocol error the commit may have been applied.
fn commit_error(error: Error, commit: &Commit) -> StoreError {
    match error {
        Error::Indeterminate { .. } | Error::Protocol { .. } => {
            StoreError::Indeterminate { id: commit.idempotency_id.clone(), source: error.into() }
        }
        Error::TooLarge { .. } => {
            StoreError::TooLarge { what: "writes", bytes: check::commit_bytes(commit), bytes_max: 0 }
        }
        other => read_error(other),
    }
}

/// Converts any other error. Reads change nothing, so an unknown outcome is reported as unavailable.
fn read_error(error: Error) -> StoreError {
    match error {
        Error::Invalid { field: "revision", found, accepted } => {
            StoreError::invalid("token", found, accepted)
        }
        Error::Invalid { field, found, accepted } => {
            StoreError::invalid("request", format!("{field}: {found}"), accepted)
        }
        // This crate never writes a record that is too large for a response.
        Error::TooLarge { .. } => StoreError::corrupt("a response", error),
        Error::NotFound { message } => StoreError::NotFound { key: message },
        Error::NoSpace { message } => StoreError::NoSpace { what: message },
        Error::TooOld { requested, oldest } => {
            StoreError::TooOld { requested: version(requested), oldest: version(oldest) }
        }
        Error::Denied { message } => StoreError::Denied { what: message },
        other => StoreError::unavailable(other),
    }
}

/// Converts an etcd revision, which is never negative.
fn version(revision: i64) -> Version {
    Version(u64::try_from(revision).unwrap_or(0))
}

/// Converts a version to an etcd revision. One that is out of range becomes `i64::MAX`, which etcd never
/// assigns.
fn revision(version: Version) -> i64 {
    i64::try_from(version.0).unwrap_or(i64::MAX)
}

fn header_revision(header: Option<&ResponseHeader>) -> Version {
    version(header.map_or(0, |header| header.revision))
}

fn record(kv: KeyValue) -> Result<Record, StoreError> {
    let KeyValue { key, value, mod_revision, .. } = kv;
    wire::record(&key, value, version(mod_revision).0)
}

/// True if FlareDB assigned `version`, before the records were migrated back.
fn is_flaredb_version(version: Version) -> bool {
    version.0 >= REVISION_GAP
}

fn event(event: mvccpb::Event) -> Result<Event, StoreError> {
    let kind = event.r#type();
    let previous = event.prev_kv.map_or(0, |kv| kv.mod_revision);
    let kv = event.kv.unwrap_or_default();
    let is_new = kind == EventType::Put && kv.create_revision == kv.mod_revision;
    if previous == 0 && !is_new {
        // The previous record has just been compacted away, so the caller must relist.
        let requested = version(kv.mod_revision);
        return Err(StoreError::TooOld { requested, oldest: requested.next() });
    }
    let value = (kind == EventType::Put).then_some(kv.value);
    Ok(Event { key: wire::decode_key(&kv.key)?, value, previous: version(previous) })
}

#[async_trait]
impl MetadataStore for ChainFireStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        check::key(&self.namespace, key)?;
        let request = transaction::get(wire::key(key.to_owned()), gate::key(&self.namespace));
        let response = self.client.txn(request).await.map_err(read_error)?;
        let is_gate_absent = response.succeeded;
        let newest = header_revision(response.header.as_ref());
        let found = match response.responses.into_iter().next().and_then(|response| response.response) {
            Some(Response::ResponseRange(mut range)) => range.kvs.pop(),
            _ => return Err(StoreError::unavailable("the response to a read is empty")),
        };
        match found {
            Some(gate) if !is_gate_absent => Err(gate::moved_error(&self.namespace, &gate)),
            found => {
                // All FlareDB writes are copied back before reads resume here, so any FlareDB version is
                // satisfied.
                let at_least = if is_flaredb_version(at_least) { Version::ABSENT } else { at_least };
                check::min_version(at_least, newest)?;
                found.map(record).transpose()
            }
        }
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        check::scan(&self.namespace, scan, token)?;
        if let Some(token) = token.filter(|token| is_flaredb_version(token.revision)) {
            return Err(StoreError::TooOld { requested: token.revision, oldest: Version::ABSENT });
        }
        if scan.delimiter.is_none() {
            return self.read_page(scan, scan.records_max(), token).await;
        }
        let read = |token: Option<Token>| async move {
            self.read_page(scan, SCAN_RECORDS_MAX, token.as_ref()).await
        };
        delimiter::page(scan, token, read).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        check::commit(&self.namespace, &commit)?;
        let result = self.send_commit(&commit).await;
        let response = result.map_err(|error| commit_error(error, &commit))?;
        match transaction::parse_outcome(&commit, response)? {
            TxnOutcome::Committed(version) => Ok(version),
            TxnOutcome::Moved(gate) => Err(gate::moved_error(&self.namespace, &gate)),
            TxnOutcome::Conflict(partial) => Err(StoreError::Conflict(self.load_conflict(partial).await)),
        }
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        check::prefix(&self.namespace, prefix)?;
        if is_flaredb_version(from) {
            // A FlareDB version identifies no position in this cluster's history.
            return Err(StoreError::TooOld { requested: from, oldest: Version::ABSENT });
        }
        let (gate, newest) = self.read_gate(0).await?;
        check::watch_start(from, newest)?;
        // Pin "now" to the revision just read, so that the watch sees a gate written right after it.
        let from = if from == Version::ABSENT { newest.next() } else { from };
        // Writes after the gate are copied back from the other backend, where they have different versions.
        if let Some(gate) = gate.filter(|gate| from > version(gate.mod_revision)) {
            return Err(gate::moved_error(&self.namespace, &gate));
        }
        // Watch the whole namespace, so that the gate arrives in revision order.
        let range = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec());
        let request = WatchRequest { range, from: revision(from), prev_kv: true };
        let revisions = self.client.watch(request).await.map_err(read_error)?;
        let namespace = self.namespace;
        let prefix = prefix.to_owned();
        let filter = move |next: Result<_, Error>| {
            stream::iter(gate::filter_revision(&namespace, &prefix, next.map_err(read_error)))
        };
        let position = Position { store: self.clone(), next: from };
        let revisions = revisions.flat_map(filter).boxed();
        Ok(wire::watch(position.track(revisions)))
    }
}
