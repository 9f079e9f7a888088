//! The backend `chainfire`: keys of a ChainFire cluster, or of etcd, by nothing but etcd's v3 API.
//!
//! Routing, deadlines and safe retries are the client's; here its answers get the contract's types. A version is the
//! revision that wrote the key, which is the whole store's and so rises for every service's write. The API knows no ids
//! of commits, so each commit under one writes a marker of it ([`markers`]) in the same transaction, and holds only if
//! there is none yet; that makes it safe to send until its outcome is known. Where the service's records have moved, each
//! operation meets the [`gate`], and says so.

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
    transaction::{Carried, Unread},
};
use crate::{
    Commit, ConfigIssue, Conflict, Credentials, Event, IdempotencyId, MetadataStore, Namespace, OpenError,
    Page, Record, Scan, StoreError, Token, Version, Watch, check, fold, wire,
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
    /// Reaches the cluster. TLS is used when the endpoints say `https`.
    ///
    /// # Errors
    /// When the configuration cannot be used, or no node answers.
    pub async fn open(
        endpoints: Vec<String>,
        timeout: Duration,
        credentials: Credentials,
        namespace: Namespace,
    ) -> Result<ChainFireStore, OpenError> {
        Ok(ChainFireStore::over(connect(endpoints, timeout, credentials).await?, namespace))
    }

    /// The service's store over a client that is there already.
    pub fn over(client: Client, namespace: Namespace) -> ChainFireStore {
        let markers = Arc::new(Markers::of(client.clone(), namespace));
        ChainFireStore { client, namespace, markers }
    }

    async fn under_id(&self, commit: &Commit, id: &IdempotencyId) -> Result<TxnResponse, Error> {
        let marker = self.markers.marker(id).await?;
        let lease = marker.lease;
        match self.client.txn_repeatable(self.request(commit, Some(marker))).await {
            // The lease has ended before its time, so nothing was written.
            Err(Error::NotFound { .. }) => {
                self.markers.forget(lease).await;
                let marker = self.markers.marker(id).await?;
                self.client.txn_repeatable(self.request(commit, Some(marker))).await
            }
            answer => answer,
        }
    }

    fn request(&self, commit: &Commit, marker: Option<Marker>) -> TxnRequest {
        transaction::request(commit, gate::key(&self.namespace), marker)
    }

    /// The gate as of a revision (0: the newest), and the newest revision.
    async fn gate(&self, revision: i64) -> Result<(Option<KeyValue>, Version), StoreError> {
        let request = RangeRequest { key: gate::key(&self.namespace), revision, ..RangeRequest::default() };
        let mut read = self.client.range(request).await.map_err(read_failed)?;
        Ok((read.kvs.pop(), newest(read.header.as_ref())))
    }

    /// Reads a page, folding nothing.
    async fn read_page(&self, scan: &Scan, limit: usize, token: Option<&Token>) -> Result<Page, StoreError> {
        let (_, end) = KeyRange::prefix(scan.beginning().into_bytes()).into_request();
        let request = PageRequest {
            range: KeyRange::new(scan.start(token), end),
            limit: u32::try_from(limit).unwrap_or(u32::MAX),
            revision: token.map_or(0, |token| revision(token.revision)),
        };
        let page = self.client.page(request).await.map_err(read_failed)?;
        if token.is_none()
            && let (Some(gate), _) = self.gate(page.revision).await?
        {
            return Err(gate::moved(&self.namespace, &gate));
        }
        let revision = version(page.revision);
        let record = |found: KeyValue| record(KeyValue { value: scan.cut(found.value), ..found });
        let records = page.records.into_iter().map(record).collect::<Result<_, _>>()?;
        let next = page.next.map(|next| Token { revision, start: next.to_vec() });
        Ok(Page { records, revision, next, ..Page::default() })
    }

    async fn carry_out(&self, commit: &Commit) -> Result<TxnResponse, Error> {
        match &commit.idempotency_id {
            Some(id) if !commit.writes.is_empty() => self.under_id(commit, id).await,
            _ => self.client.txn(self.request(commit, None)).await,
        }
    }

    /// What compares found, with the values that the transaction's answer had no room for, as far as they can be read: that
    /// there is a conflict is certain.
    async fn conflict(&self, unread: Unread) -> Conflict {
        let Unread { mut found, revision, values } = unread;
        let mut bytes = 0;
        for record in found.iter_mut().filter_map(|found| found.actual.as_mut()).filter(|_| !values) {
            if bytes >= CONFLICT_BYTES_MAX {
                break;
            }
            let key = Bytes::from(record.key.clone());
            let request = RangeRequest { key, revision, ..RangeRequest::default() };
            let Ok(mut read) = self.client.range(request).await else { break };
            record.value = read.kvs.pop().map(|read| read.value).unwrap_or_default();
            bytes += record.value.len();
        }
        Conflict { found }
    }
}

