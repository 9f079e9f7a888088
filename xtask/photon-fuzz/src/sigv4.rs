//! S3 signatures: signed headers, presigned URLs, `aws-chunked` payloads and form policies. An input is an
//! HTTP/1 request.

pub(crate) mod seeds;
mod version_2;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use lightningstor_sigv4::{
    Body, Caller, Endpoint, Form, Received, Request, Signer, SigningKey, authenticate, authenticate_form,
    decode_value, v2,
};
use time::OffsetDateTime;

use crate::input::packet_bytes;

const ACCESS_KEY: &str = "access";
const SECRET_KEY: &str = "secret";
const REGION: &str = "us-east-1";
const NOW: OffsetDateTime = OffsetDateTime::UNIX_EPOCH;
const PAYLOAD_HEADER: &str = "x-amz-content-sha256";

pub(crate) fn check(input: &[u8]) -> bool {
    let mut slots = [httparse::EMPTY_HEADER; 32];
    let mut parsed = httparse::Request::new(&mut slots);
    let Ok(httparse::Status::Complete(head_bytes)) = parsed.parse(input) else { return false };
    let target = parsed.path.unwrap();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let headers: Vec<_> = parsed.headers.iter().map(|header| (header.name, header.value)).collect();
    let request = Request { method: parsed.method.unwrap(), path, query, headers: &headers };
    let payload = &input[head_bytes..];
    if v2::is_url(query) {
        return version_2::check_url(&request);
    }
    if request.method == "POST" {
        return check_form(&request, payload);
    }
    check_signer(&request);
    let Some((is_signed, body)) = verify(&request) else { return false };
    let whole = decode(body, payload, usize::MAX);
    let (_, body) = verify(&request).expect("the same result again");
    assert_eq!(whole, decode(body, payload, packet_bytes(payload)), "packet boundaries have no effect");
    if is_signed {
        // The fuzzer cannot compute signatures, so this must be one of the seeds in another spelling.
        assert_eq!(request.method, "PUT");
        assert_eq!(decode_value(path), decode_value(seeds::PATH));
        let is_unsigned =
            header(&request, PAYLOAD_HEADER).is_none_or(|declared| declared.contains("UNSIGNED"));
        assert!(is_unsigned || whole.as_ref().is_none_or(|(data, _)| data == seeds::DATA), "{whole:?}");
    }
    whole.is_some()
}

/// Returns whether an accepted request is signed, and the decoder of its payload.
fn verify(request: &Request<'_>) -> Option<(bool, Body)> {
    match authenticate(request, &Endpoint::s3(REGION), NOW) {
        Ok(Caller::Anonymous(_, body)) => Some((false, body)),
        Ok(Caller::Signed(claim)) => {
            let key = SigningKey::derive(SECRET_KEY, claim.scope());
            Some((true, claim.verify(&key).ok()?))
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            None
        }
    }
}

fn decode(mut body: Body, payload: &[u8], packet_bytes: usize) -> Option<(Vec<u8>, Received)> {
    let mut data = Vec::new();
    for mut packet in payload.chunks(packet_bytes) {
        while let Some(part) = body.decode(&mut packet).ok()? {
            data.extend(part);
        }
    }
    Some((data, body.finish().ok()?))
}

/// A well-formed request that we sign verifies, and no longer does for another path.
fn check_signer(request: &Request<'_>) {
    let endpoint = Endpoint::s3(REGION);
    let declared = header(request, PAYLOAD_HEADER).unwrap_or("UNSIGNED-PAYLOAD");
    let replaced = ["authorization", "x-amz-date", PAYLOAD_HEADER];
    let mut headers = request.headers.to_vec();
    headers.retain(|(name, _)| !replaced.iter().any(|other| other.eq_ignore_ascii_case(name)));
    let Ok(added) = signer(&endpoint).sign_headers(&Request { headers: &headers, ..*request }, declared)
    else {
        return;
    };
    headers.extend(added.iter().map(|(name, value)| (*name, value.as_bytes())));
    let signed = Request { headers: &headers, ..*request };
    let Ok(Caller::Signed(claim)) = authenticate(&signed, &endpoint, NOW) else { return };
    let key = SigningKey::derive(SECRET_KEY, claim.scope());
    claim.verify(&key).expect("our own signature verifies");
    assert!(verify(&Request { path: &format!("{}/other", signed.path), ..signed }).is_none());
}

/// Signs `policy`, so that it gets parsed, and checks a form whose fields are the request's headers.
fn check_form(request: &Request<'_>, policy: &[u8]) -> bool {
    let encoded = STANDARD.encode(policy);
    let (signature_field, signature) = match header(request, "AWSAccessKeyId") {
        Some(_) => ("signature", version_2::sign(&encoded)),
        None => ("x-amz-signature", seeds::sign(&encoded)),
    };
    let mut fields = vec![("policy", encoded.as_str()), (signature_field, signature.as_str())];
    fields.extend(
        request.headers.iter().filter_map(|(name, value)| Some((*name, str::from_utf8(value).ok()?))),
    );
    let post = Request { headers: &[("host", b"s3.example")], ..*request };
    let is_allowed = |fields: &[(&str, &str)]| {
        let form = Form { bucket: "bucket", fields };
        if v2::is_form(form) {
            return version_2::allows_form(&post, form);
        }
        let Ok(Some(claim)) = authenticate_form(&post, form, &Endpoint::s3(REGION), NOW) else {
            return false;
        };
        claim.verify(&SigningKey::derive(SECRET_KEY, claim.scope())).is_ok()
    };
    if !is_allowed(&fields) {
        return false;
    }
    assert!(serde_json::from_slice::<serde_json::Value>(policy).is_ok_and(|json| json.is_object()));
    // The name is longer than the policy, which therefore cannot mention it.
    let name = "x".repeat(policy.len());
    fields.push((&name, ""));
    assert!(!is_allowed(&fields), "a policy must cover every field");
    true
}

fn header<'a>(request: &Request<'a>, name: &str) -> Option<&'a str> {
    let (_, value) = request.headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name))?;
    str::from_utf8(value).ok()
}

fn signer(endpoint: &Endpoint) -> Signer<'_> {
    Signer { access_key: ACCESS_KEY, secret_key: SECRET_KEY, session_token: None, endpoint, now: NOW }
}
