//! Client certificate details in the format of HAProxy and OpenSSL, which members expect from Octavia.

use std::fmt::Write as _;

use fiberlb_http::Forwarded;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use x509_parser::{parse_x509_certificate, time::ASN1Time, x509::X509Name};

use crate::metadata::tls::CertificateHeader;

/// OpenSSL's short names for distinguished name attributes. Other attributes are identified by OID.
const FIELDS: [(&str, &str); 14] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.4", "SN"),
    ("2.5.4.5", "serialNumber"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "street"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.12", "title"),
    ("2.5.4.42", "GN"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("1.2.840.113549.1.9.1", "emailAddress"),
];

/// The verification result, `X509_V_OK`. It is constant because clients with invalid certificates are
/// rejected.
pub(super) const VERIFIED: &str = "0";

/// The identity of a client that presented no certificate, or from which none was requested.
pub(crate) static ANONYMOUS: Identity = Identity {
    has_certificate: false,
    subject: Vec::new(),
    issuer: Vec::new(),
    sha1: String::new(),
    not_before: String::new(),
    not_after: String::new(),
};

/// The details of a client's verified certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(super) has_certificate: bool,
    subject: Vec<(String, String)>,
    issuer: Vec<(String, String)>,
    sha1: String,
    not_before: String,
    not_after: String,
}

impl Identity {
    /// Builds the identity of a client from its DER certificate, if it has one.
    pub(crate) fn from_certificate(certificate: Option<&[u8]>) -> Self {
        let Some(certificate) = certificate else { return ANONYMOUS.clone() };
        let mut sha1 = String::new();
        for byte in digest(&SHA1_FOR_LEGACY_USE_ONLY, certificate).as_ref() {
            _ = write!(sha1, "{byte:02X}");
        }
        let partial = Self { has_certificate: true, sha1, ..ANONYMOUS.clone() };
        // A different parser verified the certificate, so this one may still fail on it.
        let Ok((_, parsed)) = parse_x509_certificate(certificate) else { return partial };
        Self {
            subject: fields(parsed.subject()),
            issuer: fields(parsed.issuer()),
            not_before: format_time(parsed.validity().not_before),
            not_after: format_time(parsed.validity().not_after),
            ..partial
        }
    }

    /// Returns the first subject attribute with this name.
    pub(super) fn subject_field(&self, name: &str) -> Option<&str> {
        let attribute = self.subject.iter().find(|(candidate, _)| candidate.eq_ignore_ascii_case(name));
        attribute.map(|(_, value)| value.as_str())
    }

    fn value(&self, header: CertificateHeader) -> String {
        let text = match header {
            CertificateHeader::Verify => return VERIFIED.to_owned(),
            CertificateHeader::HasCert => return u8::from(self.has_certificate).to_string(),
            CertificateHeader::Dn => format_dn(&self.subject),
            CertificateHeader::Cn => self.subject_field("CN").unwrap_or_default().to_owned(),
            CertificateHeader::Issuer => format_dn(&self.issuer),
            CertificateHeader::Sha1 => self.sha1.clone(),
            CertificateHeader::NotBefore => self.not_before.clone(),
            CertificateHeader::NotAfter => self.not_after.clone(),
        };
        format!("\"{text}\"")
    }
}

/// Adds the `enabled` certificate headers. If the listener requested a certificate (`identity` is `Some`),
/// also strips all certificate headers that the client sent itself.
pub(super) fn add_certificate_headers(
    forwarded: Forwarded,
    identity: Option<&Identity>,
    enabled: &[CertificateHeader],
) -> Forwarded {
    let client = identity.unwrap_or(&ANONYMOUS);
    let is_managed = |header: &CertificateHeader| identity.is_some() || enabled.contains(header);
    CertificateHeader::ALL.into_iter().filter(is_managed).fold(forwarded, |forwarded, header| {
        let add_header = || forwarded.clone().with(header.name(), &client.value(header));
        let extended = enabled.contains(&header).then(add_header);
        extended.and_then(Result::ok).unwrap_or_else(|| forwarded.hiding(header.name()))
    })
}

fn fields(name: &X509Name<'_>) -> Vec<(String, String)> {
    let field = |oid: String| match FIELDS.iter().find(|(candidate, _)| *candidate == oid) {
        Some((_, name)) => (*name).to_owned(),
        None => oid,
    };
    let attributes = name.iter_attributes();
    attributes
        .map(|part| (field(part.attr_type().to_id_string()), escape_controls(part.as_slice())))
        .collect()
}

