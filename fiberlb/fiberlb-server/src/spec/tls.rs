//! Validates TLS settings for clients and members. The caller has already resolved certificate names.

use fiberlb_proto::v1::{ClientAuthentication, ListenerTlsSpec, PoolTlsSpec, TlsVerification, TlsVersions};
use rustls::pki_types::ServerName;

use super::{InvalidField, TEXT_BYTES_MAX, certificate::alpn, quoted};
use crate::{
    metadata::{
        records::PoolProtocol,
        tls::{
            Authentication, CertificateHeader, ClientTlsRecord, HstsRecord, MemberTlsRecord,
            TlsOptionsRecord, TlsVersion, Verification,
        },
    },
    tls::ciphers,
};

/// The `hsts_max_age_s` value that turns HSTS off.
const HSTS_DISABLED: i64 = -1;

/// Validates a listener's TLS settings. `current` must already hold the updated CA and CRL.
pub(crate) fn client_tls(
    spec: Option<&ListenerTlsSpec>,
    current: ClientTlsRecord,
) -> Result<ClientTlsRecord, InvalidField> {
    let Some(spec) = spec else { return Ok(current) };
    let authentication = match ClientAuthentication::try_from(spec.client_authentication) {
        Ok(ClientAuthentication::Unspecified) => current.authentication,
        Ok(ClientAuthentication::None) => Authentication::None,
        Ok(ClientAuthentication::Optional) => Authentication::Optional,
        Ok(ClientAuthentication::Mandatory) => Authentication::Mandatory,
        Err(_unknown) => {
            let accepted = "NONE, OPTIONAL or MANDATORY";
            return Err(InvalidField::new("client_authentication", spec.client_authentication, accepted));
        }
    };
    if authentication != Authentication::None && current.ca.is_none() {
        let accepted = "the CA of the client certificates, or no authentication";
        return Err(InvalidField::new("client_ca", "nothing", accepted));
    }
    if current.crl.is_some() && current.ca.is_none() {
        return Err(InvalidField::new("client_crl", "a list", "no value unless client_ca is set"));
    }
    let headers = match &spec.client_certificate_headers {
        Some(requested) => parse_headers(&requested.names)?,
        None => current.headers,
    };
    let dialect =
        versions_and_ciphers(spec.tls_versions.as_ref(), spec.tls_ciphers.as_deref(), current.dialect)?;
    let hsts = hsts(spec, current.hsts)?;
    let alpn = alpn(spec.alpn_protocols.as_ref(), current.alpn)?;
    Ok(ClientTlsRecord { dialect, authentication, headers, hsts, alpn, ..current })
}

/// Returns the first field that is set and requires an HTTPS listener.
pub(crate) fn first_https_only_field(spec: &ListenerTlsSpec) -> Option<&'static str> {
    let is_non_empty = |text: Option<&str>| text.is_some_and(|text| !text.is_empty());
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
        ("client_ca", is_non_empty(spec.client_ca.as_deref())),
        ("client_crl", is_non_empty(spec.client_crl.as_deref())),
        ("client_certificate_headers", has_headers),
        ("tls_versions", has_versions),
        ("tls_ciphers", is_non_empty(spec.tls_ciphers.as_deref())),
        ("hsts_max_age_s", spec.hsts_max_age_s.is_some_and(|age| age != HSTS_DISABLED)),
        ("hsts_include_subdomains", spec.hsts_include_subdomains == Some(true)),
        ("hsts_preload", spec.hsts_preload == Some(true)),
        ("alpn_protocols", has_alpn),
    ];
    fields.into_iter().find(|(_, is_set)| *is_set).map(|(field, _)| field)
}

/// Parses and deduplicates client certificate header names.
fn parse_headers(names: &[String]) -> Result<Vec<CertificateHeader>, InvalidField> {
    let mut headers = Vec::with_capacity(names.len().min(CertificateHeader::ALL.len()));
    for name in names {
        let matching =
            CertificateHeader::ALL.into_iter().find(|header| header.name().eq_ignore_ascii_case(name));
        let header = matching.ok_or_else(|| {
            let accepted = CertificateHeader::ALL.map(CertificateHeader::name).join(", ");
            InvalidField::new("client_certificate_headers", quoted(name), accepted)
        })?;
        if !headers.contains(&header) {
            headers.push(header);
        }
    }
    Ok(headers)
}

