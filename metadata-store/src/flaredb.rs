//! The `flaredb` backend: a Strong namespace in a FlareDB cluster.
//!
//! The client handles routing, deadlines and safe retries; this module converts its responses to the
//! contract's types. The client resends a commit with an idempotency id until its outcome is known. Without
//! an id, an unknown outcome is returned to the caller.

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use flaredb_client::{
    ClientConfig, CommitRequest, Error, RdbClient, ScanRequest, Tls, WatchEvent, WatchResponse,
};
use flaredb_proto::{
    limits::SCAN_RECORDS_MAX,
    v1::{self, CreateNamespaceRequest, Fold, NamespaceMode},
};
use futures::StreamExt as _;
use tokio::task::JoinSet;

use crate::{
    Commit, ConfigIssue, Credentials, Event, IdempotencyId, Location, MetadataStore, Namespace, OpenError,
    Page, Record, Revision, Scan, StoreError, Token, Version, Watch, check, delimiter,
    discovery::{self, KnownNodes},
    wire,
};

/// A service's metadata in a FlareDB cluster. Clones share the connections.
#[derive(Clone)]
pub struct FlareDbStore {
    client: RdbClient,
    namespace: Namespace,
    /// The task that adds newly registered nodes to the client. Aborted when the last clone is dropped.
    _discovery: Arc<JoinSet<()>>,
}

impl fmt::Debug for FlareDbStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FlareDbStore").field("namespace", &self.namespace.name).finish_non_exhaustive()
    }
}

pub(crate) async fn connect(
    endpoints: Vec<String>,
    timeout: Duration,
    credentials: Credentials,
) -> Result<RdbClient, OpenError> {
    let Credentials { ca_pem, identity_pem, token, .. } = credentials;
    let tls = ca_pem.map(|ca| Tls { ca, identity: identity_pem });
    let config = ClientConfig { endpoints, tls, token, request_timeout: timeout, ..ClientConfig::default() };
    RdbClient::connect(config).await.map_err(connect_error)
}

impl FlareDbStore {
    /// Connects to the cluster and opens the service's namespace, creating it if `create` is set.
    ///
    /// # Errors
    /// If the configuration is invalid, no node responds, or the namespace is not the service's.
    pub async fn open(
        endpoints: Vec<String>,
        timeout: Duration,
        credentials: Credentials,
        namespace: Namespace,
        create: bool,
    ) -> Result<FlareDbStore, OpenError> {
        FlareDbStore::over(connect(endpoints, timeout, credentials).await?, namespace, create).await
    }

    /// Opens the service's store on an existing client.
    ///
    /// # Errors
    /// If no node responds, or the namespace is not the service's.
    pub async fn over(
        client: RdbClient,
        namespace: Namespace,
        create: bool,
    ) -> Result<FlareDbStore, OpenError> {
        let info = ensure_namespace(&client, namespace, create).await?;
        if info.mode() != NamespaceMode::Strong || info.key_prefix != namespace.prefix {
            let prefix = String::from_utf8_lossy(&info.key_prefix);
            let mode = info.mode().as_str_name();
            let problem = format!("found {mode} with keys under {prefix:?}; it is not this service's");
            return Err(OpenError::Namespace { name: namespace.name.to_owned(), problem });
        }
        Ok(FlareDbStore { client, namespace, _discovery: Arc::default() })
    }

    /// Keeps discovering new FlareDB nodes through the registry in `chainfire`.
    pub(crate) fn with_discovery(self, chainfire: chainfire_client::Client, known: KnownNodes) -> Self {
        let mut task = JoinSet::new();
        task.spawn(discovery::refresh_endpoints(chainfire.following_members(), self.client.clone(), known));
        Self { _discovery: Arc::new(task), ..self }
    }

