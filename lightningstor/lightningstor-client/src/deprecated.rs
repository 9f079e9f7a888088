//! Deprecated aliases for released names.

use http::HeaderMap;

use crate::{Crc, ObjectDownload, ObjectRef, Pages, S3, S3Error, copy::metadata_headers, with_retries};

/// The former name of [`ObjectRef`].
#[deprecated(note = "use `ObjectRef`")]
pub type At<'a> = ObjectRef<'a>;

/// The former name of [`ObjectDownload`].
#[deprecated(note = "use `ObjectDownload`")]
pub type Found = ObjectDownload;

/// The former name of [`metadata_headers`].
#[deprecated(note = "use `metadata_headers`")]
pub fn kept(headers: &HeaderMap) -> HeaderMap {
    metadata_headers(headers)
}

/// The former name of [`with_retries`].
#[deprecated(note = "use `with_retries`")]
pub async fn patiently<T, F>(work: impl Fn() -> F) -> Result<T, S3Error>
where
    F: Future<Output = Result<T, S3Error>>,
{
    with_retries(work).await
}

impl Crc {
    /// The former name of [`Self::from_headers`].
    #[deprecated(note = "use `from_headers`")]
    pub fn stated(headers: &HeaderMap) -> Option<Self> {
        Self::from_headers(headers)
    }

    /// The former name of [`Self::matches_parts`].
    #[deprecated(note = "use `matches_parts`")]
    pub fn is_of(self, parts: impl IntoIterator<Item = (u64, u64)>) -> bool {
        self.matches_parts(parts)
    }
}

impl S3Error {
    /// The former name of [`Self::is_retryable`].
    #[deprecated(note = "use `is_retryable`")]
    pub fn is_passing(&self) -> bool {
        self.is_retryable()
    }

    /// The former name of [`Self::is_unsupported`].
    #[deprecated(note = "use `is_unsupported`")]
    pub fn is_unknown(&self) -> bool {
        self.is_unsupported()
    }
}

impl S3 {
    /// The former name of [`Self::with_certificate_hint`].
    #[deprecated(note = "use `with_certificate_hint`")]
    #[must_use]
    pub fn advising(self, hint: &'static str) -> Self {
        self.with_certificate_hint(hint)
    }

    /// The former name of [`Self::abort_all_uploads`].
    #[deprecated(note = "use `abort_all_uploads`")]
    pub async fn give_up(&self) {
        self.abort_all_uploads().await;
    }
}

impl Pages<'_> {
    /// The former name of [`Self::start_after`].
    #[deprecated(note = "use `start_after`")]
    pub fn behind(self, key: &str) -> Self {
        self.start_after(key)
    }
}