fn hsts(spec: &ListenerTlsSpec, current: Option<HstsRecord>) -> Result<Option<HstsRecord>, InvalidField> {
    let max_age_s = match spec.hsts_max_age_s {
        Some(HSTS_DISABLED) => None,
        Some(requested) => {
            let accepted = format!("0 to {}, or -1 for none", u32::MAX);
            let age = u32::try_from(requested);
            Some(age.map_err(|_out_of_range| InvalidField::new("hsts_max_age_s", requested, accepted))?)
        }
        None => current.map(|current| current.max_age_s),
    };
    let subdomains = spec.hsts_include_subdomains;
    let preload = spec.hsts_preload;
    let Some(max_age_s) = max_age_s else {
        let dependent_flags = [("hsts_include_subdomains", subdomains), ("hsts_preload", preload)];
        return match dependent_flags.into_iter().find(|(_, requested)| *requested == Some(true)) {
            Some((field, _)) => Err(InvalidField::new(field, true, "false unless hsts_max_age_s is set")),
            None => Ok(None),
        };
    };
    let includes_subdomains = current.is_some_and(|current| current.includes_subdomains);
    let is_preloaded = current.is_some_and(|current| current.is_preloaded);
    Ok(Some(HstsRecord {
        max_age_s,
        includes_subdomains: subdomains.unwrap_or(includes_subdomains),
        is_preloaded: preload.unwrap_or(is_preloaded),
    }))
}

/// Validates a pool's TLS settings. `current` must already hold the updated certificate references.
pub(crate) fn member_tls(
    spec: Option<&PoolTlsSpec>,
    protocol: PoolProtocol,
    current: MemberTlsRecord,
) -> Result<MemberTlsRecord, InvalidField> {
    let Some(spec) = spec else { return Ok(current) };
    let is_enabled = spec.tls_enabled.unwrap_or(current.is_enabled);
    if is_enabled && protocol == PoolProtocol::Udp {
        return Err(InvalidField::new("tls_enabled", true, "false for UDP pools"));
    }
    let verification = match TlsVerification::try_from(spec.tls_verification) {
        Ok(TlsVerification::Unspecified) => current.verification,
        Ok(TlsVerification::Full) => Verification::Full,
        Ok(TlsVerification::Ca) => Verification::Ca,
        Ok(TlsVerification::None) => Verification::None,
        Err(_unknown) => {
            return Err(InvalidField::new("tls_verification", spec.tls_verification, "FULL, CA or NONE"));
        }
    };
    // Without a host name check, the system CAs prove nothing: anyone can get a certificate from them.
    if verification == Verification::Ca && current.ca.is_none() {
        return Err(InvalidField::new(
            "tls_ca",
            "nothing",
            "a CA, which is required when host names are not verified",
        ));
    }
    if current.crl.is_some() && current.ca.is_none() {
        return Err(InvalidField::new("tls_crl", "a list", "no value unless tls_ca is set"));
    }
    Ok(MemberTlsRecord {
        is_enabled,
        verification,
        server_name: server_name(spec.tls_server_name.as_deref(), current.server_name)?,
        dialect: versions_and_ciphers(
            spec.tls_versions.as_ref(),
            spec.tls_ciphers.as_deref(),
            current.dialect,
        )?,
        alpn: alpn(spec.alpn_protocols.as_ref(), current.alpn)?,
        ..current
    })
}

/// Validates the TLS server name (SNI) used for members. An empty string clears it.
pub(super) fn server_name(
    requested: Option<&str>,
    current: Option<String>,
) -> Result<Option<String>, InvalidField> {
    match requested {
        None => Ok(current),
        Some("") => Ok(None),
        Some(requested) if requested.len() <= TEXT_BYTES_MAX && ServerName::try_from(requested).is_ok() => {
            Ok(Some(requested.to_owned()))
        }
        Some(requested) => {
            let accepted = "a host name, such as www.example.org, or an IP address";
            Err(InvalidField::new("tls_server_name", quoted(requested), accepted))
        }
    }
}

fn versions_and_ciphers(
    versions: Option<&TlsVersions>,
    names: Option<&str>,
    current: TlsOptionsRecord,
) -> Result<TlsOptionsRecord, InvalidField> {
    Ok(TlsOptionsRecord {
        versions: match versions {
            Some(requested) => parse_versions(&requested.versions)?,
            None => current.versions,
        },
        ciphers: match names {
            Some(names) => parse_ciphers(names)?,
            None => current.ciphers,
        },
    })
}