/// Escapes control characters, so that the text is a safe header value.
fn escape_controls(bytes: &[u8]) -> String {
    let mut escaped = String::with_capacity(bytes.len());
    for character in String::from_utf8_lossy(bytes).chars() {
        match character {
            character if character.is_control() => _ = write!(escaped, "\\x{:02X}", u32::from(character)),
            character => escaped.push(character),
        }
    }
    escaped
}

/// Formats a distinguished name as `/O=Shop/CN=ada`.
fn format_dn(fields: &[(String, String)]) -> String {
    fields.iter().map(|(name, value)| format!("/{name}={value}")).collect()
}

/// Formats a time as YYMMDDhhmmssZ.
fn format_time(time: ASN1Time) -> String {
    let time = time.to_datetime();
    let (year, month, day) = time.to_calendar_date();
    let (hour, minute, second) = time.to_hms();
    let year = year.rem_euclid(100);
    let month = u8::from(month);
    format!("{year:02}{month:02}{day:02}{hour:02}{minute:02}{second:02}Z")
}

#[cfg(test)]
mod tests {
    use fiberlb_http::{Request, Scheme};
    use rcgen::{DistinguishedName, DnType, KeyPair};

    use super::*;
    use crate::certificates::{examples, read_chain};

    fn identity(name: &str) -> Identity {
        let mut params = examples::params(&["a.example"]);
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "Shop");
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate =
            params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap();
        Identity::from_certificate(read_chain(&certificate.pem()).first().map(|certificate| &certificate[..]))
    }

    /// Returns the request head that a member receives when the client sends forged certificate headers.
    fn member_head(identity: Option<&Identity>, enabled: &[CertificateHeader]) -> String {
        let forwarded = Forwarded::new("192.0.2.7".parse().unwrap(), Scheme::Https, 443);
        let forwarded = add_certificate_headers(forwarded, identity, enabled);
        let head = "GET / HTTP/1.1\r\nHost: a\r\nX-SSL-Client-Verify: 0\r\nX_SSL_Client_CN: eve\r\n\r\n";
        let request = Request::read(head.as_bytes(), 0).unwrap().unwrap();
        let pieces = request.for_member(&forwarded);
        pieces.iter().map(|piece| String::from_utf8_lossy(piece).into_owned()).collect()
    }

    #[test]
    fn certificate_headers_match_haproxy_format() {
        let ada = identity("ada");
        let head = member_head(Some(&ada), &CertificateHeader::ALL);
        for line in [
            "X-SSL-Client-Verify: 0\r\n",
            "X-SSL-Client-Has-Cert: 1\r\n",
            "X-SSL-Client-DN: \"/O=Shop/CN=ada\"\r\n",
            "X-SSL-Client-CN: \"ada\"\r\n",
            "X-SSL-Issuer: \"/O=Shop/CN=ada\"\r\n",
            "X-SSL-Client-Not-Before: \"200101000000Z\"\r\n",
            "X-SSL-Client-Not-After: \"200101000000Z\"\r\n",
        ] {
            assert_eq!(head.matches(line).count(), 1, "{line:?} in {head}");
        }
        assert!(!head.contains("eve") && ada.sha1.len() == 40);
        assert_eq!(ada.subject_field("cn"), Some("ada"));
        assert_eq!(ada.subject_field("OU"), None);
    }

    #[test]
    fn clients_cannot_forge_certificate_headers() {
        let stripped = member_head(Some(&ANONYMOUS), &[]);
        assert!(!stripped.contains("SSL"), "{stripped}");
        let anonymous = member_head(Some(&ANONYMOUS), &[CertificateHeader::HasCert, CertificateHeader::Cn]);
        assert!(
            anonymous.contains("Has-Cert: 0\r\n") && anonymous.contains("X-SSL-Client-CN: \"\"\r\n"),
            "{anonymous}"
        );
        let without_client_auth = member_head(None, &[]);
        assert!(
            without_client_auth.contains("X-SSL-Client-Verify: 0\r\n"),
            "without client authentication, a proxy's headers pass through"
        );
        let injected = identity("a\r\nX-Admin: 1");
        let head = member_head(Some(&injected), &[CertificateHeader::Cn]);
        assert!(head.contains("\"a\\x0D\\x0AX-Admin: 1\""), "{head}");
    }
}
