//! Encryption of objects: as requests ask for it, by headers, and as a bucket does it by itself.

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

use super::{Answer, Codec, admitted, nothing, unsupported_feature};
use crate::{
    encryption::{ObjectKey, Sealed},
    metadata::records::BucketRecord,
    objects::Encryption,
    s3::access::Asked,
};

const OWN: HeaderName = HeaderName::from_static("x-amz-server-side-encryption");
const AES: HeaderValue = HeaderValue::from_static("AES256");

/// Headers by which a request brings a key.
struct Names {
    algorithm: HeaderName,
    key: HeaderName,
    md5: HeaderName,
}

const CUSTOMER: Names = Names {
    algorithm: HeaderName::from_static("x-amz-server-side-encryption-customer-algorithm"),
    key: HeaderName::from_static("x-amz-server-side-encryption-customer-key"),
    md5: HeaderName::from_static("x-amz-server-side-encryption-customer-key-md5"),
};
const OF_SOURCE: Names = Names {
    algorithm: HeaderName::from_static("x-amz-copy-source-server-side-encryption-customer-algorithm"),
    key: HeaderName::from_static("x-amz-copy-source-server-side-encryption-customer-key"),
    md5: HeaderName::from_static("x-amz-copy-source-server-side-encryption-customer-key-md5"),
};

/// The key that a request brings for its object.
pub(super) fn key<T>(request: &S3Request<T>) -> S3Result<Option<ObjectKey>> {
    brought(request, &CUSTOMER)
}

/// The key that a request brings for the object that it copies.
pub(super) fn key_of_source<T>(request: &S3Request<T>) -> S3Result<Option<ObjectKey>> {
    brought(request, &OF_SOURCE)
}

fn brought<T>(request: &S3Request<T>, names: &Names) -> S3Result<Option<ObjectKey>> {
    let asked = |words: &str| {
        let words =
            format!("Requests specifying Server Side Encryption with Customer provided keys must {words}");
        S3Error::with_message(S3ErrorCode::InvalidArgument, words)
    };
    let text = |name: &HeaderName| request.headers.get(name).map(HeaderValue::as_bytes);
    let given = [text(&names.algorithm), text(&names.key), text(&names.md5)];
    if given.iter().all(Option::is_none) {
        return Ok(None);
    }
    if !Asked::of(request).is_private() {
        let mut error = asked("be made over a secure connection.");
        error.set_code(S3ErrorCode::InvalidRequest);
        return Err(error);
    }
    let [algorithm, key, md5] = given;
    if algorithm.ok_or_else(|| asked("provide a valid encryption algorithm."))? != AES.as_bytes() {
        let code = S3ErrorCode::Custom("InvalidEncryptionAlgorithmError".into());
        let mut error = S3Error::with_message(code, "The encryption request you specified is not valid");
        error.set_status_code(http::StatusCode::BAD_REQUEST);
        return Err(error);
    }
    let secret = key.and_then(|key| STANDARD.decode(key).ok()).and_then(|key| <[u8; 32]>::try_from(key).ok());
    let secret = secret.ok_or_else(|| asked("provide an appropriate secret key."))?;
    let mut hash = Md5::default();
    update(&mut [Piece { of: &mut hash, data: &secret }]);
    let md5 = md5.ok_or_else(|| asked("provide the client calculated MD5 of the secret key."))?;
    if STANDARD.decode(md5).ok().as_deref() != Some(&hash.finish()) {
        let words = "The calculated MD5 hash of the key did not match the hash that was provided.";
        return Err(S3Error::with_message(S3ErrorCode::InvalidArgument, words));
    }
    Ok(Some(ObjectKey::new(&secret)))
}

/// How an upload wants its data to be kept.
pub(super) fn wanted<T>(request: &S3Request<T>) -> S3Result<Encryption> {
    let own = request.headers.get(OWN);
    unsupported_feature(&[("SSE-KMS", own.is_some_and(|own| own.as_bytes().starts_with(b"aws:")))])?;
    match (own, key(request)?) {
        (None, None) => Ok(Encryption::Usual),
        (Some(own), None) if own == AES => Ok(Encryption::Own),
        (None, Some(key)) => Ok(Encryption::Customer(key)),
        _ => {
            let words = "The encryption method specified is not supported";
            Err(S3Error::with_message(S3ErrorCode::InvalidArgument, words))
        }
    }
}

/// What the headers of an answer say of an object that is sealed so. `asked` are those of the request.
pub(super) fn told(sealed: Option<&Sealed>, asked: &HeaderMap) -> HeaderMap {
    let Some(sealed) = sealed else { return HeaderMap::new() };
    if !sealed.key.is_empty() {
        return HeaderMap::from_iter([(OWN, AES)]);
    }
    let same = [CUSTOMER.algorithm, CUSTOMER.md5].into_iter();
    same.filter_map(|name| asked.get(&name).cloned().map(|value| (name, value))).collect()
}

pub(super) async fn get_bucket_encryption(
    _codec: &Codec,
    request: S3Request<GetBucketEncryptionInput>,
) -> Answer<GetBucketEncryptionOutput> {
    if !admitted(&request)?.record.encrypts {
        return nothing(S3ErrorCode::ServerSideEncryptionConfigurationNotFoundError);
    }
    let by_default = ServerSideEncryptionByDefault {
        kms_master_key_id: None,
        sse_algorithm: ServerSideEncryption::from_static(ServerSideEncryption::AES256),
    };
    let rule = ServerSideEncryptionRule {
        apply_server_side_encryption_by_default: Some(by_default),
        bucket_key_enabled: Some(false),
    };
    let shown = Some(ServerSideEncryptionConfiguration { rules: vec![rule] });
    Ok(S3Response::new(GetBucketEncryptionOutput { server_side_encryption_configuration: shown }))
}

pub(super) async fn put_bucket_encryption(
    codec: &Codec,
    request: S3Request<PutBucketEncryptionInput>,
) -> Answer<PutBucketEncryptionOutput> {
    let [rule] = &request.input.server_side_encryption_configuration.rules[..] else {
        return Err(S3Error::new(S3ErrorCode::MalformedXML));
    };
    let wanted = rule.apply_server_side_encryption_by_default.as_ref();
    let wanted = wanted.ok_or_else(|| S3Error::new(S3ErrorCode::MalformedXML))?;
    let is_own = wanted.sse_algorithm.as_str() == ServerSideEncryption::AES256;
    unsupported_feature(&[("SSE-KMS", !is_own)])?;
    set(codec, &request, true).await?;
    Ok(S3Response::new(PutBucketEncryptionOutput {}))
}

pub(super) async fn delete_bucket_encryption(
    codec: &Codec,
    request: S3Request<DeleteBucketEncryptionInput>,
) -> Answer<DeleteBucketEncryptionOutput> {
    set(codec, &request, false).await?;
    Ok(S3Response::new(DeleteBucketEncryptionOutput {}))
}

async fn set<T>(codec: &Codec, request: &S3Request<T>, encrypts: bool) -> S3Result {
    let change = |record: &mut BucketRecord| record.encrypts = encrypts;
    Ok(codec.objects.configure(&admitted(request)?, change).await?)
}
