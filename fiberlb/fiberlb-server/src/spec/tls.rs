//! Validates TLS settings for clients and members. The caller has already resolved certificate names.

use fiberlb_proto::v1::{ClientAuthentication, ListenerTlsSpec, PoolTlsSpec, TlsVerification, TlsVersions};
use rustls::pki_types::ServerName;

use super::{Invalid, TEXT_BYTES_MAX, certificate::alpn, quoted};
use crate::{
    metadata::{
        records::PoolProtocol,
        tls::{
            Authentication, CertificateHeader, ClientTlsRecord, DialectRecord, HstsRecord, MemberTlsRecord,
            TlsVersion, Verification,
        },
    },
    tls::ciphers,
};

/// Stands for no age at all.
const NO_AGE: i64 = -1;

/// How clients speak TLS with a listener. `before` has the CA and the list of afterwards.
pub(crate) fn client_tls(
    spec: Option<&ListenerTlsSpec>,
    before: ClientTlsRecord,
) -> Result<ClientTlsRecord, Invalid> {
    let Some(spec) = spec else { return Ok(before) };
    let authentication = match ClientAuthentication::try_from(spec.client_authentication) {
        Ok(ClientAuthentication::Unspecified) => before.authentication,
        Ok(ClientAuthentication::None) => Authentication::None,
        Ok(ClientAuthentication::Optional) => Authentication::Optional,
        Ok(ClientAuthentication::Mandatory) => Authentication::Mandatory,
        Err(_unknown) => {
            let accepted = "NONE, OPTIONAL or MANDATORY";
            return Err(Invalid::new("client_authentication", spec.client_authentication, accepted));
        }
    };
    if authentication != Authentication::None && before.ca.is_none() {
        let accepted = "the CA of the client certificates, or no authentication";
        return Err(Invalid::new("client_ca", "nothing", accepted));
    }
    if before.crl.is_some() && before.ca.is_none() {
        return Err(Invalid::new("client_crl", "a list", "no value unless client_ca is set"));
    }
    let headers = match &spec.client_certificate_headers {
        Some(wanted) => headers(&wanted.names)?,
        None => before.headers,
    };
    let dialect = dialect(spec.tls_versions.as_ref(), spec.tls_ciphers.as_deref(), before.dialect)?;
    let hsts = hsts(spec, before.hsts)?;
    let alpn = alpn(spec.alpn_protocols.as_ref(), before.alpn)?;
    Ok(ClientTlsRecord { dialect, authentication, headers, hsts, alpn, ..before })
}

/// The first field that asks for something that only HTTPS has.
pub(crate) fn needless_tls(spec: &ListenerTlsSpec) -> Option<&'static str> {
    let is_said = |text: Option<&str>| text.is_some_and(|text| !text.is_empty());
    let authenticates = !matches!(
        ClientAuthentication::try_from(spec.client_authentication),
        Ok(ClientAuthentication::Unspecified | ClientAuthentication::None)
    );
    let has_headers =
        spec.client_certificate_headers.as_ref().is_some_and(|headers| !headers.names.is_empty());
    let has_versions = spec.tls_versions.as_ref().is_some_and(|versions| !versions.versions.is_empty());
    let has_alpn = spec.alpn_protocols.as_ref().is_some_and(|alpn| !alpn.protocols.is_empty());
    let fields = [
        ("client_authentication", authenticates),
        ("client_ca", is_said(spec.client_ca.as_deref())),
        ("client_crl", is_said(spec.client_crl.as_deref())),
        ("client_certificate_headers", has_headers),
        ("tls_versions", has_versions),
        ("tls_ciphers", is_said(spec.tls_ciphers.as_deref())),
        ("hsts_max_age_s", spec.hsts_max_age_s.is_some_and(|age| age != NO_AGE)),
        ("hsts_include_subdomains", spec.hsts_include_subdomains == Some(true)),
        ("hsts_preload", spec.hsts_preload == Some(true)),
        ("alpn_protocols", has_alpn),
    ];
    fields.into_iter().find(|(_, is_wanted)| *is_wanted).map(|(field, _)| field)
}

/// Headers by their names, each once.
fn headers(names: &[String]) -> Result<Vec<CertificateHeader>, Invalid> {
    let mut headers = Vec::with_capacity(names.len().min(CertificateHeader::ALL.len()));
    for name in names {
        let known =
            CertificateHeader::ALL.into_iter().find(|header| header.name().eq_ignore_ascii_case(name));
        let header = known.ok_or_else(|| {
            let accepted = CertificateHeader::ALL.map(CertificateHeader::name).join(", ");
            Invalid::new("client_certificate_headers", quoted(name), accepted)
        })?;
        if !headers.contains(&header) {
            headers.push(header);
        }
    }
    Ok(headers)
}

