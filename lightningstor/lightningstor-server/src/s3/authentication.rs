//! Verifies the signature of a request or form with its access key, and builds the caller's identity.

use std::{ops::RangeInclusive, sync::Arc};

use http::{HeaderName, HeaderValue, request::Parts};
use lightningstor_sigv4::{AuthType, Caller, Request, authenticate, authenticate_form, v2};
use photon_projects::ownership::OwnerState;
use s3s::{S3Error, S3ErrorCode};
use time::OffsetDateTime;

use super::{
    S3, failure,
    form::Form,
    identity::{Identity, Signature, SignatureVersion},
    payload::Payload,
};
use crate::{catalog::AccessKey, clock};

impl S3 {
    /// Authenticates an anonymous or Version 4 request. Returns the payload verifier and the caller's identity.
    pub(super) async fn authenticate_request(&self, request: &Parts) -> Result<(Payload, Identity), S3Error> {
        let headers = header_pairs(request);
        let caller =
            authenticate(&raw_request(request, &headers), &self.0.endpoint, OffsetDateTime::now_utc());
        let claim = match caller.map_err(failure::from_auth_error)? {
            Caller::Signed(claim) => claim,
            Caller::Anonymous(payload, body) => {
                return Ok((Payload::new(payload, body), Identity::default()));
            }
        };
        let id = claim.access_key();
        let key = self.find_access_key(id, claim.session_token()).await?;
        let body = claim.verify(&key.signing_key(claim.scope())).map_err(failure::from_auth_error)?;
        let identity =
            identify(request, id, &key, SignatureVersion::V4, claim.auth_type(), claim.signed_at());
        Ok((Payload::new(claim.payload().clone(), body), identity))
    }

    /// Authenticates a Version 2 presigned URL in path style, and rewrites the request to its signed form.
    pub(super) async fn authenticate_v2_url(
        &self,
        request: &mut Parts,
    ) -> Result<(Payload, Identity), S3Error> {
        let headers = header_pairs(request);
        let claim = v2::authenticate_url(&raw_request(request, &headers), OffsetDateTime::now_utc());
        let claim = claim.map_err(failure::from_v2_error)?;
        let id = claim.access_key().to_owned();
        let key = self.find_access_key(&id, claim.session_token()).await?;
        let url = claim.verify(&key.v2_key()).map_err(failure::from_v2_error)?;
        request.uri = url.target.parse().map_err(|_invalid| S3Error::new(S3ErrorCode::InvalidURI))?;
        for (name, value) in url.headers {
            let header = HeaderName::try_from(&name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
            let Some((name, value)) = header else {
                let message = format!("the parameter {name:?} is not a valid header");
                return Err(S3Error::with_message(S3ErrorCode::InvalidRequest, message));
            };
            request.headers.insert(name, value);
        }
        let identity = identify(request, &id, &key, SignatureVersion::V2, AuthType::Link, url.valid_from);
        Ok((Payload::new(url.payload, url.body), identity))
    }

    /// Authenticates a POST form. Returns the allowed file sizes and the caller's identity.
    pub(super) async fn authenticate_form_upload(
        &self,
        request: &Parts,
        form: &Form,
    ) -> Result<(RangeInclusive<u64>, Identity), S3Error> {
        let headers = header_pairs(request);
        let post = raw_request(request, &headers);
        let fields = form.fields();
        let form = lightningstor_sigv4::Form { bucket: form.bucket(), fields: &fields };
        let now = OffsetDateTime::now_utc();
        if v2::is_form(form) {
            let claim = v2::authenticate_form(&post, form, now).map_err(failure::from_v2_error)?;
            let id = claim.access_key();
            let key = self.find_access_key(id, claim.session_token()).await?;
            let form = claim.verify(&key.v2_key()).map_err(failure::from_v2_error)?;
            let identity = identify(request, id, &key, SignatureVersion::V2, AuthType::Form, form.valid_from);
            return Ok((form.size_range, identity));
        }
        let claim = authenticate_form(&post, form, &self.0.endpoint, now);
        let Some(claim) = claim.map_err(failure::from_auth_error)? else {
            return Ok((0..=u64::MAX, Identity::default()));
        };
        let id = claim.access_key();
        let key = self.find_access_key(id, claim.session_token()).await?;
        let size_range = claim.verify(&key.signing_key(claim.scope())).map_err(failure::from_auth_error)?;
        let identity = identify(request, id, &key, SignatureVersion::V4, AuthType::Form, claim.signed_at());
        Ok((size_range, identity))
    }

    /// Looks up an access key or session, and rejects expired and suspended ones.
    async fn find_access_key(
        &self,
        id: &str,
        session_token: Option<&str>,
    ) -> Result<Arc<AccessKey>, S3Error> {
        if let Some(token) = session_token {
            let claims = self.0.catalog.open_session(id, token).ok_or(S3ErrorCode::InvalidToken)?;
            if let Some(projects) = &self.0.projects
                && !claims.is_backed_by(projects).map_err(|_unread| S3ErrorCode::ServiceUnavailable)?
            {
                let message = "the user's session or role has ended";
                return Err(S3Error::with_message(S3ErrorCode::InvalidToken, message));
            }
            let key = claims.into_key();
            if key.scope.as_ref().is_none_or(|scope| scope.is_expired(clock::unix_ms())) {
                return Err(S3Error::new(S3ErrorCode::ExpiredToken));
            }
            return Ok(Arc::new(key));
        }
        let key = self.0.catalog.access_key(id).await.map_err(failure::from_key_error)?;
        let key = key.ok_or_else(|| S3Error::new(S3ErrorCode::InvalidAccessKeyId))?;
        if key.scope.as_ref().is_some_and(|scope| scope.is_expired(clock::unix_ms())) {
            return Err(S3Error::with_message(S3ErrorCode::InvalidAccessKeyId, "the access key has expired"));
        }
        match self.0.projects.as_ref().map(|projects| key.owner_state(projects)) {
            Some(OwnerState::Unknown) => Err(S3ErrorCode::ServiceUnavailable.into()),
            Some(state) if !state.is_valid() => {
                let message = "the access key is suspended, because its owner's access has ended";
                Err(S3Error::with_message(S3ErrorCode::InvalidAccessKeyId, message))
            }
            _ => Ok(key),
        }
    }
}

fn header_pairs(request: &Parts) -> Vec<(&str, &[u8])> {
    request.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect()
}

fn raw_request<'a>(request: &'a Parts, headers: &'a [(&'a str, &'a [u8])]) -> Request<'a> {
    Request {
        method: request.method.as_str(),
        path: request.uri.path(),
        query: request.uri.query().unwrap_or_default(),
        headers,
    }
}

/// Builds the identity of a verified request, whose `x-amz-*` headers are therefore all signed.
fn identify(
    request: &Parts,
    key_id: &str,
    key: &AccessKey,
    version: SignatureVersion,
    auth_type: AuthType,
    signed_at: OffsetDateTime,
) -> Identity {
    let payload_hash = request.headers.get("x-amz-content-sha256").and_then(|value| value.to_str().ok());
    Identity::from(Signature {
        owner: Arc::clone(&key.owner),
        is_read_only: key.is_read_only,
        is_operator: key.is_operator,
        scope: key.scope.clone(),
        access_key: key_id.to_owned(),
        version,
        auth_type,
        signed_at,
        payload: payload_hash.unwrap_or("UNSIGNED-PAYLOAD").to_owned(),
    })
}
