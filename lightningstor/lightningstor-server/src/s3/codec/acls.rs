//! Object Ownership, and the ACLs of buckets and objects in headers and XML.

use http::HeaderMap;
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        self, AccessControlPolicy, DeleteBucketOwnershipControlsInput, DeleteBucketOwnershipControlsOutput,
        GetBucketAclInput, GetBucketAclOutput, GetBucketOwnershipControlsInput,
        GetBucketOwnershipControlsOutput, GetObjectAclInput, GetObjectAclOutput, Grantee, ObjectOwnership,
        Owner, OwnershipControls, OwnershipControlsRule, PutBucketAclInput, PutBucketAclOutput,
        PutBucketOwnershipControlsInput, PutBucketOwnershipControlsOutput, PutObjectAclInput,
        PutObjectAclOutput, Type,
    },
};

use super::{Codec, OperationResult, authorized_bucket, invalid, not_configured, versions};
use crate::{
    metadata::records::BucketRecord,
    objects::{BucketSettings as _, ObjectError},
    rules::acl::{Acl, GRANT_HEADERS, GROUPS, Grant, Ownership},
    s3::{
        access::{RequestInfo, denied, has_grants},
        failure::bad_request,
    },
};

const CANNED: &str = "x-amz-acl";
const GRANTS_MAX: usize = 100;
const ID_BYTES_MAX: usize = 64;
const OWNERSHIPS: [(&str, Option<Ownership>); 3] = [
    (ObjectOwnership::BUCKET_OWNER_ENFORCED, None),
    (ObjectOwnership::BUCKET_OWNER_PREFERRED, Some(Ownership::BucketOwnerPreferred)),
    (ObjectOwnership::OBJECT_WRITER, Some(Ownership::ObjectWriter)),
];

pub(super) fn owner(project: &str) -> Owner {
    Owner { id: Some(project.to_owned()), display_name: Some(project.to_owned()) }
}

fn parse_ownership(input: &ObjectOwnership) -> Option<Option<Ownership>> {
    OWNERSHIPS.into_iter().find(|(name, _)| *name == input.as_str()).map(|(_, ownership)| ownership)
}

/// `kind` is the grantee's type as headers name it.
fn grant(kind: &str, grantee: &str, permission: &str) -> S3Result<Grant> {
    let is_id = (1..=ID_BYTES_MAX).contains(&grantee.len())
        && grantee.bytes().all(|byte| byte.is_ascii_alphanumeric());
    match kind.to_ascii_lowercase().as_str() {
        "id" if is_id => Ok(Grant::new(&grantee.to_ascii_lowercase(), permission)),
        "uri" if GROUPS.contains(&grantee) => Ok(Grant::new(grantee, permission)),
        "emailaddress" => Err(S3Error::new(S3ErrorCode::UnresolvableGrantByEmailAddress)),
        _ => Err(invalid("a grantee must be the ID or account number of a project, or the URI of a group")),
    }
}

fn with_grants(owner: &str, grants: Vec<Grant>) -> S3Result<Acl> {
    if grants.len() > GRANTS_MAX {
        return Err(S3Error::with_message(
            S3ErrorCode::MalformedACLError,
            format!("an ACL can have at most {GRANTS_MAX} grants"),
        ));
    }
    Ok(Acl { owner: owner.to_owned(), grants })
}

fn acl_from_headers(headers: &HeaderMap, owner: &str, bucket_owner: &str) -> S3Result<Option<Acl>> {
    let mut grants = Vec::new();
    for (name, permission) in GRANT_HEADERS {
        for item in headers.get_all(name).iter().flat_map(|list| list.to_str().unwrap_or_default().split(','))
        {
            let (kind, grantee) = item.split_once('=').unwrap_or_default();
            grants.push(grant(kind.trim(), grantee.trim().trim_matches('"'), permission)?);
        }
    }
    match (headers.get(CANNED).filter(|name| !name.is_empty()), grants.is_empty()) {
        (None, true) => Ok(None),
        (None, false) => with_grants(owner, grants).map(Some),
        (Some(name), true) => Acl::canned(name.to_str().unwrap_or_default(), owner, bucket_owner)
            .map(Some)
            .ok_or_else(|| invalid("x-amz-acl: expected a canned ACL, such as private or public-read")),
        (Some(_), false) => Err(S3Error::with_message(
            S3ErrorCode::InvalidRequest,
            "a canned ACL cannot be combined with grant headers",
        )),
    }
}