/// A client that has reached the cluster.
pub(crate) async fn connect(
    endpoints: Vec<String>,
    timeout: Duration,
    credentials: Credentials,
) -> Result<Client, OpenError> {
    let Credentials { ca_pem, identity_pem, password, .. } = credentials;
    let tls = ca_pem.and_then(|ca| Tls { ca, identity: identity_pem }.for_endpoints(&endpoints));
    let user = password.map(|(name, password)| User { name, password });
    let config = ClientConfig { endpoints, tls, user, request_timeout: timeout, ..ClientConfig::default() };
    Client::connect(config).await.map_err(refused_config)
}

/// Only the configuration is judged before a node is reached.
pub(crate) fn refused_config(error: Error) -> OpenError {
    match error {
        Error::Invalid { field, found, accepted } => {
            let field = if field == "tls" { "tls" } else { "endpoints" };
            OpenError::Config(ConfigIssue { field, found, accepted })
        }
        other => OpenError::Store(read_failed(other)),
    }
}

/// What a commit's failure says. What is not understood may have happened.
fn commit_failed(error: Error, commit: &Commit) -> StoreError {
    match error {
        Error::Indeterminate { .. } | Error::Protocol { .. } => {
            StoreError::Indeterminate { id: commit.idempotency_id.clone(), source: error.into() }
        }
        Error::TooLarge { .. } => {
            StoreError::TooLarge { what: "writes", bytes: check::bytes(commit), bytes_max: 0 }
        }
        other => read_failed(other),
    }
}

/// What any other failure says; where nothing is written, what is not known did not happen.
fn read_failed(error: Error) -> StoreError {
    match error {
        Error::Invalid { field: "revision", found, accepted } => {
            StoreError::invalid("token", found, accepted)
        }
        Error::Invalid { field, found, accepted } => {
            StoreError::invalid("request", format!("{field}: {found}"), accepted)
        }
        // Nobody writes records through this crate that no answer has room for.
        Error::TooLarge { .. } => StoreError::corrupt("an answer", error),
        Error::NotFound { message } => StoreError::NotFound { key: message },
        Error::NoSpace { message } => StoreError::NoSpace { what: message },
        Error::TooOld { requested, oldest } => {
            StoreError::TooOld { requested: version(requested), oldest: version(oldest) }
        }
        Error::Denied { message } => StoreError::Denied { what: message },
        other => StoreError::unavailable(other),
    }
}

/// A revision of etcd's, which is never negative.
fn version(revision: i64) -> Version {
    Version(u64::try_from(revision).unwrap_or(0))
}

/// A version as etcd's; one that is beyond its numbers is none that it ever gives.
fn revision(version: Version) -> i64 {
    i64::try_from(version.0).unwrap_or(i64::MAX)
}

fn newest(header: Option<&ResponseHeader>) -> Version {
    version(header.map_or(0, |header| header.revision))
}

fn record(found: KeyValue) -> Result<Record, StoreError> {
    let KeyValue { key, value, mod_revision, .. } = found;
    wire::record(&key, value, version(mod_revision).0)
}

/// Whether a version is of a time when the service's records were in FlareDB, from where they have come back.
fn is_flaredbs(version: Version) -> bool {
    version.0 >= REVISION_GAP
}