fn parse_versions(requested: &[String]) -> Result<Vec<TlsVersion>, InvalidField> {
    let mut versions = Vec::new();
    for name in requested {
        let version = match name.as_str() {
            "TLSv1.2" => TlsVersion::Tls12,
            "TLSv1.3" => TlsVersion::Tls13,
            _ => {
                let accepted = "TLSv1.2 and TLSv1.3";
                return Err(InvalidField::new("tls_versions", quoted(name), accepted));
            }
        };
        if !versions.contains(&version) {
            versions.push(version);
        }
    }
    Ok(versions)
}

/// Parses and deduplicates a colon-separated cipher list.
fn parse_ciphers(text: &str) -> Result<Vec<String>, InvalidField> {
    let mut selected: Vec<String> = Vec::new();
    for name in text.split(':').map(str::trim).filter(|name| !name.is_empty()) {
        if !ciphers().any(|cipher| cipher == name) {
            let accepted = ciphers().collect::<Vec<_>>().join(":");
            return Err(InvalidField::new("tls_ciphers", quoted(name), format!("some of {accepted}")));
        }
        if !selected.iter().any(|selected| selected == name) {
            selected.push(name.to_owned());
        }
    }
    Ok(selected)
}

#[cfg(test)]
mod tests {
    use fiberlb_proto::v1::HeaderNames;
    use uuid::Uuid;

    use super::*;

    fn texts(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|&text| text.to_owned()).collect()
    }

    fn error_text<T: std::fmt::Debug>(result: Result<T, InvalidField>) -> String {
        result.unwrap_err().to_string()
    }

    #[test]
    fn client_tls_keeps_omitted_fields_and_rejects_unsupported_values() {
        let spec = ListenerTlsSpec {
            client_authentication: ClientAuthentication::Mandatory.into(),
            client_certificate_headers: Some(HeaderNames { names: texts(&["x-ssl-client-cn"]) }),
            tls_versions: Some(TlsVersions { versions: texts(&["TLSv1.3", "TLSv1.3"]) }),
            tls_ciphers: Some("TLS_AES_128_GCM_SHA256".to_owned()),
            hsts_max_age_s: Some(60),
            hsts_preload: Some(true),
            ..ListenerTlsSpec::default()
        };
        assert!(error_text(client_tls(Some(&spec), ClientTlsRecord::default())).starts_with("client_ca: "));
        let current = ClientTlsRecord { ca: Some(Uuid::nil()), ..ClientTlsRecord::default() };
        let record = client_tls(Some(&spec), current).unwrap();
        assert_eq!((record.dialect.versions.len(), &record.headers[..]), (1, &[CertificateHeader::Cn][..]));
        let empty_spec = ListenerTlsSpec::default();
        assert_eq!(client_tls(Some(&empty_spec), record.clone()).unwrap(), record);
        assert_eq!(
            (first_https_only_field(&empty_spec), first_https_only_field(&spec)),
            (None, Some("client_authentication"))
        );
        let without_hsts = ListenerTlsSpec { hsts_max_age_s: Some(-1), ..ListenerTlsSpec::default() };
        assert_eq!(client_tls(Some(&without_hsts), record).unwrap().hsts, None);

        let obsolete = TlsVersions { versions: texts(&["TLSv1.1"]) };
        assert!(
            error_text(versions_and_ciphers(Some(&obsolete), None, TlsOptionsRecord::default()))
                .starts_with("tls_versions: ")
        );
        let obsolete = Some("TLS_AES_128_GCM_SHA256:DHE-RSA-AES128-GCM-SHA256");
        let error = error_text(versions_and_ciphers(None, obsolete, TlsOptionsRecord::default()));
        assert!(error.starts_with("tls_ciphers: \"DHE-RSA-AES128-GCM-SHA256\""), "{error}");
    }

    #[test]
    fn member_tls_defaults_to_full_verification() {
        let enabled = PoolTlsSpec { tls_enabled: Some(true), ..PoolTlsSpec::default() };
        let record = member_tls(Some(&enabled), PoolProtocol::Http, MemberTlsRecord::default()).unwrap();
        assert_eq!((record.is_enabled, record.verification), (true, Verification::Full));
        assert!(member_tls(Some(&enabled), PoolProtocol::Udp, MemberTlsRecord::default()).is_err());
        let any_host = PoolTlsSpec { tls_verification: TlsVerification::Ca.into(), ..enabled };
        assert!(error_text(member_tls(Some(&any_host), PoolProtocol::Tcp, record)).starts_with("tls_ca: "));
        for (requested, is_accepted) in [("a.example", true), ("10.0.0.5", true), ("a b", false), ("", true)]
        {
            assert_eq!(server_name(Some(requested), None).is_ok(), is_accepted, "{requested}");
        }
    }
}