fn acl_from_document(document: &AccessControlPolicy, owner: &str) -> S3Result<Acl> {
    if document
        .owner
        .as_ref()
        .and_then(|document_owner| document_owner.id.as_deref())
        .is_some_and(|id| id != owner)
    {
        return Err(denied());
    }
    let parse = |input: &dto::Grant| {
        let permission = input
            .permission
            .as_ref()
            .map(dto::Permission::as_str)
            .filter(|input| GRANT_HEADERS.iter().any(|(_, known)| known == input));
        let (grantee, permission) = input
            .grantee
            .as_ref()
            .zip(permission)
            .ok_or_else(|| S3Error::new(S3ErrorCode::MalformedACLError))?;
        let (kind, name) = match grantee.type_.as_str() {
            Type::CANONICAL_USER => ("id", &grantee.id),
            Type::GROUP => ("uri", &grantee.uri),
            _ => ("emailaddress", &grantee.email_address),
        };
        grant(kind, name.as_deref().unwrap_or_default(), permission)
    };
    with_grants(owner, document.grants.iter().flatten().map(parse).collect::<S3Result<_>>()?)
}

/// The ACL of `PutBucketAcl` or `PutObjectAcl`.
fn replacement(
    headers: &HeaderMap,
    document: Option<&AccessControlPolicy>,
    owner: &str,
    bucket: &BucketRecord,
) -> S3Result<Acl> {
    match (acl_from_headers(headers, owner, &bucket.project)?, document) {
        (Some(acl), None) => Ok(acl),
        (None, Some(document)) => acl_from_document(document, owner),
        (Some(_), Some(_)) => Err(S3Error::new(S3ErrorCode::UnexpectedContent)),
        (None, None) => Err(S3Error::new(S3ErrorCode::MissingSecurityHeader)),
    }
}

/// The ACL to store with a new object. An anonymous upload belongs to the bucket's project.
pub(super) fn for_upload(request_info: &RequestInfo<'_>, bucket: &BucketRecord) -> S3Result<Option<Acl>> {
    let owner = match bucket.ownership {
        None if has_grants(request_info.headers) && !bucket.drops_acls() => {
            return Err(ObjectError::AclsDisabled.into());
        }
        None => return Ok(None),
        Some(Ownership::BucketOwnerPreferred)
            if request_info.headers.get(CANNED).is_some_and(|name| name == "bucket-owner-full-control") =>
        {
            &bucket.project
        }
        Some(_) => request_info.identity.project().unwrap_or(&bucket.project),
    };
    let requested = acl_from_headers(request_info.headers, owner, &bucket.project)?;
    let acl = requested.unwrap_or_else(|| Acl::private(owner));
    Ok(bucket.accept_acl(acl)?)
}

/// The ownership and the ACL of a new bucket, which always blocks public access.
pub(super) fn new_bucket_settings(
    headers: &HeaderMap,
    ownership: Option<&ObjectOwnership>,
    project: &str,
) -> S3Result<BucketRecord> {
    let ownership = ownership
        .map_or(Some(None), parse_ownership)
        .ok_or_else(|| invalid("Invalid x-amz-object-ownership header"))?;
    let acl = acl_from_headers(headers, project, project)?.filter(|acl| *acl != Acl::private(project));
    match &acl {
        Some(_) if ownership.is_none() => Err(bad_request(
            "InvalidBucketAclWithObjectOwnership",
            "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting",
        )),
        Some(acl) if acl.is_public() => {
            Err(bad_request("InvalidBucketAclWithBlockPublicAccessError", "a new bucket blocks public ACLs"))
        }
        _ => Ok(BucketRecord { ownership, acl, ..BucketRecord::default() }),
    }
}

/// Converts the effective ACL to its response form.
fn acl_to_dto(acl: Option<&Acl>, bucket: &BucketRecord) -> (Option<Owner>, Option<Vec<dto::Grant>>) {
    let mut acl = bucket.ownership.and(acl).cloned().unwrap_or_else(|| Acl::private(&bucket.project));
    acl.grants.retain(|grant| !(grant.is_public() && bucket.public_access.ignores_acls()));
    let grant_to_dto = |Grant { grantee, permission }| {
        let (kind, id, uri) = if GROUPS.contains(&grantee.as_str()) {
            (Type::GROUP, None, Some(grantee))
        } else {
            (Type::CANONICAL_USER, Some(grantee), None)
        };
        let grantee = Grantee {
            display_name: id.clone(),
            email_address: None,
            id,
            type_: Type::from_static(kind),
            uri,
        };
        dto::Grant { grantee: Some(grantee), permission: Some(permission.into()) }
    };
    (Some(owner(&acl.owner)), Some(acl.grants.into_iter().map(grant_to_dto).collect()))
}

