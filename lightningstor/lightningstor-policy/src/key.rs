//! Condition keys that a bucket's policy may name ("Condition keys for Amazon S3" in the service
//! authorization reference).

/// The `s3:` keys for buckets and objects, in lower case. A trailing slash is followed by any tag name.
const S3_KEYS: [&str; 51] = [
    "accessgrantsinstancearn",
    "accesspointnetworkorigin",
    "accesspointtag/",
    "annotation-prefix",
    "authtype",
    "buckettag/",
    "dataaccesspointaccount",
    "dataaccesspointarn",
    "delimiter",
    "deliverysourcearn",
    "destinationregion",
    "existingobjecttag/",
    "if-match",
    "if-none-match",
    "inventoryaccessibleoptionalfields",
    "isreplicationpauserequest",
    "locationconstraint",
    "logtype",
    "max-annotation-results",
    "max-keys",
    "object-lock-legal-hold",
    "object-lock-mode",
    "object-lock-remaining-retention-days",
    "object-lock-retain-until-date",
    "objectcreationoperation",
    "prefix",
    "requestobjecttag/",
    "requestobjecttagkeys",
    "resourceaccount",
    "resourcearnbeingauthorized",
    "signatureage",
    "signatureversion",
    "tlsversion",
    "versionid",
    "x-amz-acl",
    "x-amz-content-sha256",
    "x-amz-copy-source",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
    "x-amz-metadata-directive",
    "x-amz-object-annotation-directive",
    "x-amz-object-if-match",
    "x-amz-object-ownership",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-storage-class",
    "x-amz-website-redirect-location",
];

/// Returns the key in lower case if S3 accepts it. S3 accepts every `aws:` key, even unknown ones.
pub(crate) fn parse(name: &str) -> Option<String> {
    let name = name.to_lowercase();
    let (service, suffix) = name.split_once(':')?;
    let is_known = match service {
        "aws" => !suffix.is_empty(),
        "s3" => S3_KEYS.iter().any(|known| match known.strip_suffix('/') {
            Some(_) => suffix.len() > known.len() && suffix.starts_with(known),
            None => suffix == *known,
        }),
        _ => false,
    };
    is_known.then_some(name)
}
