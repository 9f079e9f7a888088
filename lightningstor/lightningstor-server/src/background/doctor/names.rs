//! Resolves record keys to bucket names and object keys.

use std::collections::BTreeMap;

use lightningstor_proto::v1::UnreadableObject;
use metadata_store::{MetadataStore as _, Scan, StoreError};
use uuid::Uuid;

use crate::metadata::{ServiceStore, head::VersionId, keys, records::BucketRecord};

/// The record key and version of an unreadable object or upload part.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LostObject {
    pub(super) path: String,
    pub(super) version: VersionId,
}

/// Resolves the names of lost objects. Record keys contain only a bucket ID, or for parts an upload ID.
pub(super) async fn resolve_names(
    store: &ServiceStore,
    lost: &[LostObject],
) -> Result<Vec<UnreadableObject>, StoreError> {
    if lost.is_empty() {
        return Ok(Vec::new());
    }
    let buckets = buckets(store).await?;
    let has_parts = lost.iter().any(|lost| upload_id_of_part(&lost.path).is_some());
    let uploads = if has_parts { uploads(store).await? } else { BTreeMap::new() };
    let name = |lost: &LostObject| {
        let upload = upload_id_of_part(&lost.path);
        let path = upload.and_then(|upload| uploads.get(&upload)).unwrap_or(&lost.path);
        let (bucket, key) = parse_object_path(path).unwrap_or_default();
        UnreadableObject {
            bucket: buckets.get(&bucket).map(|bucket| bucket.name.clone()).unwrap_or_default(),
            key,
            version: if upload.is_none() { lost.version.to_string() } else { String::new() },
            upload_id: upload.map(|upload| upload.to_string()).unwrap_or_default(),
        }
    };
    Ok(lost.iter().map(name).collect())
}

fn upload_id_of_part(path: &str) -> Option<Uuid> {
    path.strip_prefix(keys::PARTS)?.split('/').next()?.parse().ok()
}

/// Extracts the bucket ID and object key from the record key of an object, version or upload.
pub(crate) fn parse_object_path(path: &str) -> Option<(Uuid, String)> {
    let (kind, rest) = path.strip_prefix(keys::PREFIX)?.split_once('/')?;
    let (bucket, key) = rest.split_once('/')?;
    let key = if kind == "objects" { key.to_owned() } else { keys::key_of_version(key) };
    Some((bucket.parse().ok()?, key))
}

/// A bucket's name and the ID of its project.
#[derive(Debug)]
pub(crate) struct BucketName {
    pub(crate) name: String,
    pub(crate) project: String,
}

pub(crate) async fn buckets(store: &ServiceStore) -> Result<BTreeMap<Uuid, BucketName>, StoreError> {
    let mut buckets = BTreeMap::new();
    let mut records = store.stream_under(keys::BUCKETS);
    while let Some(record) = records.try_next().await? {
        let bucket: BucketRecord = record.decode()?;
        let name = record.key[keys::BUCKETS.len()..].to_owned();
        buckets.insert(bucket.id, BucketName { name, project: bucket.project });
    }
    Ok(buckets)
}

/// Maps each upload ID to its record key.
async fn uploads(store: &ServiceStore) -> Result<BTreeMap<Uuid, String>, StoreError> {
    let mut uploads = BTreeMap::new();
    let scan = Scan { value_bytes_max: Some(0), ..Scan::under(keys::UPLOADS) };
    let mut records = store.stream(scan);
    while let Some(record) = records.try_next().await? {
        uploads.extend(keys::upload_id(&record.key).map(|id| (id, record.key)));
    }
    Ok(uploads)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_keys_resolve_to_bucket_and_key() {
        let bucket = Uuid::now_v7();
        let id = Uuid::now_v7();
        for key in ["a", "a/b", "//", "a\0b"] {
            let parse = |path: String| parse_object_path(&path);
            let expected = Some((bucket, key.to_owned()));
            assert_eq!(parse(keys::object(bucket, key)), expected);
            assert_eq!(parse(keys::version(bucket, key, 7)), expected);
            assert_eq!(parse(keys::upload(bucket, key, id)), expected);
        }
        assert_eq!(upload_id_of_part(&keys::part(id, 3)), Some(id));
        assert_eq!(upload_id_of_part(&keys::object(bucket, "a")), None);
    }
}
