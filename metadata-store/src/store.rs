//! The [`MetadataStore`] trait.

use async_trait::async_trait;
use bytes::Bytes;
use futures::{FutureExt as _, stream::BoxStream};

use crate::{Commit, Page, Record, RecordStream, Revision, Scan, StoreError, Token, Version};

/// A stream of revisions. It ends after an error; to resume, open a new watch after the last delivered
/// revision.
pub type Watch = BoxStream<'static, Result<Revision, StoreError>>;

/// A service's metadata on any backend. The backend applies a timeout to every operation.
#[async_trait]
pub trait MetadataStore: Send + Sync {
    /// Returns the record at `key`, if it exists. The read reflects every commit already acknowledged to any
    /// client, and at least revision `at_least`.
    ///
    /// # Errors
    /// [`StoreError::Invalid`] for a key outside the service's prefix, or a backend error.
    async fn get(&self, key: &str, at_least: Version) -> Result<Option<Record>, StoreError>;

    /// Returns one page of a scan, in key order. The first page reads the latest revision, and tokens
    /// continue at that revision.
    ///
    /// # Errors
    /// [`StoreError::TooOld`] if the token's revision has been compacted, or a backend error.
    async fn page(&self, scan: &Scan, token: Option<&Token>) -> Result<Page, StoreError>;

    /// Applies a batch atomically and durably, and returns the new revision. If nothing changed (only
    /// compares, or deletes of absent keys), returns the current revision.
    ///
    /// # Errors
    /// [`StoreError::Conflict`] if a compare fails, [`StoreError::Indeterminate`] if the outcome is unknown,
    /// or a backend error.
    async fn commit(&self, commit: Commit) -> Result<Version, StoreError>;

    /// Watches the keys under `prefix`, starting at revision `from` (0 for future changes only). Each
    /// revision is delivered whole, exactly once and in order.
    ///
    /// # Errors
    /// [`StoreError::TooOld`], here or in the stream, if `from` has been compacted or is greater than the
    /// next revision. The latter means that the store was restored from a backup.
    async fn watch(&self, prefix: &str, from: Version) -> Result<Watch, StoreError>;

    /// Returns the current revision, which reflects every commit already acknowledged to any client. `prefix`
    /// is any prefix that the caller may scan.
    ///
    /// # Errors
    /// Those of [`MetadataStore::page`].
    async fn revision(&self, prefix: &str) -> Result<Version, StoreError> {
        let probe = Scan { limit: 1, value_bytes_max: Some(0), ..Scan::under(prefix) };
        Ok(self.page(&probe, None).await?.revision)
    }

    /// Returns the total size of the service's keys and values, or `None` if the backend does not track it.
    ///
    /// # Errors
    /// A backend error.
    async fn size_bytes(&self) -> Result<Option<u64>, StoreError> {
        Ok(None)
    }

    /// Returns one page of the records under `prefix` (which must end with `/`), with full values.
    ///
    /// # Errors
    /// Those of [`MetadataStore::page`].
    async fn scan(&self, prefix: &str, limit: usize, token: Option<&Token>) -> Result<Page, StoreError> {
        self.page(&Scan { limit, ..Scan::under(prefix) }, token).await
    }

    /// Streams the records of every page of a scan. Common prefixes are left out.
    fn stream(&self, scan: Scan) -> RecordStream<'_> {
        RecordStream::new(Box::new(move |token: Option<Token>| {
            let scan = scan.clone();
            async move { self.page(&scan, token.as_ref()).await }.boxed()
        }))
    }

    /// Streams all records under `prefix` (which must end with `/`), with full values.
    fn stream_under(&self, prefix: &str) -> RecordStream<'_> {
        self.stream(Scan::under(prefix))
    }

    /// Creates a record.
    ///
    /// # Errors
    /// [`StoreError::Conflict`] if it already exists, and the errors of [`MetadataStore::commit`].
    async fn create(&self, key: &str, value: Bytes) -> Result<Version, StoreError> {
        self.commit(Commit::put(key, value, Version::ABSENT)).await
    }

    /// Replaces a record if it is at the expected version.
    ///
    /// # Errors
    /// [`StoreError::Conflict`] if the version differs, and the errors of [`MetadataStore::commit`].
    async fn compare_and_set(
        &self,
        key: &str,
        expected: Version,
        value: Bytes,
    ) -> Result<Version, StoreError> {
        self.commit(Commit::put(key, value, expected)).await
    }

    /// Deletes a record if it is at the expected version.
    ///
    /// # Errors
    /// [`StoreError::Conflict`] if the version differs, and the errors of [`MetadataStore::commit`].
    async fn compare_and_delete(&self, key: &str, expected: Version) -> Result<Version, StoreError> {
        self.commit(Commit::delete(key, expected)).await
    }

    /// Returns the record at `key`, which must exist.
    ///
    /// # Errors
    /// [`StoreError::NotFound`] if it is absent, and the errors of [`MetadataStore::get`].
    async fn fetch(&self, key: &str) -> Result<Record, StoreError> {
        let record = self.get(key, Version::ABSENT).await?;
        record.ok_or_else(|| StoreError::NotFound { key: key.to_owned() })
    }
}

impl std::fmt::Debug for dyn MetadataStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("MetadataStore")
    }
}
