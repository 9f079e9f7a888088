//! Server-side encryption: the request headers and a bucket's default encryption.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, HeaderName, HeaderValue};
use lightningstor_md5::{Md5, Piece, update};
use s3s::{
    S3Error, S3ErrorCode, S3Request, S3Response, S3Result,
    dto::{
        DeleteBucketEncryptionInput, DeleteBucketEncryptionOutput, GetBucketEncryptionInput,
        GetBucketEncryptionOutput, PutBucketEncryptionInput, PutBucketEncryptionOutput, ServerSideEncryption,
        ServerSideEncryptionByDefault, ServerSideEncryptionRule,
    },
    xml::{DeError, Deserializer, SerializeContent as _},
};

use super::{
    Codec, OperationResult, RequestDocument, authorized_bucket,
    documents::{Writer, custom_response},
    invalid, not_configured,
    request_body::{BLOCKED_TYPES, find_blocked_types},
    unsupported_feature,
};
use crate::{
    metadata::records::BucketRecord,
    objects::Encryption,
    s3::access::RequestInfo,
    storage::encryption::{EncryptionInfo, ObjectKey},
};

const SSE_HEADER: HeaderName = HeaderName::from_static("x-amz-server-side-encryption");
const AES: HeaderValue = HeaderValue::from_static("AES256");
/// The values of `EncryptionType`.
const NO_TYPE: &str = "NONE";
const CUSTOMER_KEYS: &str = "SSE-C";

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
    let rule = ServerSideEncryptionRule {
        apply_server_side_encryption_by_default: record.encrypts.then_some(by_default),
        bucket_key_enabled: Some(record.has_bucket_key),
    };
    let write_rule = |writer: &mut Writer<'_>| {
        rule.serialize_content(writer)?;
        let Some(blocks) = record.blocks_customer_keys else { return Ok(()) };
        let blocked_type = if blocks { CUSTOMER_KEYS } else { NO_TYPE };
        writer.element(BLOCKED_TYPES, |writer| writer.content("EncryptionType", blocked_type))
    };
    let output = GetBucketEncryptionOutput::default();
    custom_response("ServerSideEncryptionConfiguration", output, |_, writer| {
        writer.element("Rule", write_rule)
    })
}

/// Whether a configuration blocks SSE-C, or `None` if it has no `BlockedEncryptionTypes`.
fn parse_blocked_types(body: &RequestDocument) -> S3Result<Option<bool>> {
    let Some(element) = find_blocked_types(body.text()).and_then(|range| body.text().get(range)) else {
        return Ok(None);
    };
    let mut types: Vec<String> = Vec::new();
    let result = Deserializer::new(element).named_element(BLOCKED_TYPES, |reader| {
        reader.for_each_element(|reader, name| match name {
            b"EncryptionType" => reader.content().map(|name| types.push(name)),
            _ => Err(DeError::UnexpectedTagName),
        })
    });
    result.map_err(|_malformed| S3Error::new(S3ErrorCode::MalformedXML))?;
    match &types[..] {
        [] => Ok(Some(false)),
        [name] if name == NO_TYPE || name == CUSTOMER_KEYS => Ok(Some(name == CUSTOMER_KEYS)),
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
    let blocks_customer_keys = request.extensions.get().map(parse_blocked_types).transpose()?.flatten();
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