pub(super) async fn get_bucket_ownership_controls(
    _codec: &Codec,
    request: S3Request<GetBucketOwnershipControlsInput>,
) -> OperationResult<GetBucketOwnershipControlsOutput> {
    let record = authorized_bucket(&request)?.record;
    if record.hides_ownership {
        return not_configured(S3ErrorCode::OwnershipControlsNotFoundError);
    }
    let current = OWNERSHIPS.into_iter().filter(|(_, ownership)| *ownership == record.ownership);
    let rules = current
        .map(|(name, _)| OwnershipControlsRule { object_ownership: ObjectOwnership::from_static(name) })
        .collect();
    Ok(S3Response::new(GetBucketOwnershipControlsOutput {
        ownership_controls: Some(OwnershipControls { rules }),
    }))
}

pub(super) async fn put_bucket_ownership_controls(
    codec: &Codec,
    request: S3Request<PutBucketOwnershipControlsInput>,
) -> OperationResult<PutBucketOwnershipControlsOutput> {
    let ownership = match &request.input.ownership_controls.rules[..] {
        [rule] => parse_ownership(&rule.object_ownership),
        _ => None,
    };
    let ownership = ownership.ok_or_else(|| S3Error::new(S3ErrorCode::MalformedXML))?;
    codec
        .objects
        .try_configure(&authorized_bucket(&request)?, |record| record.set_ownership(ownership))
        .await?;
    Ok(S3Response::new(PutBucketOwnershipControlsOutput {}))
}

pub(super) async fn delete_bucket_ownership_controls(
    codec: &Codec,
    request: S3Request<DeleteBucketOwnershipControlsInput>,
) -> OperationResult<DeleteBucketOwnershipControlsOutput> {
    codec.objects.configure(&authorized_bucket(&request)?, |record| record.hides_ownership = true).await?;
    Ok(S3Response::new(DeleteBucketOwnershipControlsOutput {}))
}

pub(super) async fn get_bucket_acl(
    _codec: &Codec,
    request: S3Request<GetBucketAclInput>,
) -> OperationResult<GetBucketAclOutput> {
    let record = authorized_bucket(&request)?.record;
    let (owner, grants) = acl_to_dto(record.acl.as_ref(), &record);
    Ok(S3Response::new(GetBucketAclOutput { owner, grants }))
}

pub(super) async fn put_bucket_acl(
    codec: &Codec,
    request: S3Request<PutBucketAclInput>,
) -> OperationResult<PutBucketAclOutput> {
    let bucket = authorized_bucket(&request)?;
    let document = request.input.access_control_policy.as_ref();
    bucket.record.ownership.ok_or(ObjectError::AclsDisabled)?;
    let acl = replacement(&request.headers, document, &bucket.record.project, &bucket.record)?;
    let change = |record: &mut BucketRecord| {
        record.acl = record.accept_acl(acl.clone())?;
        Ok(())
    };
    codec.objects.try_configure(&bucket, change).await?;
    Ok(S3Response::new(PutBucketAclOutput {}))
}

pub(super) async fn get_object_acl(
    codec: &Codec,
    request: S3Request<GetObjectAclInput>,
) -> OperationResult<GetObjectAclOutput> {
    let bucket = authorized_bucket(&request)?;
    let key = &request.input.key;
    let version = request.input.version_id.as_deref();
    let head = versions::head(&codec.objects, &bucket, key, version).await?;
    codec.access.reauthorize(&request, &bucket, ("GetObjectAcl", key, version), &head).await?;
    let (owner, grants) = acl_to_dto(head.details.acl.as_ref(), &bucket.record);
    Ok(S3Response::new(GetObjectAclOutput { owner, grants, ..GetObjectAclOutput::default() }))
}

pub(super) async fn put_object_acl(
    codec: &Codec,
    request: S3Request<PutObjectAclInput>,
) -> OperationResult<PutObjectAclOutput> {
    let bucket = authorized_bucket(&request)?;
    let key = &request.input.key;
    let version = request.input.version_id.as_deref();
    let head = versions::head(&codec.objects, &bucket, key, version).await?;
    codec.access.reauthorize(&request, &bucket, ("PutObjectAcl", key, version), &head).await?;
    let record = &bucket.record;
    let owner = record.ownership.and(head.details.acl.as_ref()).map_or(&record.project, |acl| &acl.owner);
    let acl = replacement(&request.headers, request.input.access_control_policy.as_ref(), owner, record);
    let acl = match (record.ownership, acl) {
        (Some(_), acl) => record.accept_acl(acl?)?,
        // After a copy, s3cmd writes back the ACL that it has read.
        (None, Ok(acl)) if acl == Acl::private(owner) => None,
        (None, _) => return Err(ObjectError::AclsDisabled.into()),
    };
    if record.ownership.is_some() || head.details.acl.is_some() {
        codec.objects.set_acl(&bucket, key, &head, acl).await?;
    }
    Ok(S3Response::new(PutObjectAclOutput::default()))
}
