//! Conditional reads (RFC 9110 §13).

use http::{HeaderMap, StatusCode, header::IF_RANGE};
use s3s::{
    S3Error, S3ErrorCode, S3Result,
    dto::{ETag, ETagCondition, Timestamp},
};

use super::times::{last_modified, last_modified_header};
use crate::metadata::head::HeadSummary;

/// The preconditions of a read request.
pub(super) struct Conditions<'a> {
    pub(super) if_match: Option<&'a ETagCondition>,
    pub(super) if_none_match: Option<&'a ETagCondition>,
    pub(super) modified_since: Option<&'a Timestamp>,
    pub(super) unmodified_since: Option<&'a Timestamp>,
}

impl Conditions<'_> {
    /// Evaluates the preconditions in the order of RFC 9110 §13.2.2. HTTP dates have a resolution of one
    /// second.
    pub(super) fn check(&self, summary: &HeadSummary) -> S3Result {
        let matches_etag = |condition: &ETagCondition| match condition {
            ETagCondition::Any => true,
            ETagCondition::ETag(expected) => summary.has_etag(expected.value()),
        };
        let failed = match (self.if_match, self.unmodified_since) {
            (Some(expected), _) => !matches_etag(expected),
            (None, Some(since)) => last_modified(summary) > *since,
            (None, None) => false,
        };
        if failed {
            return Err(S3Error::new(S3ErrorCode::PreconditionFailed));
        }
        let is_unchanged = match (self.if_none_match, self.modified_since) {
            (Some(cached), _) => matches_etag(cached),
            (None, Some(since)) => last_modified(summary) <= *since,
            (None, None) => false,
        };
        if !is_unchanged {
            return Ok(());
        }
        let mut not_modified = S3Error::new(S3ErrorCode::NotModified);
        not_modified.set_status_code(StatusCode::NOT_MODIFIED);
        Err(not_modified)
    }
}

/// Whether `If-Range` is absent or matches the object (RFC 9110 §13.1.5). If not, the whole object is sent
/// instead of the range.
pub(super) fn if_range_matches(request_headers: &HeaderMap, summary: &HeadSummary) -> bool {
    let Some(validator) = request_headers.get(IF_RANGE) else { return true };
    let etag = ETag::Strong(summary.etag()).to_http_header().ok();
    etag.as_ref() == Some(validator) || last_modified_header(summary).as_ref() == Some(validator)
}
