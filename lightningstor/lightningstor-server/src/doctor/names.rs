//! Buckets and keys of the objects that records belong to.

use std::collections::BTreeMap;

use lightningstor_proto::v1::UnreadableObject;
use metadata_store::{MetadataStore as _, Scan, StoreError};
use uuid::Uuid;

use crate::metadata::{ServiceStore, head::VersionId, keys, records::BucketRecord};

/// An object that cannot be read, or a part of an upload: where its record is, and which version it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Lost {
    pub(super) path: String,
    pub(super) version: VersionId,
}

/// Names all of them. Records have only the id of a bucket, and parts only that of their upload.
pub(super) async fn names(store: &ServiceStore, lost: &[Lost]) -> Result<Vec<UnreadableObject>, StoreError> {
    if lost.is_empty() {
        return Ok(Vec::new());
    }
    let buckets = buckets(store).await?;
    let is_part = lost.iter().any(|lost| upload_of(&lost.path).is_some());
    let uploads = if is_part { uploads(store).await? } else { BTreeMap::new() };
    let name = |lost: &Lost| {
        let upload = upload_of(&lost.path);
        let path = upload.and_then(|upload| uploads.get(&upload)).unwrap_or(&lost.path);
        let (bucket, key) = place(path).unwrap_or_default();
        UnreadableObject {
            bucket: buckets.get(&bucket).cloned().unwrap_or_default(),
            key,
            version: if upload.is_none() { lost.version.to_string() } else { String::new() },
            upload_id: upload.map(|upload| upload.to_string()).unwrap_or_default(),
        }
    };
    Ok(lost.iter().map(name).collect())
}

/// The upload that a part is of.
fn upload_of(path: &str) -> Option<Uuid> {
    path.strip_prefix(keys::PARTS)?.split('/').next()?.parse().ok()
}

/// The bucket, and the key there, of an object, a version or an upload.
fn place(path: &str) -> Option<(Uuid, String)> {
    let (folder, rest) = path.strip_prefix(keys::PREFIX)?.split_once('/')?;
    let (bucket, key) = rest.split_once('/')?;
    let key = if folder == "objects" { key.to_owned() } else { keys::key_of_version(key) };
    Some((bucket.parse().ok()?, key))
}

async fn buckets(store: &ServiceStore) -> Result<BTreeMap<Uuid, String>, StoreError> {
    let (mut buckets, mut token) = (BTreeMap::new(), None);
    loop {
        let page = store.page(&Scan::under(keys::BUCKETS), token.as_ref()).await?;
        for record in page.records {
            let bucket: BucketRecord = record.decode()?;
            buckets.insert(bucket.id, record.key[keys::BUCKETS.len()..].to_owned());
        }
        token = page.next;
        if token.is_none() {
            return Ok(buckets);
        }
    }
}

/// Where the record of each upload is.
async fn uploads(store: &ServiceStore) -> Result<BTreeMap<Uuid, String>, StoreError> {
    let (mut uploads, mut token) = (BTreeMap::new(), None);
    let scan = Scan { value_bytes_max: Some(0), ..Scan::under(format!("{}uploads/", keys::PREFIX)) };
    loop {
        let page = store.page(&scan, token.as_ref()).await?;
        let found = page.records.into_iter();
        uploads.extend(found.filter_map(|record| Some((keys::upload_id(&record.key)?, record.key))));
        token = page.next;
        if token.is_none() {
            return Ok(uploads);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_of_an_object_a_version_or_an_upload_has_its_bucket_and_its_key() {
        let (bucket, id) = (Uuid::now_v7(), Uuid::now_v7());
        for key in ["a", "a/b", "//", "a\0b"] {
            let place_of = |path: String| place(&path);
            let wanted = Some((bucket, key.to_owned()));
            assert_eq!(place_of(keys::object(bucket, key)), wanted);
            assert_eq!(place_of(keys::version(bucket, key, 7)), wanted);
            assert_eq!(place_of(keys::upload(bucket, key, id)), wanted);
        }
        assert_eq!(upload_of(&keys::part(id, 3)), Some(id));
        assert_eq!(upload_of(&keys::object(bucket, "a")), None);
    }
}
