//! Copies bucket settings, whose documents mean the same on both sides.

use lightningstor_client::{S3, S3Error};
use photon_client::storage::policy::public_access;

use super::route::Route;
use crate::storage::progress::Progress;

/// The S3 subresource name and display name of each setting.
const SETTINGS: [(&str, &str); 4] =
    [("tagging", "tags"), ("cors", "CORS rules"), ("lifecycle", "lifecycle rules"), ("policy", "policy")];

pub(super) const PUBLIC_ACCESS: &str = "publicAccessBlock";

/// Copies a bucket's settings. A setting that cannot be read is reported and skipped.
///
/// Fails if either server is unavailable or the destination rejects a setting. After a rejection, the
/// remaining settings are still copied.
pub(super) async fn copy(route: &Route, from: &S3, to: &S3, progress: &Progress) -> Result<(), S3Error> {
    let bucket = &route.destination;
    if matches!(from.setting(&route.source, "encryption").await, Ok(Some(_)))
        && matches!(to.setting(bucket, "encryption").await, Ok(None))
    {
        progress.print_line(&format!("{bucket}: its default encryption is not copied"));
    }
    let has_events = async |s3: &S3, bucket: &str| matches!(s3.setting(bucket, "notification").await, Ok(Some(document)) if document.contains("<Event>"));
    if has_events(from, &route.source).await && !has_events(to, bucket).await {
        progress.print_line(&format!(
            "{bucket}: its event notifications are not copied; see: photon storage event"
        ));
    }
    let mut outcome = Ok(());
    for (setting, name) in SETTINGS {
        let report_error =
            |error: &S3Error| progress.print_line(&format!("{bucket}: could not copy its {name}: {error}"));
        match from.setting(&route.source, setting).await {
            Ok(None) => {}
            Ok(Some(_)) if setting == "policy" && route.source != *bucket => {
                progress.print_line(&format!(
                    "{bucket}: the policy is not copied, because it names {}",
                    route.source
                ));
            }
            Ok(Some(document)) => {
                if setting == "policy" {
                    block_like_source(route, &document, from, to).await?;
                }
                let mut result = to.set(bucket, setting, &document).await;
                let is_blocked =
                    result.as_ref().is_err_and(|error| error.to_string().contains("BlockPublicPolicy"));
                if is_blocked && allows_public_access(&route.source, from).await {
                    let block = to.setting(bucket, PUBLIC_ACCESS).await?.unwrap_or_default();
                    to.set(bucket, PUBLIC_ACCESS, &public_access(Some(&block))).await?;
                    progress.print_line(&format!("{bucket} is public here, as it is at the source"));
                    result = to.set(bucket, setting, &document).await;
                }
                let result = result.inspect_err(report_error);
                outcome = outcome.and(result);
            }
            Err(error) if error.is_retryable() => return Err(error),
            Err(error) => report_error(&error),
        }
    }
    outcome
}

/// Blocks public policies if the source does, and `policy` is new here. The bucket's defaults may allow them.
async fn block_like_source(route: &Route, policy: &str, from: &S3, to: &S3) -> Result<(), S3Error> {
    let bucket = &route.destination;
    if to.setting(bucket, "policy").await?.as_deref() == Some(policy)
        || allows_public_access(&route.source, from).await
    {
        return Ok(());
    }
    let block = to.setting(bucket, PUBLIC_ACCESS).await?.unwrap_or_default();
    let blocked = public_access(Some(&block))
        .replace("<BlockPublicPolicy>false", "<BlockPublicPolicy>true")
        .replace("<RestrictPublicBuckets>false", "<RestrictPublicBuckets>true");
    to.set(bucket, PUBLIC_ACCESS, &blocked).await
}

/// Whether a public policy is in force at the source.
async fn allows_public_access(bucket: &str, from: &S3) -> bool {
    let block = from.setting(bucket, PUBLIC_ACCESS).await;
    block.is_ok_and(|block| block.is_none_or(|block| !block.contains("<RestrictPublicBuckets>true")))
}