fn hsts(spec: &ListenerTlsSpec, before: Option<HstsRecord>) -> Result<Option<HstsRecord>, Invalid> {
    let max_age_s = match spec.hsts_max_age_s {
        Some(NO_AGE) => None,
        Some(wanted) => {
            let accepted = format!("0 to {}, or -1 for none", u32::MAX);
            let age = u32::try_from(wanted);
            Some(age.map_err(|_out_of_range| Invalid::new("hsts_max_age_s", wanted, accepted))?)
        }
        None => before.map(|before| before.max_age_s),
    };
    let (subdomains, preload) = (spec.hsts_include_subdomains, spec.hsts_preload);
    let Some(max_age_s) = max_age_s else {
        let needless = [("hsts_include_subdomains", subdomains), ("hsts_preload", preload)];
        return match needless.into_iter().find(|(_, wanted)| *wanted == Some(true)) {
            Some((field, _)) => Err(Invalid::new(field, true, "false unless hsts_max_age_s is set")),
            None => Ok(None),
        };
    };
    let includes_subdomains = before.is_some_and(|before| before.includes_subdomains);
    let is_preloaded = before.is_some_and(|before| before.is_preloaded);
    Ok(Some(HstsRecord {
        max_age_s,
        includes_subdomains: subdomains.unwrap_or(includes_subdomains),
        is_preloaded: preload.unwrap_or(is_preloaded),
    }))
}

/// How the members of a pool speak TLS. `before` has the certificates of afterwards.
pub(crate) fn member_tls(
    spec: Option<&PoolTlsSpec>,
    protocol: PoolProtocol,
    before: MemberTlsRecord,
) -> Result<MemberTlsRecord, Invalid> {
    let Some(spec) = spec else { return Ok(before) };
    let is_enabled = spec.tls_enabled.unwrap_or(before.is_enabled);
    if is_enabled && protocol == PoolProtocol::Udp {
        return Err(Invalid::new("tls_enabled", true, "false for UDP pools"));
    }
    let verification = match TlsVerification::try_from(spec.tls_verification) {
        Ok(TlsVerification::Unspecified) => before.verification,
        Ok(TlsVerification::Full) => Verification::Full,
        Ok(TlsVerification::Ca) => Verification::Ca,
        Ok(TlsVerification::None) => Verification::None,
        Err(_unknown) => {
            return Err(Invalid::new("tls_verification", spec.tls_verification, "FULL, CA or NONE"));
        }
    };
    // Everybody has a certificate for some host from a CA that all machines know.
    if verification == Verification::Ca && before.ca.is_none() {
        return Err(Invalid::new(
            "tls_ca",
            "nothing",
            "a CA, which is required when host names are not verified",
        ));
    }
    if before.crl.is_some() && before.ca.is_none() {
        return Err(Invalid::new("tls_crl", "a list", "no value unless tls_ca is set"));
    }
    Ok(MemberTlsRecord {
        is_enabled,
        verification,
        server_name: server_name(spec.tls_server_name.as_deref(), before.server_name)?,
        dialect: dialect(spec.tls_versions.as_ref(), spec.tls_ciphers.as_deref(), before.dialect)?,
        alpn: alpn(spec.alpn_protocols.as_ref(), before.alpn)?,
        ..before
    })
}

/// The host that members are asked for. An empty text takes it away.
pub(super) fn server_name(wanted: Option<&str>, before: Option<String>) -> Result<Option<String>, Invalid> {
    match wanted {
        None => Ok(before),
        Some("") => Ok(None),
        Some(wanted) if wanted.len() <= TEXT_BYTES_MAX && ServerName::try_from(wanted).is_ok() => {
            Ok(Some(wanted.to_owned()))
        }
        Some(wanted) => {
            let accepted = "a host name, such as www.example.org, or an IP address";
            Err(Invalid::new("tls_server_name", quoted(wanted), accepted))
        }
    }
}

fn dialect(
    versions: Option<&TlsVersions>,
    names: Option<&str>,
    before: DialectRecord,
) -> Result<DialectRecord, Invalid> {
    Ok(DialectRecord {
        versions: match versions {
            Some(wanted) => self::versions(&wanted.versions)?,
            None => before.versions,
        },
        ciphers: match names {
            Some(names) => known_ciphers(names)?,
            None => before.ciphers,
        },
    })
}

