//! Rejects request headers and XML elements that the codec would ignore, although they change what a request
//! means.
//!
//! These have no effect on AWS either for a bucket such as ours, and are accepted: `x-amz-request-payer`,
//! `x-amz-server-side-encryption-bucket-key-enabled`, `x-amz-optional-object-attributes`,
//! `x-amz-object-annotation-directive`, `x-amz-bucket-object-lock-token` and
//! `x-amz-skip-destination-validation`.

use http::HeaderMap;
use lightningstor_sigv4::Algorithm;
use quick_xml::{Reader, events::Event};
use s3s::{S3Error, S3ErrorCode, S3Result};

/// The children of each element in which `s3s` skips unknown ones. It rejects them elsewhere.
const CHILDREN: [(&str, &[&str]); 20] = [
    ("AccessControlList", &["Grant"]),
    ("AccessControlPolicy", &["AccessControlList", "Owner"]),
    ("BucketLifecycleConfiguration", &["Rule"]),
    ("BucketLoggingStatus", &["LoggingEnabled"]),
    ("CORSConfiguration", &["CORSRule"]),
    ("CompleteMultipartUpload", &["Part"]),
    ("CreateBucketConfiguration", &["LocationConstraint", "Tags"]),
    ("Delete", &["Object", "Quiet"]),
    ("LegalHold", &["Status"]),
    // MinIO adds the time of the last change, which is not a setting.
    ("LifecycleConfiguration", &["Rule", "ExpiryUpdatedAt"]),
    ("NotificationConfiguration", &["QueueConfiguration"]),
    ("ObjectLockConfiguration", &["ObjectLockEnabled", "Rule"]),
    ("OwnershipControls", &["Rule"]),
    (
        "PublicAccessBlockConfiguration",
        &["BlockPublicAcls", "BlockPublicPolicy", "IgnorePublicAcls", "RestrictPublicBuckets"],
    ),
    ("RequestPaymentConfiguration", &["Payer"]),
    ("Retention", &["Mode", "RetainUntilDate"]),
    ("ServerSideEncryptionConfiguration", &["Rule"]),
    ("TagSet", &["Tag"]),
    ("Tagging", &["TagSet"]),
    ("VersioningConfiguration", &["MfaDelete", "Status"]),
];

/// Elements of AWS and MinIO that `s3s` would ignore, or report as malformed XML.
const UNIMPLEMENTED_ELEMENTS: [&str; 8] = [
    "ChecksumMD5",
    "ChecksumSHA512",
    "ChecksumXXHASH128",
    "ChecksumXXHASH3",
    "ChecksumXXHASH64",
    "DefaultEventHold",
    "DelMarkerExpiration",
    "ExpiredObjectAllVersions",
];
/// No document of S3 is nested this deeply.
const DEPTH_MAX: usize = 16;

/// Fails with `NotImplemented` if a header asks for a feature that `operation` does not have.
pub(super) fn check_headers(operation: &str, headers: &HeaderMap) -> S3Result {
    for (name, value) in headers {
        // Clients send empty headers for unset options.
        if !value.is_empty() && is_unsupported(operation, name.as_str(), value.as_bytes()) {
            let message = format!("the header {name} is not implemented for {operation}");
            return Err(S3Error::with_message(S3ErrorCode::NotImplemented, message));
        }
    }
    Ok(())
}

fn is_unsupported(operation: &str, name: &str, value: &[u8]) -> bool {
    let carries_data = || matches!(operation, "PutObject" | "UploadPart" | "CompleteMultipartUpload");
    let Some(name) = name.strip_prefix("x-amz-") else {
        return match name {
            "content-range" => carries_data(),
            "if-unmodified-since" => carries_data() || matches!(operation, "CopyObject" | "DeleteObject"),
            "if-none-match" => operation == "DeleteObject",
            // MinIO deletes every object with the key as its prefix.
            "x-minio-force-delete" => operation == "DeleteObject" && value.eq_ignore_ascii_case(b"true"),
            _ => false,
        };
    };
    match name {
        "checksum-algorithm" | "checksum-mode" | "checksum-type" => false,
        "object-lock-mode" | "object-lock-retain-until-date" | "object-lock-legal-hold" => false,
        "object-lock-event-hold" => value != b"OFF",
        "bucket-namespace" => value != b"global",
        "confirm-remove-self-bucket-access" => value.eq_ignore_ascii_case(b"true"),
        "copy-source-range" => operation == "CopyObject",
        "mfa" | "server-side-encryption-aws-kms-key-id" | "server-side-encryption-context" => true,
        _ => match name.strip_prefix("checksum-") {
            // The checksums of other bodies are verified or rejected with their documents.
            Some(algorithm) => carries_data() && !is_stored_checksum(algorithm),
            None => name.starts_with("object-lock-"),
        },
    }
}

/// Whether `algorithm`, the end of a header's name, is one that objects can have.
fn is_stored_checksum(algorithm: &str) -> bool {
    let stored =
        [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme, Algorithm::Sha1, Algorithm::Sha256];
    stored.into_iter().any(|stored| stored.header().strip_prefix("x-amz-checksum-") == Some(algorithm))
}

/// Returns the name of the first element of a document that is not implemented. Malformed XML is left to the
/// codec.
pub(super) fn find_element(document: &str) -> Option<String> {
    let mut reader = Reader::from_str(document);
    // For each open element, its children if they need a check.
    let mut open: Vec<Option<&[&str]>> = Vec::new();
    loop {
        let (element, is_empty) = match reader.read_event().ok()? {
            Event::Start(element) => (element, false),
            Event::Empty(element) => (element, true),
            Event::End(_) => {
                open.pop();
                continue;
            }
            Event::Eof => return None,
            _ => continue,
        };
        let name = element.name().into_inner();
        let allowed = open.last().copied().flatten();
        if allowed.is_some_and(|allowed| !allowed.contains(&name)) || UNIMPLEMENTED_ELEMENTS.contains(&name) {
            return Some(name.chars().take(64).collect());
        }
        if open.len() == DEPTH_MAX {
            return None;
        }
        if !is_empty {
            let entry = CHILDREN.iter().find(|(parent, _)| *parent == name);
            open.push(entry.map(|(_, children)| *children));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_that_the_codec_would_skip_are_found() {
        for (document, expected) in [
            ("<Retention><Mode>GOVERNANCE</Mode><EventHold>ON</EventHold></Retention>", Some("EventHold")),
            (
                "<VersioningConfiguration><Status/><ExcludeFolders/></VersioningConfiguration>",
                Some("ExcludeFolders"),
            ),
            ("<Tagging><TagSet><Tag><Key>a</Key></Tag><tag/></TagSet></Tagging>", Some("tag")),
            ("<Delete><Object><Key>Location</Key></Object><Quiet>true</Quiet></Delete>", None),
            ("<?xml version=\"1.0\"?><Delete xmlns=\"a\"> <!-- <b/> --> <Object/></Delete>", None),
            ("<Delete><Object></Delete>", None),
        ] {
            assert_eq!(find_element(document).as_deref(), expected, "{document}");
        }
    }
}
