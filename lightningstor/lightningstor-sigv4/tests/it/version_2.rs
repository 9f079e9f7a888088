//! Signature Version 2. botocore 1.43 signed the URLs and the form, with the secret key `secret`.

use lightningstor_sigv4::{
    Code, Form, Request,
    v2::{self, Key, V2Error, VerifiedForm, VerifiedUrl},
};
use time::{Duration, OffsetDateTime};

const GET: &str = "GET /photos/a%20b%2B%C3%BC~%281%29//c?response-content-disposition=attachment%3B%20\
    filename%3D%22a%26b.txt%22&versionId=7&AWSAccessKeyId=AK&Signature=Y1sIakv9ewhC%2FwVYk6h1XsRfxT8%3D\
    &Expires=1800003600";
const PUT: &str = "PUT /photos/k?AWSAccessKeyId=AK&Signature=lMu%2Fyw5bX9pbIHt59G0LHUsXuB4%3D\
    &content-type=text%2Fplain&x-amz-meta-a=1%20%202&x-amz-acl=private&x-amz-security-token=t%2Bk\
    &Expires=1800003600";
const PART: &str = "PUT /photos/k?uploadId=u&partNumber=2&AWSAccessKeyId=AK\
    &Signature=qXPYEhxpIvkv7PcPxQCOQli0fWo%3D&Expires=1800003600";
const CREATE: &str =
    "POST /photos/k?uploads&AWSAccessKeyId=AK&Signature=CdUxpq9nsbaTJ3tBpuT75gytMl8%3D&Expires=1800003600";
const URL_EXPIRY_UNIX_S: i64 = 1_800_003_600;

/// Allows 1 to 9 bytes at `photos/k`.
const POLICY: &str = "eyJleHBpcmF0aW9uIjogIjIwMjctMDEtMDFUMDg6MzM6MDFaIiwgImNvbmRpdGlvbnMiOiBbWyJjb250ZW50LWxl\
    bmd0aC1yYW5nZSIsIDEsIDldLCB7ImJ1Y2tldCI6ICJwaG90b3MifSwgeyJrZXkiOiAiayJ9XX0=";
const FIELDS: [(&str, &str); 4] = [
    ("key", "k"),
    ("AWSAccessKeyId", "AK"),
    ("policy", POLICY),
    ("signature", "EHBc1A/8DOgEK3pVBod7UtkLIyA="),
];
const FORM_EXPIRY_UNIX_S: i64 = 1_798_792_381;

fn verify_url(line: &str, headers: &[(&str, &[u8])], remaining: Duration) -> Result<VerifiedUrl, V2Error> {
    let (method, target) = line.split_once(' ').unwrap();
    let (path, query) = target.split_once('?').unwrap();
    assert!(v2::is_url(query), "{query}");
    let now = OffsetDateTime::from_unix_timestamp(URL_EXPIRY_UNIX_S).unwrap() - remaining;
    let claim = v2::authenticate_url(&Request { method, path, query, headers }, now)?;
    assert_eq!(claim.access_key(), "AK");
    assert!(!format!("{claim:?}").contains("t+k"));
    claim.verify(&Key::new("secret"))
}

fn verify_form(bucket: &str, fields: &[(&str, &str)], remaining: Duration) -> Result<VerifiedForm, V2Error> {
    let request = Request { method: "POST", path: "/", query: "", headers: &[] };
    let form = Form { bucket, fields };
    assert!(v2::is_form(form));
    let now = OffsetDateTime::from_unix_timestamp(FORM_EXPIRY_UNIX_S).unwrap() - remaining;
    v2::authenticate_form(&request, form, now)?.verify(&Key::new("secret"))
}

#[test]
fn botocore_urls_verify() {
    for (line, target_end) in [
        (GET, "%22a%26b.txt%22&versionId=7"),
        (PUT, "/photos/k"),
        (PART, "/photos/k?partNumber=2&uploadId=u"),
        (CREATE, "/photos/k?uploads"),
    ] {
        let url = verify_url(line, &[("range", b"bytes=0-1")], Duration::HOUR).unwrap();
        assert!(url.target.ends_with(target_end), "{url:?}");
        assert_eq!(url.valid_from.unix_timestamp(), URL_EXPIRY_UNIX_S - 604_800);
    }
}

#[test]
fn signed_header_may_be_in_query_or_request() {
    let header: &[(&str, &[u8])] = &[("Content-Type", b"text/plain")];
    let without_parameter = PUT.replace("&content-type=text%2Fplain", "");
    for (line, headers) in [(PUT, &[][..]), (PUT, header), (&without_parameter, header)] {
        let url = verify_url(line, headers, Duration::HOUR).unwrap();
        assert_eq!(url.headers["content-type"], "text/plain");
        assert_eq!(url.headers["x-amz-meta-a"], "1  2");
    }
}