fn versions(wanted: &[String]) -> Result<Vec<TlsVersion>, Invalid> {
    let mut versions = Vec::new();
    for name in wanted {
        let version = match name.as_str() {
            "TLSv1.2" => TlsVersion::Tls12,
            "TLSv1.3" => TlsVersion::Tls13,
            _ => {
                let accepted = "TLSv1.2 and TLSv1.3";
                return Err(Invalid::new("tls_versions", quoted(name), accepted));
            }
        };
        if !versions.contains(&version) {
            versions.push(version);
        }
    }
    Ok(versions)
}

/// Ciphers in a text, each once.
fn known_ciphers(text: &str) -> Result<Vec<String>, Invalid> {
    let mut known: Vec<String> = Vec::new();
    for name in text.split(':').map(str::trim).filter(|name| !name.is_empty()) {
        if !ciphers().any(|cipher| cipher == name) {
            let accepted = ciphers().collect::<Vec<_>>().join(":");
            return Err(Invalid::new("tls_ciphers", quoted(name), format!("some of {accepted}")));
        }
        if !known.iter().any(|known| known == name) {
            known.push(name.to_owned());
        }
    }
    Ok(known)
}

#[cfg(test)]
mod tests {
    use fiberlb_proto::v1::HeaderNames;
    use uuid::Uuid;

    use super::*;

    fn texts(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|&text| text.to_owned()).collect()
    }

    fn refusal<T: std::fmt::Debug>(refused: Result<T, Invalid>) -> String {
        refused.unwrap_err().to_string()
    }

    #[test]
    fn what_is_not_told_stays_and_what_is_not_spoken_is_named() {
        let spec = ListenerTlsSpec {
            client_authentication: ClientAuthentication::Mandatory.into(),
            client_certificate_headers: Some(HeaderNames { names: texts(&["x-ssl-client-cn"]) }),
            tls_versions: Some(TlsVersions { versions: texts(&["TLSv1.3", "TLSv1.3"]) }),
            tls_ciphers: Some("TLS_AES_128_GCM_SHA256".to_owned()),
            hsts_max_age_s: Some(60),
            hsts_preload: Some(true),
            ..ListenerTlsSpec::default()
        };
        assert!(refusal(client_tls(Some(&spec), ClientTlsRecord::default())).starts_with("client_ca: "));
        let before = ClientTlsRecord { ca: Some(Uuid::nil()), ..ClientTlsRecord::default() };
        let made = client_tls(Some(&spec), before).unwrap();
        assert_eq!((made.dialect.versions.len(), &made.headers[..]), (1, &[CertificateHeader::Cn][..]));
        let usual = ListenerTlsSpec::default();
        assert_eq!(client_tls(Some(&usual), made.clone()).unwrap(), made);
        assert_eq!((needless_tls(&usual), needless_tls(&spec)), (None, Some("client_authentication")));
        let none = ListenerTlsSpec { hsts_max_age_s: Some(-1), ..ListenerTlsSpec::default() };
        assert_eq!(client_tls(Some(&none), made).unwrap().hsts, None);

        let old = TlsVersions { versions: texts(&["TLSv1.1"]) };
        assert!(refusal(dialect(Some(&old), None, DialectRecord::default())).starts_with("tls_versions: "));
        let old = Some("TLS_AES_128_GCM_SHA256:DHE-RSA-AES128-GCM-SHA256");
        let refused = refusal(dialect(None, old, DialectRecord::default()));
        assert!(refused.starts_with("tls_ciphers: \"DHE-RSA-AES128-GCM-SHA256\""), "{refused}");
    }

    #[test]
    fn members_prove_something_unless_nobody_wants_it() {
        let on = PoolTlsSpec { tls_enabled: Some(true), ..PoolTlsSpec::default() };
        let made = member_tls(Some(&on), PoolProtocol::Http, MemberTlsRecord::default()).unwrap();
        assert_eq!((made.is_enabled, made.verification), (true, Verification::Full));
        assert!(member_tls(Some(&on), PoolProtocol::Udp, MemberTlsRecord::default()).is_err());
        let any_host = PoolTlsSpec { tls_verification: TlsVerification::Ca.into(), ..on };
        assert!(refusal(member_tls(Some(&any_host), PoolProtocol::Tcp, made)).starts_with("tls_ca: "));
        for (wanted, is_accepted) in [("a.example", true), ("10.0.0.5", true), ("a b", false), ("", true)] {
            assert_eq!(server_name(Some(wanted), None).is_ok(), is_accepted, "{wanted}");
        }
    }
}
