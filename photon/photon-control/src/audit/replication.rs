//! Copies the entries of every other node to this voter.
//!
//! Voters are copied too, so a new or rebuilt voter also receives the entries of nodes that no longer exist.
//!
//! A node that has no new entries holds a request for a few seconds, and responds as soon as it collects one.

use std::{collections::HashMap, net::SocketAddr, time::Duration};

use photon_join_proto::cloud::{
    ReadAuditRecordsRequest, ReadAuditRecordsResponse, audit_peers_client::AuditPeersClient,
};
use photon_runtime::{BoxError, ClientTls, next_tick, roster::RosterNode};
use tokio::{
    task::{AbortHandle, JoinSet, spawn_blocking},
    time::{Instant, sleep_until, timeout},
};
use tonic::{Request, metadata::MetadataValue};

use super::{
    Audit, INTERVAL,
    index::Index,
    record::{Field, Record},
};
use crate::CredentialStore;

/// Allows the node to hold a request. An older node ignores it, and is then polled once per `INTERVAL`.
pub(super) const WAIT_HEADER: &str = "photon-audit-wait";

/// The port of every node's control API.
const API_PORT: u16 = 7206;
const WAIT_MAX: Duration = Duration::from_secs(4);
const CALL_TIMEOUT: Duration = Duration::from_secs(6);
/// Keeps a response below tonic's limit of 4 MiB.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Runs one task for each node of the roster.
pub(super) async fn run(audit: Audit, credential_store: CredentialStore, own_name: String) {
    audit.wait_until_loaded().await;
    let mut tasks = JoinSet::new();
    let mut followed: HashMap<_, AbortHandle> = HashMap::new();
    let identity = |node: &RosterNode| (node.name.clone(), node.address, node.voter);
    loop {
        if let Ok(roster) = credential_store.roster() {
            let mut previous = std::mem::take(&mut followed);
            for node in roster.machines.iter().filter(|node| node.name != own_name) {
                let start = || tasks.spawn(follow(audit.clone(), credential_store.clone(), node.clone()));
                followed.insert(identity(node), previous.remove(&identity(node)).unwrap_or_else(start));
            }
            previous.values().for_each(AbortHandle::abort);
            audit
                .0
                .unreachable_nodes
                .lock()
                .retain(|name| roster.machines.iter().any(|node| node.name == *name));
        }
        while tasks.try_join_next().is_some() {}
        next_tick(INTERVAL).await;
    }
}

async fn follow(audit: Audit, credential_store: CredentialStore, node: RosterNode) {
    let mut cursor = String::new();
    loop {
        let Err(error) = Box::pin(copy(&audit, &credential_store, &node, &mut cursor)).await;
        if audit.0.unreachable_nodes.lock().insert(node.name.clone()) {
            tracing::info!(node = node.name, %error, "cannot copy audit entries");
        }
        next_tick(INTERVAL).await;
    }
}

/// Connects to a node and copies its entries until a call fails.
async fn copy(
    audit: &Audit,
    credential_store: &CredentialStore,
    node: &RosterNode,
    cursor: &mut String,
) -> Result<std::convert::Infallible, BoxError> {
    let tls = ClientTls {
        ca_pem: Some(credential_store.authority_pem()?.into_bytes()),
        identity_pem: None,
        token: Some(credential_store.read_text("admin.token")?.parse()?),
    };
    let endpoint = tls.endpoint(&format!("https://{}", SocketAddr::new(node.address, API_PORT)))?;
    let mut client = AuditPeersClient::with_interceptor(endpoint.connect_lazy(), tls.bearer());
    // The first response shows at once that the node is reachable.
    let mut may_wait = false;
    loop {
        let sent_at = Instant::now();
        let mut request = Request::new(ReadAuditRecordsRequest { cursor: cursor.clone() });
        if may_wait {
            request.metadata_mut().insert(WAIT_HEADER, MetadataValue::from_static("true"));
        }
        let call = client.read_audit_records(request);
        let response = timeout(CALL_TIMEOUT, call).await??.into_inner();
        if !response.records.is_empty() {
            let audit = audit.clone();
            let node = node.clone();
            spawn_blocking(move || store(&mut audit.0.index.write(), &node, &response.records)).await?;
        }
        *cursor = response.cursor;
        if !response.has_more {
            audit.0.unreachable_nodes.lock().remove(&node.name);
            may_wait = true;
            sleep_until(sent_at + INTERVAL).await;
        }
    }
}

/// A worker speaks only for itself.
pub(super) fn store(index: &mut Index, source: &RosterNode, lines: &[String]) {
    let records = lines.iter().filter_map(|line| Record::parse(line));
    records
        .filter(|record| source.voter || record.field(Field::Node) == source.name)
        .for_each(|record| index.insert(record));
}

/// Returns the cursor after the newest record.
pub(super) fn end_cursor(index: &Index) -> String {
    format!("{:x}-{}", index.epoch, index.last_sequence())
}

/// Waits up to `WAIT_MAX` for a record after `cursor`. Returns true if there is still none.
pub(super) async fn stays_at(audit: &Audit, cursor: &str) -> bool {
    // A slow disk delays the periodic collection. Each request then has to collect by itself.
    let is_collecting = || audit.0.collected_at.lock().elapsed() < 2 * INTERVAL;
    if !is_collecting() {
        return false;
    }
    let mut end_cursor = audit.0.cursor.subscribe();
    let draining = audit.0.shutdown.draining();
    tokio::select! {
        biased;
        _ = end_cursor.wait_for(|end_cursor| end_cursor != cursor) => false,
        () = draining.cancelled() => false,
        // The requests of all voters end in one wake-up.
        () = next_tick(WAIT_MAX) => is_collecting(),
    }
}

/// Returns the records after a cursor.
pub(super) fn read(index: &Index, cursor: &str) -> ReadAuditRecordsResponse {
    let prefix = format!("{:x}-", index.epoch);
    let mut sequence = cursor.strip_prefix(&prefix).and_then(|sequence| sequence.parse().ok()).unwrap_or(0);
    let mut response = ReadAuditRecordsResponse::default();
    let mut bytes = 0;
    for (number, record) in index.inserted_after(sequence) {
        bytes += record.bytes();
        if bytes > RESPONSE_BYTES_MAX {
            response.has_more = true;
            break;
        }
        response.records.push(record.to_string());
        sequence = number;
    }
    response.cursor = format!("{prefix}{sequence}");
    response
}