fn event(event: mvccpb::Event) -> Result<Event, StoreError> {
    let (kind, previous) = (event.r#type(), event.prev_kv.map_or(0, |before| before.mod_revision));
    let kv = event.kv.unwrap_or_default();
    let is_new = kind == EventType::Put && kv.create_revision == kv.mod_revision;
    if previous == 0 && !is_new {
        // There was a record, and history has just forgotten which: only a list says what is true now.
        let requested = version(kv.mod_revision);
        return Err(StoreError::TooOld { requested, oldest: requested.next() });
    }
    let value = (kind == EventType::Put).then_some(kv.value);
    Ok(Event { key: wire::text(&kv.key)?, value, previous: version(previous) })
}

#[async_trait]
impl MetadataStore for ChainFireStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        check::key(&self.namespace, key)?;
        let request = transaction::get(wire::key(key.to_owned()), gate::key(&self.namespace));
        let answer = self.client.txn(request).await.map_err(read_failed)?;
        let (is_here, newest) = (answer.succeeded, newest(answer.header.as_ref()));
        let found = match answer.responses.into_iter().next().and_then(|answer| answer.response) {
            Some(Response::ResponseRange(mut read)) => read.kvs.pop(),
            _ => return Err(StoreError::unavailable("the response to a read is empty")),
        };
        match found {
            Some(gate) if !is_here => Err(gate::moved(&self.namespace, &gate)),
            found => {
                // Everything that was written elsewhere has come back before anybody reads here.
                check::reached(if is_flaredbs(at_least) { Version::ABSENT } else { at_least }, newest)?;
                found.map(record).transpose()
            }
        }
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        check::scan(&self.namespace, scan, token)?;
        if let Some(token) = token.filter(|token| is_flaredbs(token.revision)) {
            return Err(StoreError::TooOld { requested: token.revision, oldest: Version::ABSENT });
        }
        if scan.delimiter.is_none() {
            return self.read_page(scan, scan.records_max(), token).await;
        }
        let read = |token: Option<Token>| async move {
            self.read_page(scan, SCAN_RECORDS_MAX, token.as_ref()).await
        };
        fold::page(scan, token, read).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        check::commit(&self.namespace, &commit)?;
        let carried = self.carry_out(&commit).await;
        let answer = carried.map_err(|error| commit_failed(error, &commit))?;
        match transaction::carried(&commit, answer)? {
            Carried::At(version) => Ok(version),
            Carried::Moved(gate) => Err(gate::moved(&self.namespace, &gate)),
            Carried::Refused(unread) => Err(StoreError::Conflict(self.conflict(unread).await)),
        }
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        check::prefix(&self.namespace, prefix)?;
        if is_flaredbs(from) {
            // What has happened here since is not known by that number.
            return Err(StoreError::TooOld { requested: from, oldest: Version::ABSENT });
        }
        let (gate, newest) = self.gate(0).await?;
        check::follows(from, newest)?;
        // From now on means from here on: a gate that is put a moment later must come by.
        let from = if from == Version::ABSENT { newest.next() } else { from };
        // What comes behind the gate is brought back from elsewhere, where it has other numbers.
        if let Some(gate) = gate.filter(|gate| from > version(gate.mod_revision)) {
            return Err(gate::moved(&self.namespace, &gate));
        }
        // All that is the service's, because the gate must come in its place.
        let range = KeyRange::prefix(self.namespace.prefix.as_bytes().to_vec());
        let request = WatchRequest { range, from: revision(from), prev_kv: true };
        let revisions = self.client.watch(request).await.map_err(read_failed)?;
        let (namespace, prefix) = (self.namespace, prefix.to_owned());
        let delivered = move |next: Result<_, Error>| {
            stream::iter(gate::delivered(&namespace, &prefix, next.map_err(read_failed)))
        };
        let position = Position { store: self.clone(), next: from };
        Ok(wire::watch(position.followed(revisions.flat_map(delivered).boxed())))
    }
}