    /// Reads a page. Returns `None` if the scan has a delimiter and the node is too old to support that.
    async fn read_page(&self, scan: &Scan, token: Option<&Token>) -> Result<Option<Page>, StoreError> {
        let to_u32 = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        let fold = scan.delimiter.clone().map(|delimiter| Fold {
            first_bytes: to_u32(scan.key_prefix().len()),
            delimiter: delimiter.into(),
        });
        let has_delimiter = fold.is_some();
        let request = ScanRequest {
            namespace: self.namespace.name.to_owned(),
            start_key: scan.start(token).into(),
            end_key: scan.end().unwrap_or_default().into(),
            limit: to_u32(scan.records_max()),
            revision: token.map_or(0, |token| token.revision.0),
            keys_only: scan.value_bytes_max == Some(0),
            value_bytes_max: scan.value_bytes_max.map_or(0, to_u32),
            fold,
            ..ScanRequest::default()
        };
        let page = self.client.scan_page(request).await.map_err(read_error)?;
        if has_delimiter && !page.folds {
            return Ok(None);
        }
        let revision = Version(page.revision);
        let to_record =
            |found: v1::Record| record(v1::Record { value: scan.truncate_value(found.value), ..found });
        let records = page.records.into_iter().map(to_record).collect::<Result<_, _>>()?;
        let folded = page.folded.iter().map(|folded| wire::decode_key(folded)).collect::<Result<_, _>>()?;
        let next = (!page.next_key.is_empty()).then(|| Token { revision, start: page.next_key.to_vec() });
        Ok(Some(Page { records, folded, revision, next }))
    }
}

/// Converts a connection error. Before a node is reached, only the configuration can be invalid.
fn connect_error(error: Error) -> OpenError {
    match error {
        Error::Invalid { field, found, accepted } => {
            let field = if field == "tls" { "tls" } else { "endpoints" };
            OpenError::Config(ConfigIssue { field, found, accepted })
        }
        other => OpenError::Store(read_error(other)),
    }
}

/// Returns the namespace, creating it if it is missing and `create` is set. Tolerates concurrent creation.
async fn ensure_namespace(
    client: &RdbClient,
    namespace: Namespace,
    create: bool,
) -> Result<v1::Namespace, OpenError> {
    let problem = |problem: String| OpenError::Namespace { name: namespace.name.to_owned(), problem };
    match client.namespaces().describe(namespace.name).await {
        Err(Error::NotFound { .. }) if create => {}
        Err(Error::NotFound { message }) => return Err(problem(format!("{message}; create it first"))),
        other => return other.map_err(|error| OpenError::Store(read_error(error))),
    }
    let request = CreateNamespaceRequest {
        name: namespace.name.to_owned(),
        mode: NamespaceMode::Strong.into(),
        key_prefix: namespace.prefix.into(),
        ..CreateNamespaceRequest::default()
    };
    match client.namespaces().create(request).await {
        Ok(created) => Ok(created),
        Err(Error::AlreadyExists { .. } | Error::Indeterminate { .. }) => client
            .namespaces()
            .describe(namespace.name)
            .await
            .map_err(|error| OpenError::Store(read_error(error))),
        Err(Error::Denied { message }) => Err(problem(format!(
            "it does not exist and may not be created ({message}); create it as an operator"
        ))),
        Err(other) => Err(OpenError::Store(read_error(other))),
    }
}

/// Converts a commit error. After a protocol error the commit may have been applied.
fn commit_error(error: Error, id: Option<IdempotencyId>) -> StoreError {
    match error {
        Error::Indeterminate { .. } | Error::Protocol { .. } => {
            StoreError::Indeterminate { id, source: error.into() }
        }
        other => read_error(other),
    }
}

/// Converts any other error. Reads change nothing, so an unknown outcome is reported as unavailable.
fn read_error(error: Error) -> StoreError {
    match error {
        Error::Invalid { field, found, accepted } => {
            StoreError::invalid("request", format!("{field}: {found}"), accepted)
        }
        Error::TooLarge { what, found, accepted } => {
            StoreError::TooLarge { what, bytes: found, bytes_max: accepted }
        }
        Error::Conflict { conflicts } => wire::conflict(conflicts),
        Error::NotFound { message } => StoreError::NotFound { key: message },
        Error::NoSpace { message, .. } => StoreError::NoSpace { what: message },
        Error::TooOld { requested, oldest } => {
            StoreError::TooOld { requested: Version(requested), oldest: Version(oldest) }
        }
        Error::Denied { message } | Error::Unauthenticated { message } => {
            StoreError::Denied { what: message }
        }
        Error::Moved { namespace: service, endpoints, .. } => {
            StoreError::Moved { service, to: Location::from_redirect(&endpoints) }
        }
        Error::WrongMode { namespace, mode } => {
            StoreError::invalid("namespace", format!("{namespace}, which is {mode}"), "a strong one")
        }
        other => StoreError::unavailable(other),
    }
}

