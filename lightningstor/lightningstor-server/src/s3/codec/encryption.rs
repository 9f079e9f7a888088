//! Server-side encryption: the request headers and a bucket's default encryption.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, HeaderName, HeaderValue};
use lightningstor_md5::{Md5, Piece, update};
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        BlockedEncryptionTypes, DeleteBucketEncryptionInput, DeleteBucketEncryptionOutput, EncryptionType,
        GetBucketEncryptionInput, GetBucketEncryptionOutput, PutBucketEncryptionInput,
        PutBucketEncryptionOutput, ServerSideEncryption, ServerSideEncryptionByDefault,
        ServerSideEncryptionConfiguration, ServerSideEncryptionRule,
    },
};

use super::{Codec, OperationResult, authorized_bucket, invalid, not_configured, unsupported_feature};
use crate::{
    metadata::records::BucketRecord,
    objects::Encryption,
    s3::access::RequestInfo,
    storage::encryption::{EncryptionInfo, ObjectKey},
};

const SSE_HEADER: HeaderName = HeaderName::from_static("x-amz-server-side-encryption");
const AES: HeaderValue = HeaderValue::from_static("AES256");

/// The names of the headers that carry an SSE-C key.
struct CustomerKeyHeaders {
    algorithm: HeaderName,
    key: HeaderName,
    md5: HeaderName,
}

const CUSTOMER_KEY_HEADERS: CustomerKeyHeaders = CustomerKeyHeaders {
    algorithm: HeaderName::from_static("x-amz-server-side-encryption-customer-algorithm"),
    key: HeaderName::from_static("x-amz-server-side-encryption-customer-key"),
    md5: HeaderName::from_static("x-amz-server-side-encryption-customer-key-md5"),
};
const SOURCE_KEY_HEADERS: CustomerKeyHeaders = CustomerKeyHeaders {
    algorithm: HeaderName::from_static("x-amz-copy-source-server-side-encryption-customer-algorithm"),
    key: HeaderName::from_static("x-amz-copy-source-server-side-encryption-customer-key"),
    md5: HeaderName::from_static("x-amz-copy-source-server-side-encryption-customer-key-md5"),
};

/// The SSE-C key for the request's object.
pub(super) fn customer_key<T>(request: &S3Request<T>) -> S3Result<Option<ObjectKey>> {
    parse_customer_key(request, &CUSTOMER_KEY_HEADERS)
}

/// The SSE-C key for the source of a copy.
pub(super) fn source_customer_key<T>(request: &S3Request<T>) -> S3Result<Option<ObjectKey>> {
    parse_customer_key(request, &SOURCE_KEY_HEADERS)
}

fn parse_customer_key<T>(request: &S3Request<T>, names: &CustomerKeyHeaders) -> S3Result<Option<ObjectKey>> {
    let requirement_error = |requirement: &str| {
        let message = format!(
            "Requests specifying Server Side Encryption with Customer provided keys must {requirement}"
        );
        S3Error::with_message(S3ErrorCode::InvalidArgument, message)
    };
    let header = |name: &HeaderName| request.headers.get(name).map(HeaderValue::as_bytes);
    let values = [header(&names.algorithm), header(&names.key), header(&names.md5)];
    if values.iter().all(Option::is_none) {
        return Ok(None);
    }
    if !RequestInfo::from_request(request).is_secure_transport() {
        let mut error = requirement_error("be made over a secure connection.");
        error.set_code(S3ErrorCode::InvalidRequest);
        return Err(error);
    }
    let [algorithm, key, md5] = values;
    if algorithm.ok_or_else(|| requirement_error("provide a valid encryption algorithm."))? != AES.as_bytes()
    {
        let code = S3ErrorCode::Custom("InvalidEncryptionAlgorithmError".into());
        let mut error = S3Error::with_message(code, "The encryption request you specified is not valid");
        error.set_status_code(http::StatusCode::BAD_REQUEST);
        return Err(error);
    }
    let secret = key.and_then(|key| STANDARD.decode(key).ok()).and_then(|key| <[u8; 32]>::try_from(key).ok());
    let secret = secret.ok_or_else(|| requirement_error("provide an appropriate secret key."))?;
    let mut hash = Md5::default();
    update(&mut [Piece { of: &mut hash, data: &secret }]);
    let md5 = md5.ok_or_else(|| requirement_error("provide the client calculated MD5 of the secret key."))?;
    if STANDARD.decode(md5).ok().as_deref() != Some(&hash.finish()) {
        let message = "The calculated MD5 hash of the key did not match the hash that was provided.";
        return Err(S3Error::with_message(S3ErrorCode::InvalidArgument, message));
    }
    Ok(Some(ObjectKey::new(&secret)))
}

