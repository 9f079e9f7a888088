//! The bucket in another S3 service, and how one object is brought up to date there.

use std::time::Duration;

use http::HeaderMap;
use lightningstor_client::{Account, Meter, ObjectRef, Pages, S3, S3Error, Trusted, copy, text};
use lightningstor_records::replication::Target;
use photon_runtime::SealingKeys;
use tokio::time::timeout;

use super::{ReplicationError, source::LocalObject, via};

pub(crate) const SEALING_PURPOSE: &str = "secret key of a replication target";
const PROBE_TIMEOUT: Duration = Duration::from_secs(8);

pub(crate) fn connect(target: &Target, sealing: &SealingKeys) -> Result<S3, ReplicationError> {
    let Target { endpoint, region, access_key, ca_pem, .. } = target.clone();
    let secret_key = sealing.open(SEALING_PURPOSE, &target.sealed_secret_key)?.expose().to_owned();
    let trusted = if ca_pem.is_empty() { Trusted::System } else { Trusted::Pem(ca_pem) };
    Ok(S3::new(Account { endpoint, region, access_key, secret_key, session_token: None }, &trusted)?
        .with_certificate_hint("specify the CA with `photon storage replication set --ca`"))
}

/// Checks that the bucket exists and accepts the key, with a listing that is almost certainly empty.
pub(crate) async fn probe(target: &Target, client: &S3) -> Result<(), ReplicationError> {
    let prefix = format!("{}photon-probe/", target.prefix);
    timeout(PROBE_TIMEOUT, Pages::new(client, &target.bucket, &prefix, false).next()).await??;
    Ok(())
}

pub(super) async fn delete(target: &Target, client: &S3, key: &str) -> Result<(), S3Error> {
    if target.keeps_deleted {
        return Ok(());
    }
    let key = format!("{}{key}", target.prefix);
    let at = ObjectRef::new(&target.bucket, &key);
    match client.head(at).await {
        // Another delete marker would be a change, which the target may replicate back.
        Err(error) if error.is_missing() && probe(target, client).await.is_ok() => return Ok(()),
        Err(error) if error.is_retryable() || is_returned(&error) => return Err(error),
        _ => {}
    }
    match client.delete(at).await {
        // The target cannot have an object whose name it rejects.
        Err(error)
            if ["NoSuchKey", "KeyTooLongError", "XMinioInvalidObjectName", "XMinioInvalidResourceName"]
                .contains(&error.code()) =>
        {
            Ok(())
        }
        result => result,
    }
}

/// Copies an object. If the target has the same data and headers, only the tags are updated.
pub(super) async fn put(
    target: &Target,
    client: &S3,
    key: &str,
    object: &LocalObject<'_>,
) -> Result<(), S3Error> {
    let key = format!("{}{key}", target.prefix);
    let summary = &object.head.summary;
    let at = ObjectRef::new(&target.bucket, &key);
    let is_up_to_date = match client.head(at).await {
        Ok((headers, _)) => {
            text(&headers, "etag").is_some_and(|etag| summary.has_etag(etag))
                && copy::metadata_headers(&headers) == copy::metadata_headers(&object.headers())
        }
        Err(error) if error.is_retryable() || is_returned(&error) => return Err(error),
        Err(_) => false,
    };
    if is_up_to_date && client.set_tags(at, object.head.tags()).await.is_ok() {
        return Ok(());
    }
    let extra = HeaderMap::new();
    let meter = Meter::new(drop);
    match summary.parts {
        0 => copy::whole(object, client, at, &extra, &meter).await,
        _ => copy::by_parts(object, client, at, &extra, &meter).await.map(drop),
    }
}

/// Whether the target has rejected a change because it came from there.
pub(super) fn is_returned(error: &S3Error) -> bool {
    error.status() == Some(via::RETURNED)
}
