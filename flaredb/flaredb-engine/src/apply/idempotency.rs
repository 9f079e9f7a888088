//! Idempotency ids: recognizes a retry, and rejects a different request with the same id.
//!
//! An id's row holds the revision that the request wrote. From format 3 on, a digest of the request follows.
//! The digest is replicated state, so its encoding must never change.

use bytes::Bytes;
use flaredb_proto::v1::{Compare, Write, refused::Reason, write::Op};
use sha2::{Digest as _, Sha256};

use super::{CommandError, REUSED_IDEMPOTENCY_ID, rejection};
use crate::{NamespaceId, batch::Batch, codec::take_u64, engine::IDS, keys};

const DIGEST_BYTES: usize = 16;

/// The identity of one request.
pub(super) struct RequestId<'a> {
    id: &'a Bytes,
    /// `None` before format 3.
    digest: Option<[u8; DIGEST_BYTES]>,
}

impl<'a> RequestId<'a> {
    /// Returns `None` for a request without an id.
    pub(super) fn new(
        format: u32,
        id: &'a Bytes,
        compares: &[Compare],
        writes: &[Write],
        ttls_ms: &[u64],
    ) -> Option<Self> {
        if id.is_empty() {
            return None;
        }
        let digest = (format >= 3).then(|| digest(compares, writes, ttls_ms));
        Some(Self { id, digest })
    }

    /// Returns the revision that an earlier attempt wrote. A row without a digest matches every request.
    pub(super) fn find(
        &self,
        batch: &Batch<'_>,
        namespace: NamespaceId,
    ) -> Result<Option<u64>, CommandError> {
        let Some(row) = batch.get(IDS, &keys::record(namespace, self.id))? else {
            return Ok(None);
        };
        let (revision, stored) = take_u64(&row, "idempotency id")?;
        if !stored.is_empty() && self.digest.is_some_and(|digest| digest != stored) {
            return Err(rejection(Reason::Invalid, REUSED_IDEMPOTENCY_ID));
        }
        Ok(Some(revision))
    }

    pub(super) fn store(&self, batch: &mut Batch<'_>, namespace: NamespaceId, revision: u64) {
        let mut row = Vec::with_capacity(size_of::<u64>() + DIGEST_BYTES);
        row.extend(revision.to_be_bytes());
        row.extend(self.digest.iter().flatten());
        batch.put(IDS, keys::record(namespace, self.id), row);
        // Compaction finds the id through this event.
        batch.add_event(keys::event(namespace, revision, keys::ID_POSITION), self.id.clone());
    }
}

fn digest(compares: &[Compare], writes: &[Write], ttls_ms: &[u64]) -> [u8; DIGEST_BYTES] {
    let mut hasher = Sha256::new();
    let mut field = |tag: u8, bytes: &[u8]| {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        hasher.update([tag]);
        hasher.update(length.to_be_bytes());
        hasher.update(bytes);
    };
    for compare in compares {
        field(b'c', &compare.key);
        field(b'v', &compare.version.to_be_bytes());
        field(b'n', &compare.nothing_under);
    }
    for write in writes {
        field(b'w', &write.key);
        if let Some(Op::Put(value)) = &write.op {
            field(b'p', value);
        }
    }
    if ttls_ms.iter().any(|ttl_ms| *ttl_ms > 0) {
        ttls_ms.iter().for_each(|ttl_ms| field(b't', &ttl_ms.to_be_bytes()));
    }
    let hash = hasher.finalize();
    std::array::from_fn(|index| hash[index])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_encoding_is_stable() {
        let compare = Compare { key: "k".into(), version: 7, ..Compare::default() };
        let put = Write { key: "k".into(), op: Some(Op::Put("v".into())) };
        let delete = Write { key: "d".into(), op: Some(Op::Delete(true)) };

        let digest = u128::from_be_bytes(digest(&[compare], &[put, delete], &[]));

        assert_eq!(format!("{digest:032x}"), "99d71c751580051ab1fcc8ad007dca65");
    }
}
