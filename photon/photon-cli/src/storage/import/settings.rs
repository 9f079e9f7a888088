//! Copies bucket settings, whose documents mean the same on both sides.

use lightningstor_client::{S3, S3Error};

use crate::storage::progress::Progress;

/// What S3 calls a setting, and what people do.
const SETTINGS: [(&str, &str); 4] =
    [("tagging", "tags"), ("cors", "CORS rules"), ("lifecycle", "lifecycle rules"), ("policy", "policy")];

const PUBLIC_ACCESS: &str = "publicAccessBlock";

/// Copies a bucket's settings. One that cannot be read is reported and passed over.
///
/// # Errors
/// When a side does not answer, or this cloud refuses a setting. The others are copied all the same.
pub(super) async fn copy(bucket: &str, from: &S3, to: &S3, progress: &Progress) -> Result<(), S3Error> {
    let mut outcome = Ok(());
    for (setting, name) in SETTINGS {
        let tell = |error: &S3Error| progress.tell(&format!("{bucket}: could not copy its {name}: {error}"));
        match from.setting(bucket, setting).await {
            Ok(None) => {}
            Ok(Some(document)) => {
                let mut copied = to.set(bucket, setting, &document).await;
                let is_blocked =
                    copied.as_ref().is_err_and(|error| error.to_string().contains("BlockPublicPolicy"));
                if is_blocked && allows_public_access(bucket, from).await {
                    to.unset(bucket, PUBLIC_ACCESS).await?;
                    progress.tell(&format!("{bucket} is public here, as it is at the source"));
                    copied = to.set(bucket, setting, &document).await;
                }
                let copied = copied.inspect_err(tell);
                outcome = outcome.and(copied);
            }
            Err(error) if error.is_passing() => return Err(error),
            Err(error) => tell(&error),
        }
    }
    outcome
}

/// Whether a public policy is in force at the source.
async fn allows_public_access(bucket: &str, from: &S3) -> bool {
    let block = from.setting(bucket, PUBLIC_ACCESS).await;
    block.is_ok_and(|block| block.is_none_or(|block| !block.contains("<RestrictPublicBuckets>true")))
}
