//! Operator access to an embedded store, through the admin socket of the process that has it open.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use async_trait::async_trait;
use bytes::Bytes;
use flaredb_proto::v1;
use tokio::{net::UnixStream, time::timeout};

use super::{
    RestoreTarget,
    protocol::{self, CommitRequest, Operation, Request, Response, ScanRequest},
};
use crate::{
    Commit, Credentials, MetadataConfig, MetadataStore, Namespace, OpenError, Page, Record, Scan, StoreError,
    Token, Version, Watch, Write, check, delimiter, wire,
};

/// One service's embedded store. It supports gets, scans and commits, even while fenced. Idempotency
/// ids are not sent, and every failed commit is reported as [`StoreError::Indeterminate`].
#[derive(Debug, Clone)]
pub struct EmbeddedAdmin {
    dir: PathBuf,
    namespace: Namespace,
    /// Serves the socket if the service is stopped.
    _local: Option<Arc<dyn MetadataStore>>,
}

impl EmbeddedAdmin {
    /// Connects to the running service, or opens the store itself. The directory must exist.
    pub async fn connect(dir: &Path, namespace: Namespace) -> Result<Self, OpenError> {
        let remote = Self { dir: dir.to_owned(), namespace, _local: None };
        if remote.exchange(&Request::default()).await.is_ok() {
            return Ok(remote);
        }
        check_owner(dir).map_err(|error| OpenError::Folder { path: dir.to_owned(), source: error.into() })?;
        let config = MetadataConfig { data_dir: Some(dir.to_owned()), ..MetadataConfig::default() };
        let local = crate::open(&config, namespace, Credentials::default()).await?;
        Ok(Self { _local: Some(local), ..remote })
    }

    async fn exchange(&self, request: &Request) -> io::Result<Response> {
        let exchange = async {
            let dir = File::open(&self.dir)?;
            let mut stream = UnixStream::connect(protocol::socket_path(&dir)).await?;
            protocol::send(&mut stream, request).await?;
            protocol::receive(&mut stream).await
        };
        timeout(protocol::TIMEOUT, exchange).await?
    }

    async fn call(&self, operation: Operation) -> io::Result<Response> {
        let response = self.exchange(&Request { operation: Some(operation) }).await?;
        match response.error {
            Some(message) => Err(io::Error::other(message)),
            None => Ok(response),
        }
    }

    /// Reads a page, ignoring the scan's limit and delimiter. The socket has only plain scans, so the other
    /// options are applied here.
    async fn read_page(&self, scan: &Scan, token: Option<Token>) -> Result<Page, StoreError> {
        let request = ScanRequest {
            prefix: scan.prefix.clone(),
            from: scan.start(None).into(),
            token: token.as_ref().map(Token::to_string),
        };
        let response = self.call(Operation::Scan(request)).await.map_err(StoreError::unavailable)?;
        let next = response.next.map(|token| token.parse::<Token>()).transpose();
        let next = next.map_err(StoreError::unavailable)?;
        let key_prefix = scan.key_prefix();
        let records =
            response.records.into_iter().filter(|found| found.key.starts_with(key_prefix.as_bytes()));
        let decode = |found: v1::Record| {
            decode_record(v1::Record { value: scan.truncate_value(found.value), ..found })
        };
        Ok(Page {
            records: records.map(decode).collect::<Result<_, _>>()?,
            folded: Vec::new(),
            revision: Version(response.revision),
            next: next.filter(|next| next.start.starts_with(key_prefix.as_bytes())),
        })
    }
}

/// Opening a database creates files, which its service could not use if they were another user's.
fn check_owner(dir: &Path) -> io::Result<()> {
    if fs::metadata(dir)?.uid() == fs::metadata("/proc/self")?.uid() {
        return Ok(());
    }
    Err(io::Error::other("it belongs to another user, and its service does not respond; restart the service"))
}

fn decode_record(record: v1::Record) -> Result<Record, StoreError> {
    wire::record(&record.key, record.value, record.version)
}

fn unsupported(request: &str) -> StoreError {
    StoreError::invalid("request", request, "gets, scans and commits on the admin socket")
}

#[async_trait]
impl MetadataStore for EmbeddedAdmin {
    async fn get(&self, key: &str, _at_least: Version) -> Result<Option<Record>, StoreError> {
        let mut response =
            self.call(Operation::Get(key.to_owned())).await.map_err(StoreError::unavailable)?;
        response.records.pop().map(decode_record).transpose()
    }

    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError> {
        check::scan(&self.namespace, scan, token)?;
        if scan.limit == 0 && scan.delimiter.is_none() {
            return self.read_page(scan, token.cloned()).await;
        }
        delimiter::page(scan, token, |token| self.read_page(scan, token)).await
    }

    async fn commit(&self, commit: Commit) -> Result<Version, StoreError> {
        if !commit.nothing_under.is_empty() {
            return Err(unsupported("a prefix compare"));
        }
        let mut request = CommitRequest::default();
        for compare in commit.compares {
            let key = compare.key.into();
            request.compares.push(v1::Record { key, value: Bytes::new(), version: compare.version.0 });
        }
        for write in commit.writes {
            match write {
                Write::Put { key, value } => {
                    request.puts.push(v1::Record { key: key.into(), value, version: 0 })
                }
                Write::Delete { key } => request.deletes.push(key),
            }
        }
        match self.call(Operation::Commit(request)).await {
            Ok(response) => Ok(Version(response.revision)),
            Err(error) => Err(StoreError::Indeterminate { id: None, source: error.into() }),
        }
    }

    async fn watch(&self, _prefix: &str, _from: Version) -> Result<Watch, StoreError> {
        Err(unsupported("a watch"))
    }
}

#[async_trait]
impl RestoreTarget for EmbeddedAdmin {
    async fn fence(&self) -> Result<(), StoreError> {
        self.call(Operation::SetFence(true)).await.map(drop).map_err(StoreError::unavailable)
    }

    async fn read(&self, from: Bytes) -> Result<Vec<Record>, StoreError> {
        let scan = Scan { from, ..Scan::under(self.namespace.prefix) };
        let mut page = self.page(&scan, None).await?;
        while page.records.is_empty() && page.next.is_some() {
            page = self.page(&scan, page.next.as_ref()).await?;
        }
        Ok(page.records)
    }

    async fn write(&self, writes: Vec<Write>) -> Result<(), StoreError> {
        self.commit(Commit { writes, ..Commit::default() }).await.map(drop)
    }

    async fn release(&self) -> Result<(), StoreError> {
        self.call(Operation::SetFence(false)).await.map(drop).map_err(StoreError::unavailable)
    }
}
