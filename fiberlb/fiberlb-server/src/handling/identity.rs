//! Client certificate details in the format of HAProxy and OpenSSL, which members expect from Octavia.

use std::fmt::Write as _;

use fiberlb_http::Forwarded;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use x509_parser::{parse_x509_certificate, time::ASN1Time, x509::X509Name};

use crate::metadata::tls::CertificateHeader;

/// What OpenSSL calls the fields of a name. Others have their numbers alone.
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

/// What has come of a certificate: nobody gets in with one that is not valid (`X509_V_OK`).
pub(super) const VERIFIED: &str = "0";

/// Who shows no certificate, or was not asked for one.
pub(crate) static NOBODY: Identity = Identity {
    has_certificate: false,
    subject: Vec::new(),
    issuer: Vec::new(),
    sha1: String::new(),
    not_before: String::new(),
    not_after: String::new(),
};

/// What a certificate says of a client that has proved that it is its own.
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
    /// That of a client with this certificate, or without any.
    pub(crate) fn read(certificate: Option<&[u8]>) -> Self {
        let Some(certificate) = certificate else { return NOBODY.clone() };
        let sha1 = digest(&SHA1_FOR_LEGACY_USE_ONLY, certificate).as_ref().iter().fold(
            String::new(),
            |mut digits, byte| {
                _ = write!(digits, "{byte:02X}");
                digits
            },
        );
        let known = Self { has_certificate: true, sha1, ..NOBODY.clone() };
        // It was verified by another parser, so this one may know less.
        let Ok((_, parsed)) = parse_x509_certificate(certificate) else { return known };
        Self {
            subject: fields(parsed.subject()),
            issuer: fields(parsed.issuer()),
            not_before: time(parsed.validity().not_before),
            not_after: time(parsed.validity().not_after),
            ..known
        }
    }

    /// The first field of this name that the client's own name has.
    pub(super) fn field(&self, name: &str) -> Option<&str> {
        let found = self.subject.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    fn value(&self, header: CertificateHeader) -> String {
        let text = match header {
            CertificateHeader::Verify => return VERIFIED.to_owned(),
            CertificateHeader::HasCert => return u8::from(self.has_certificate).to_string(),
            CertificateHeader::Dn => line(&self.subject),
            CertificateHeader::Cn => self.field("CN").unwrap_or_default().to_owned(),
            CertificateHeader::Issuer => line(&self.issuer),
            CertificateHeader::Sha1 => self.sha1.clone(),
            CertificateHeader::NotBefore => self.not_before.clone(),
            CertificateHeader::NotAfter => self.not_after.clone(),
        };
        format!("\"{text}\"")
    }
}

/// Tells members of a client's certificate what they are to be told. What the client says of it itself never reaches them, if it was asked
/// for one; without an identity, it was not.
pub(super) fn tell(
    forwarded: Forwarded,
    identity: Option<&Identity>,
    told: &[CertificateHeader],
) -> Forwarded {
    let known = identity.unwrap_or(&NOBODY);
    let is_ours = |header: &CertificateHeader| identity.is_some() || told.contains(header);
    CertificateHeader::ALL.into_iter().filter(is_ours).fold(forwarded, |forwarded, header| {
        let with = || forwarded.clone().with(header.name(), &known.value(header));
        let with = told.contains(&header).then(with);
        with.and_then(Result::ok).unwrap_or_else(|| forwarded.hiding(header.name()))
    })
}

fn fields(name: &X509Name<'_>) -> Vec<(String, String)> {
    let field = |number: String| match FIELDS.iter().find(|(known, _)| *known == number) {
        Some((_, name)) => (*name).to_owned(),
        None => number,
    };
    let attributes = name.iter_attributes();
    attributes.map(|part| (field(part.attr_type().to_id_string()), plain(part.as_slice()))).collect()
}

/// A text that can stand in a header.
fn plain(bytes: &[u8]) -> String {
    let mut plain = String::with_capacity(bytes.len());
    for character in String::from_utf8_lossy(bytes).chars() {
        match character {
            character if character.is_control() => _ = write!(plain, "\\x{:02X}", u32::from(character)),
            character => plain.push(character),
        }
    }
    plain
}

/// A whole name in a line.
fn line(fields: &[(String, String)]) -> String {
    fields.iter().map(|(name, value)| format!("/{name}={value}")).collect()
}

/// YYMMDDhhmmssZ.
fn time(time: ASN1Time) -> String {
    let time = time.to_datetime();
    let (year, month, day) = time.to_calendar_date();
    let (hour, minute, second) = time.to_hms();
    let (year, month) = (year.rem_euclid(100), u8::from(month));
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
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        Identity::read(read_chain(&certificate.pem()).first().map(|certificate| &certificate[..]))
    }

    /// What a member gets that is told all of it, or only the name, from a client that lies.
    fn sent(identity: Option<&Identity>, told: &[CertificateHeader]) -> String {
        let forwarded = Forwarded::new("192.0.2.7".parse().unwrap(), Scheme::Https, 443);
        let forwarded = tell(forwarded, identity, told);
        let head = "GET / HTTP/1.1\r\nHost: a\r\nX-SSL-Client-Verify: 0\r\nX_SSL_Client_CN: eve\r\n\r\n";
        let request = Request::read(head.as_bytes(), 0).unwrap().unwrap();
        let pieces = request.for_member(&forwarded);
        pieces.iter().map(|piece| String::from_utf8_lossy(piece).into_owned()).collect()
    }

    #[test]
    fn members_are_told_in_the_words_of_haproxy() {
        let ada = identity("ada");
        let all = sent(Some(&ada), &CertificateHeader::ALL);
        for line in [
            "X-SSL-Client-Verify: 0\r\n",
            "X-SSL-Client-Has-Cert: 1\r\n",
            "X-SSL-Client-DN: \"/O=Shop/CN=ada\"\r\n",
            "X-SSL-Client-CN: \"ada\"\r\n",
            "X-SSL-Issuer: \"/O=Shop/CN=ada\"\r\n",
            "X-SSL-Client-Not-Before: \"200101000000Z\"\r\n",
            "X-SSL-Client-Not-After: \"200101000000Z\"\r\n",
        ] {
            assert_eq!(all.matches(line).count(), 1, "{line:?} in {all}");
        }
        assert!(!all.contains("eve") && ada.sha1.len() == 40);
        assert_eq!((ada.field("cn"), ada.field("OU")), (Some("ada"), None));
    }

    #[test]
    fn clients_say_nothing_of_certificates_themselves() {
        let hidden = sent(Some(&NOBODY), &[]);
        assert!(!hidden.contains("SSL"), "{hidden}");
        let nobody = sent(Some(&NOBODY), &[CertificateHeader::HasCert, CertificateHeader::Cn]);
        assert!(
            nobody.contains("Has-Cert: 0\r\n") && nobody.contains("X-SSL-Client-CN: \"\"\r\n"),
            "{nobody}"
        );
        let usual = sent(None, &[]);
        assert!(usual.contains("X-SSL-Client-Verify: 0\r\n"), "it may be a proxy, whom nobody has asked");
        let strange = identity("a\r\nX-Admin: 1");
        let told = sent(Some(&strange), &[CertificateHeader::Cn]);
        assert!(told.contains("\"a\\x0D\\x0AX-Admin: 1\""), "{told}");
    }
}
