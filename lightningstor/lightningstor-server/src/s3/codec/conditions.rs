//! Conditions under which an object is read (RFC 9110 §13).

use http::{HeaderMap, StatusCode, header::IF_RANGE};
use s3s::{
    S3Error, S3ErrorCode, S3Result,
    dto::{ETag, ETagCondition, Timestamp},
};

use super::times::{last_modified, modified};
use crate::metadata::head::Listed;

/// The conditions of a request that reads.
pub(super) struct Conditions<'a> {
    pub(super) if_match: Option<&'a ETagCondition>,
    pub(super) if_none_match: Option<&'a ETagCondition>,
    pub(super) modified_since: Option<&'a Timestamp>,
    pub(super) unmodified_since: Option<&'a Timestamp>,
}

impl Conditions<'_> {
    /// In the order of RFC 9110 §13.2.2. Headers tell time in seconds.
    pub(super) fn check(&self, listed: &Listed) -> S3Result {
        let is = |condition: &ETagCondition| match condition {
            ETagCondition::Any => true,
            ETagCondition::ETag(wanted) => listed.has_etag(wanted.value()),
        };
        let failed = match (self.if_match, self.unmodified_since) {
            (Some(wanted), _) => !is(wanted),
            (None, Some(since)) => last_modified(listed) > *since,
            (None, None) => false,
        };
        if failed {
            return Err(S3Error::new(S3ErrorCode::PreconditionFailed));
        }
        let is_unchanged = match (self.if_none_match, self.modified_since) {
            (Some(known), _) => is(known),
            (None, Some(since)) => last_modified(listed) <= *since,
            (None, None) => false,
        };
        if !is_unchanged {
            return Ok(());
        }
        let mut unchanged = S3Error::new(S3ErrorCode::NotModified);
        unchanged.set_status_code(StatusCode::NOT_MODIFIED);
        Err(unchanged)
    }
}

/// Whether a client may go on with a part of an object of which it has another one (RFC 9110 §13.1.5). If not, it gets all of it.
pub(super) fn may_go_on(asked: &HeaderMap, listed: &Listed) -> bool {
    let Some(known) = asked.get(IF_RANGE) else { return true };
    let etag = ETag::Strong(listed.etag()).to_http_header().ok();
    etag.as_ref() == Some(known) || modified(listed).as_ref() == Some(known)
}
