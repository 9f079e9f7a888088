//! Validates bucket names and object keys. The codec rejects the same names, but without a reason.

use s3s::{
    S3Error, S3ErrorCode,
    path::{check_bucket_name, check_key},
};

use super::normalize::decode_path;

/// Checks the names in the path of a request: `/bucket/key`.
pub(super) fn check(path: &str) -> Result<(), S3Error> {
    let path = decode_path(path.strip_prefix('/').unwrap_or(path))?;
    let (bucket, key) = path.split_once('/').unwrap_or((&path, ""));
    if !(path.is_empty() || check_bucket_name(bucket)) {
        let rule = "use 3 to 63 lower-case letters, digits, dots and hyphens, with a letter or digit at each end; no adjacent dots, no xn-- prefix, and no IP address";
        let message = format!("{bucket:?} is not a valid bucket name: {rule}");
        return Err(S3Error::with_message(S3ErrorCode::InvalidBucketName, message));
    }
    if !check_key(key) {
        let message = format!("the key has {} bytes; the maximum is 1024", key.len());
        return Err(S3Error::with_message(S3ErrorCode::KeyTooLongError, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_names_are_rejected_with_a_reason() {
        let long = format!("/abc/{}", "%C3%A4".repeat(512));
        for valid in ["/", "", "/abc", "/abc/", "/a.b-c/K//%20", &long] {
            check(valid).unwrap();
        }
        for (path, code, reason) in [
            ("/rc", S3ErrorCode::InvalidBucketName, "\"rc\" is not a valid bucket name"),
            ("/My_Bucket/key", S3ErrorCode::InvalidBucketName, "\"My_Bucket\""),
            ("/127.0.0.1", S3ErrorCode::InvalidBucketName, "no IP address"),
            (&format!("{long}x"), S3ErrorCode::KeyTooLongError, "1025 bytes"),
        ] {
            let error = check(path).unwrap_err();
            assert_eq!(error.code(), &code, "{path}");
            assert!(error.message().unwrap_or_default().contains(reason), "{error}");
        }
    }
}