fn record(found: v1::Record) -> Result<Record, StoreError> {
    wire::record(&found.key, found.value, found.version)
}

fn revision(response: WatchResponse) -> Result<Revision, StoreError> {
    let events = response.events.into_iter().map(event).collect::<Result<_, _>>()?;
    Ok(Revision { version: Version(response.revision), events })
}

fn event(event: WatchEvent) -> Result<Event, StoreError> {
    let WatchEvent { key, value, previous_version } = event;
    Ok(Event { key: wire::decode_key(&key)?, value, previous: Version(previous_version) })
}

#[async_trait]
impl MetadataStore for FlareDbStore {
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError> {
        check::key(&self.namespace, key)?;
        let response = self.client.get(self.namespace.name, key).await.map_err(read_error)?;
        check::min_version(at_least, Version(response.revision))?;
        response.record.map(record).transpose()
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        check::scan(&self.namespace, scan, token)?;
        match self.read_page(scan, token).await? {
            Some(page) => Ok(page),
            None => {
                let flat_scan = &Scan { delimiter: None, limit: SCAN_RECORDS_MAX, ..scan.clone() };
                let read = |token: Option<Token>| async move {
                    let page = self.read_page(flat_scan, token.as_ref()).await?;
                    page.ok_or_else(|| StoreError::unavailable("an ungrouped scan page got no response"))
                };
                delimiter::page(scan, token, read).await
            }
        }
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        check::commit(&self.namespace, &commit)?;
        let Commit { compares, nothing_under, writes, idempotency_id: id } = commit;
        let request = CommitRequest {
            namespace: self.namespace.name.to_owned(),
            compares: wire::compares(compares, nothing_under),
            writes: wire::writes(writes),
            idempotency_id: wire::id(id.as_ref()),
        };
        self.client.commit(request).await.map(Version).map_err(|error| commit_error(error, id))
    }

    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError> {
        check::prefix(&self.namespace, prefix)?;
        let revisions = self.client.watch(self.namespace.name, prefix, from.0).await.map_err(read_error)?;
        let revisions = revisions.map(|next| next.map_err(read_error).and_then(revision));
        Ok(wire::watch(revisions))
    }

    async fn revision(&self, prefix: &str) -> Result<Version, StoreError> {
        check::scan(&self.namespace, &Scan::under(prefix), None)?;
        // A get costs less than a scan, because frequent gets share a stream.
        let response = self.client.get(self.namespace.name, prefix).await.map_err(read_error)?;
        Ok(Version(response.revision))
    }

    async fn size_bytes(&self) -> Result<Option<u64>, StoreError> {
        let info = self.client.namespaces().describe(self.namespace.name).await.map_err(read_error)?;
        Ok(Some(info.bytes))
    }
}

#[cfg(test)]
mod tests {
    use flaredb_client::NodeError;

    use super::*;

    fn node_error() -> NodeError {
        NodeError { endpoint: "http://db".to_owned(), message: "gone".to_owned() }
    }

    #[test]
    fn only_commits_can_be_indeterminate() {
        let unknown = || Error::Indeterminate { source: node_error() };
        assert!(commit_error(unknown(), None).may_have_happened());
        assert!(commit_error(Error::Protocol { source: node_error() }, None).may_have_happened());
        assert!(matches!(read_error(unknown()), StoreError::Unavailable { .. }));
        let unavailable = commit_error(Error::Unavailable { source: node_error() }, None);
        assert!(matches!(unavailable, StoreError::Unavailable { .. }) && unavailable.is_transient());
        let denied = commit_error(Error::Denied { message: "no".to_owned() }, None);
        assert!(matches!(denied, StoreError::Denied { .. }) && !denied.is_transient());
    }
}
