//! The parts of a project that are reached through S3: buckets' documents, and objects.

use std::collections::BTreeSet;

use anyhow::Result;
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, stream};
use http::HeaderMap;
use lightningstor_client::{ObjectRef, Pages, S3, text};
use photon_records::declarations::digest;
use photon_runtime::output::remark;
use serde_json::{Value, json};

use crate::{
    calls::Job,
    cloud::Cloud,
    content::{BYTES_MAX, Data},
    json::Json as _,
    kinds::bucket::DOCUMENTS,
    plan::Action,
    read::{Depth, run_all},
    resource::of_kind,
    state::Listing,
};

const FILE_HEADER: &str = "x-amz-meta-photon-file";
/// The ETag of an encrypted object need not be its MD5.
const DIGEST_HEADER: &str = "x-amz-meta-photon-md5";
/// Finding the objects that files have created takes a request per object.
const SEARCHED_OBJECTS_MAX: u64 = 10_000;

pub(crate) async fn read(listing: &mut Listing, cloud: &Cloud, depth: Depth<'_>) -> Result<()> {
    let all = listing.rows.entry("bucket").or_default();
    let mut buckets: Vec<_> = all.iter_mut().filter(|row| depth.includes("bucket", row)).collect();
    if buckets.is_empty() {
        return Ok(());
    }
    let s3 = cloud.s3(true).await?;
    let tasks = buckets.iter_mut().map(|bucket| read_bucket(&s3, bucket, depth).boxed_local());
    let candidates = run_all(tasks.collect()).await?.concat();
    let tasks = candidates.into_iter().map(|row| read_object(&s3, row).boxed_local());
    let objects = run_all(tasks.collect()).await?.concat();
    listing.rows.insert("object", objects);
    Ok(())
}

/// Adds a bucket's documents to its row, and returns the objects to look up.
async fn read_bucket(s3: &S3, bucket: &mut Value, depth: Depth<'_>) -> Result<Vec<Value>> {
    let name = bucket["name"].text().to_owned();
    for subresource in DOCUMENTS {
        bucket["documents"][subresource] = s3.setting(&name, subresource).await?.into();
    }
    let mut named = BTreeSet::new();
    if let Depth::Mentioned(file) | Depth::Complete(Some(file)) = depth {
        named.extend(of_kind(&file.resources, "object", &name).iter().map(|object| object.id.name.clone()));
    }
    let mut keys = named.clone();
    match depth {
        Depth::Complete(_) if bucket["objects"].number() > SEARCHED_OBJECTS_MAX => {
            remark(&format!(
                "warning: bucket {name} is too large to search for objects that a file has created"
            ));
        }
        Depth::Complete(_) => {
            let mut pages = Pages::new(s3, &name, "", false);
            while let Some(page) = pages.next().await? {
                keys.extend(page.into_iter().filter(|entry| entry.bytes <= BYTES_MAX).map(|entry| entry.key));
            }
        }
        _ => {}
    }
    Ok(keys
        .iter()
        .map(|key| json!({ "parent": name, "name": key, "is_named": named.contains(key) }))
        .collect())
}

async fn read_object(s3: &S3, mut row: Value) -> Result<Vec<Value>> {
    let is_named = row["is_named"] == true;
    let headers = match s3.head(ObjectRef::new(row["parent"].text(), row["name"].text())).await {
        Err(error) if error.is_missing() => return Ok(Vec::new()),
        // The object needs its customer's key, so no file has created it.
        Err(error) if !is_named && error.status() == Some(http::StatusCode::BAD_REQUEST) => {
            return Ok(Vec::new());
        }
        result => result?.0,
    };
    let suffix = mark_suffix(row["parent"].text(), row["name"].text());
    let file = text(&headers, FILE_HEADER).and_then(|mark| mark.strip_suffix(&suffix));
    if !is_named && file.is_none() {
        return Ok(Vec::new());
    }
    let etag = text(&headers, "etag").unwrap_or_default();
    row["id"] = etag.into();
    row["declared"]["file"] = file.into();
    row["extra"]["file"] = text(&headers, DIGEST_HEADER).unwrap_or_else(|| etag.trim_matches('"')).into();
    row["extra"]["content-type"] = text(&headers, "content-type").into();
    Ok(vec![row])
}

/// Binds the mark to one key, since an application's copy of an object keeps its metadata.
fn mark_suffix(bucket: &str, key: &str) -> String {
    format!("@{}", digest(format!("{bucket}/{key}")))
}

/// Returns the headers of the step's request, with its precondition.
pub(crate) fn headers(job: &Job<'_>) -> Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    match job.row()["id"].as_str() {
        Some(etag) => headers.insert("if-match", etag.parse()?),
        None => headers.insert("if-none-match", "*".parse()?),
    };
    if job.step.action != Action::Delete {
        headers.insert("content-type", job.value("content-type").text().as_bytes().try_into()?);
        headers.insert(DIGEST_HEADER, job.value("file").text().parse()?);
        let mark = job.plan.file.name.clone() + &mark_suffix(job.parent(), job.name());
        headers.insert(FILE_HEADER, mark.as_bytes().try_into()?);
    }
    Ok(headers)
}

pub(crate) async fn write(job: &Job<'_>, cloud: &Cloud) -> Result<()> {
    let s3 = cloud.s3(false).await?;
    let object = ObjectRef::new(job.parent(), job.name());
    if job.step.action == Action::Delete {
        s3.with_headers(headers(job)?).delete(object).await?;
    } else if let Some(Data::Bytes(bytes)) = job.step.resource.data.get("file") {
        let chunks = (!bytes.is_empty()).then(|| Ok(Bytes::from(bytes.clone())));
        s3.put(object, headers(job)?, bytes.len() as u64, stream::iter(chunks).boxed()).await?;
    }
    Ok(())
}