#[test]
fn changed_url_does_not_verify() {
    for (line, from, to) in [
        (GET, "GET", "DELETE"),
        (GET, "/photos", "/videos"),
        (GET, "//c", "/c"),
        (GET, "&versionId=7", ""),
        (GET, "3600", "3601"),
        (PUT, "private", "public-read"),
        (PUT, "plain", "html"),
        (PUT, "&x-amz-security-token=t%2Bk", ""),
        (PART, "partNumber=2", "partNumber=3"),
        (PART, "?", "?X-Amz-Copy-Source=a/b&"),
        (PART, "qXPYEhxpIvkv7PcPxQCOQli0fWo%3D", ""),
    ] {
        let error = verify_url(&line.replace(from, to), &[], Duration::HOUR).unwrap_err();
        assert_eq!(error.code(), Code::SignatureDoesNotMatch, "{from} to {to}");
    }
}

#[test]
fn added_header_is_rejected() {
    for (line, name, code) in [
        (PART, "X-Amz-Copy-Source", Code::SignatureDoesNotMatch),
        (PART, "content-type", Code::SignatureDoesNotMatch),
        (PART, "content-md5", Code::SignatureDoesNotMatch),
        (PART, "authorization", Code::InvalidArgument),
        (PUT, "x-amz-acl", Code::InvalidRequest),
    ] {
        let error = verify_url(line, &[(name, b"a/b")], Duration::HOUR).unwrap_err();
        assert_eq!(error.code(), code, "{name}");
    }
}

#[test]
fn request_beyond_the_limits_is_referred_to_version_4() {
    for (line, from, to) in [
        (PUT, "?", "?retention&"),
        (PUT, "?", "?legal-hold&"),
        (PUT, "?", "?acl&"),
        (PUT, "?", "?versionid=1&"),
        (PUT, "?", "?Expires=1&"),
        (PUT, "/photos/k", "/photos/"),
        (PUT, "/photos/k", "/photos"),
        (PUT, "/photos/k", "/"),
        (PUT, "PUT", "POST"),
        // These keep the string to sign.
        (GET, "&versionId=", "%26versionId%3D"),
        (PUT, "x-amz-meta-a=1%20%202&x-amz-acl=private", "x-amz-acl=private%0Ax-amz-meta-a:1%20%202"),
        (PUT, "x-amz-meta-a=1%20%202&x-amz-acl=private", "x-amz-acl:private%0Ax-amz-meta-a=1%20%202"),
    ] {
        let error = verify_url(&line.replace(from, to), &[], Duration::HOUR).unwrap_err();
        assert_eq!(error.code(), Code::InvalidRequest, "{to}");
        assert!(error.to_string().contains("signature_version"), "{error}");
    }
}

#[test]
fn lifetime_is_at_most_seven_days() {
    for (remaining, expected) in [
        (-Duration::SECOND, Some(Code::AccessDenied)),
        (Duration::SECOND, None),
        (Duration::WEEK + Duration::minutes(15), None),
        (Duration::WEEK + Duration::minutes(16), Some(Code::AccessDenied)),
    ] {
        for error in [verify_url(GET, &[], remaining).err(), verify_form("photos", &FIELDS, remaining).err()]
        {
            assert_eq!(error.map(|error| error.code()), expected, "{remaining}");
        }
    }
    for expiry in ["", "-1", "soon", "9223372036854775807"] {
        let result = verify_url(&GET.replace("1800003600", expiry), &[], Duration::HOUR);
        assert!(matches!(result, Err(V2Error::Expires(_))), "{expiry}");
    }
}

#[test]
fn form_is_bound_by_its_policy() {
    assert_eq!(verify_form("photos", &FIELDS, Duration::HOUR).unwrap().size_range, 1..=9);
    assert_eq!(verify_form("videos", &FIELDS, Duration::HOUR).unwrap_err().code(), Code::AccessDenied);
    for (name, value, code) in [
        ("key", "other", Code::AccessDenied),
        ("acl", "public-read", Code::AccessDenied),
        ("x-amz-security-token", "token", Code::AccessDenied),
        ("policy", "e30=", Code::SignatureDoesNotMatch),
        ("x-amz-signature", "0", Code::InvalidArgument),
        ("AWSAccessKeyId", "a/b", Code::InvalidArgument),
    ] {
        let mut fields = FIELDS.to_vec();
        fields.retain(|(other, _)| *other != name);
        fields.push((name, value));
        assert_eq!(verify_form("photos", &fields, Duration::HOUR).unwrap_err().code(), code, "{name}");
    }
}