/// The encryption that an upload requests.
pub(super) fn requested<T>(request: &S3Request<T>) -> S3Result<Encryption> {
    let sse = request.headers.get(SSE_HEADER);
    unsupported_feature(&[("SSE-KMS", sse.is_some_and(|sse| sse.as_bytes().starts_with(b"aws:")))])?;
    match (sse, customer_key(request)?) {
        (None, None) => Ok(Encryption::BucketDefault),
        (Some(sse), None) if sse == AES => Ok(Encryption::ServerManaged),
        (None, Some(key)) => Ok(Encryption::Customer(key)),
        _ => {
            let message = "The encryption method specified is not supported";
            Err(S3Error::with_message(S3ErrorCode::InvalidArgument, message))
        }
    }
}

/// The encryption headers of a response. For SSE-C, the algorithm and the key's MD5 are echoed from the
/// request.
pub(super) fn response_headers(sealed: Option<&EncryptionInfo>, request_headers: &HeaderMap) -> HeaderMap {
    let Some(sealed) = sealed else { return HeaderMap::new() };
    if !sealed.key.is_empty() {
        return HeaderMap::from_iter([(SSE_HEADER, AES)]);
    }
    let echoed_names = [CUSTOMER_KEY_HEADERS.algorithm, CUSTOMER_KEY_HEADERS.md5].into_iter();
    echoed_names.filter_map(|name| request_headers.get(&name).cloned().map(|value| (name, value))).collect()
}

pub(super) async fn get_bucket_encryption(
    _codec: &Codec,
    request: S3Request<GetBucketEncryptionInput>,
) -> OperationResult<GetBucketEncryptionOutput> {
    let record = authorized_bucket(&request)?.record;
    if !record.encrypts && record.blocks_customer_keys.is_none() {
        return not_configured(S3ErrorCode::ServerSideEncryptionConfigurationNotFoundError);
    }
    let by_default = ServerSideEncryptionByDefault {
        kms_master_key_id: None,
        sse_algorithm: ServerSideEncryption::from_static(ServerSideEncryption::AES256),
    };
    let blocked_type = |blocks| if blocks { EncryptionType::SSE_C } else { EncryptionType::NONE };
    let rule = ServerSideEncryptionRule {
        apply_server_side_encryption_by_default: record.encrypts.then_some(by_default),
        bucket_key_enabled: Some(record.has_bucket_key),
        blocked_encryption_types: record.blocks_customer_keys.map(|blocks| BlockedEncryptionTypes {
            encryption_type: Some(vec![EncryptionType::from_static(blocked_type(blocks))]),
        }),
    };
    let configuration = ServerSideEncryptionConfiguration { rules: vec![rule] };
    Ok(S3Response::new(GetBucketEncryptionOutput {
        server_side_encryption_configuration: Some(configuration),
    }))
}

fn is_customer_key_blocked(blocked: &BlockedEncryptionTypes) -> S3Result<bool> {
    let types: Vec<&str> = blocked.encryption_type.iter().flatten().map(EncryptionType::as_str).collect();
    match types[..] {
        [] | [EncryptionType::NONE] => Ok(false),
        [EncryptionType::SSE_C] => Ok(true),
        _ => Err(invalid("BlockedEncryptionTypes: expected either NONE or SSE-C")),
    }
}

pub(super) async fn put_bucket_encryption(
    codec: &Codec,
    request: S3Request<PutBucketEncryptionInput>,
) -> OperationResult<PutBucketEncryptionOutput> {
    let [rule] = &request.input.server_side_encryption_configuration.rules[..] else {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    };
    let blocks_customer_keys =
        rule.blocked_encryption_types.as_ref().map(is_customer_key_blocked).transpose()?;
    let by_default = rule.apply_server_side_encryption_by_default.as_ref();
    if let Some(by_default) = by_default {
        let has_kms_key = by_default.kms_master_key_id.as_ref().is_some_and(|id| !id.is_empty());
        let is_sse_s3 = by_default.sse_algorithm.as_str() == ServerSideEncryption::AES256;
        unsupported_feature(&[("SSE-KMS", !is_sse_s3 || has_kms_key)])?;
    } else if blocks_customer_keys.is_none() {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    }
    if blocks_customer_keys == Some(true) {
        let result = codec.objects.applications_gate.require("blocking SSE-C").await;
        result.map_err(|status| {
            S3Error::with_message(S3ErrorCode::NotImplemented, status.message().to_owned())
        })?;
    }
    // A rule that leaves out a part does not switch that protection off.
    let change = |record: &mut BucketRecord| {
        record.encrypts |= by_default.is_some();
        record.has_bucket_key = rule.bucket_key_enabled == Some(true);
        record.blocks_customer_keys = blocks_customer_keys.or(record.blocks_customer_keys);
    };
    codec.objects.configure(&authorized_bucket(&request)?, change).await?;
    Ok(S3Response::new(PutBucketEncryptionOutput {}))
}

pub(super) async fn delete_bucket_encryption(
    codec: &Codec,
    request: S3Request<DeleteBucketEncryptionInput>,
) -> OperationResult<DeleteBucketEncryptionOutput> {
    let change = |record: &mut BucketRecord| {
        record.encrypts = false;
        record.has_bucket_key = false;
        record.blocks_customer_keys = None;
    };
    codec.objects.configure(&authorized_bucket(&request)?, change).await?;
    Ok(S3Response::new(DeleteBucketEncryptionOutput {}))
}
