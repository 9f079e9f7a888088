//! Server-side encryption: the request headers and a bucket's default encryption.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, HeaderName, HeaderValue};
use lightningstor_md5::{Md5, Piece, update};
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        DeleteBucketEncryptionInput, DeleteBucketEncryptionOutput, GetBucketEncryptionInput,
        GetBucketEncryptionOutput, PutBucketEncryptionInput, PutBucketEncryptionOutput, ServerSideEncryption,
        ServerSideEncryptionByDefault, ServerSideEncryptionConfiguration, ServerSideEncryptionRule,
    },
};

use super::{Codec, OperationResult, authorized_bucket, not_configured, unsupported_feature};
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
    if !authorized_bucket(&request)?.record.encrypts {
        return not_configured(S3ErrorCode::ServerSideEncryptionConfigurationNotFoundError);
    }
    let by_default = ServerSideEncryptionByDefault {
        kms_master_key_id: None,
        sse_algorithm: ServerSideEncryption::from_static(ServerSideEncryption::AES256),
    };
    let rule = ServerSideEncryptionRule {
        apply_server_side_encryption_by_default: Some(by_default),
        bucket_key_enabled: Some(false),
    };
    let configuration = Some(ServerSideEncryptionConfiguration { rules: vec![rule] });
    Ok(S3Response::new(GetBucketEncryptionOutput { server_side_encryption_configuration: configuration }))
}

pub(super) async fn put_bucket_encryption(
    codec: &Codec,
    request: S3Request<PutBucketEncryptionInput>,
) -> OperationResult<PutBucketEncryptionOutput> {
    let [rule] = &request.input.server_side_encryption_configuration.rules[..] else {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    };
    let by_default = rule.apply_server_side_encryption_by_default.as_ref();
    let by_default = by_default.ok_or_else(|| S3Error::new(S3ErrorCode::MalformedXML))?;
    let is_sse_s3 = by_default.sse_algorithm.as_str() == ServerSideEncryption::AES256;
    unsupported_feature(&[("SSE-KMS", !is_sse_s3)])?;
    set_default_encryption(codec, &request, true).await?;
    Ok(S3Response::new(PutBucketEncryptionOutput {}))
}

pub(super) async fn delete_bucket_encryption(
    codec: &Codec,
    request: S3Request<DeleteBucketEncryptionInput>,
) -> OperationResult<DeleteBucketEncryptionOutput> {
    set_default_encryption(codec, &request, false).await?;
    Ok(S3Response::new(DeleteBucketEncryptionOutput {}))
}

async fn set_default_encryption<T>(codec: &Codec, request: &S3Request<T>, encrypts: bool) -> S3Result {
    let change = |record: &mut BucketRecord| record.encrypts = encrypts;
    Ok(codec.objects.configure(&authorized_bucket(request)?, change).await?)
}
