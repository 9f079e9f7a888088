//! Validates access control, forwarded headers and session persistence.

use std::ops::RangeInclusive;

use fiberlb_proto::v1::{InsertHeaders, ListenerSpec, SessionPersistence, SessionPersistenceType};

use super::{InvalidField, TEXT_BYTES_MAX, TIMEOUT_MS, in_range, quoted, validate_len};
use crate::{
    cidr::Cidr,
    metadata::{
        handling::{HandlingRecord, PassthroughHeaders, PersistenceRecord},
        records::{ListenerProtocol, PoolProtocol},
    },
};

const CIDRS_MAX: usize = 250;
const HOST_NAMES_MAX: usize = 100;
/// The accepted per-client request limits. A higher rate could be neither reached nor measured.
const REQUEST_LIMIT_RANGE: RangeInclusive<u32> = 0..=1_000_000;

/// Validates a listener's access and request handling settings. Its policies are left unchanged.
pub(super) fn handling(
    spec: &ListenerSpec,
    protocol: ListenerProtocol,
    current: HandlingRecord,
) -> Result<HandlingRecord, InvalidField> {
    if !protocol.has_requests() {
        reject_http_settings(spec)?;
    }
    if spec.access_log() && protocol == ListenerProtocol::Udp {
        return Err(InvalidField::new("access_log", true, "false for UDP listeners"));
    }
    let allowed_cidrs = match &spec.allowed_cidrs {
        Some(requested) => parse_cidrs("allowed_cidrs", &requested.cidrs)?,
        None => current.allowed_cidrs,
    };
    let requests_max = spec.client_request_limit.unwrap_or(current.client_requests_max);
    let replaces_forwarded = spec.replace_forwarded_headers.unwrap_or(current.replaces_forwarded);
    let trusted_proxies = match &spec.trusted_proxies {
        Some(list) => parse_cidrs("trusted_proxies", &list.cidrs)?,
        None if replaces_forwarded => current.trusted_proxies,
        None => Vec::new(),
    };
    if !replaces_forwarded && !trusted_proxies.is_empty() {
        let accepted = "no value, unless the listener replaces forwarding headers";
        return Err(InvalidField::new("trusted_proxies", "a list", accepted));
    }
    Ok(HandlingRecord {
        host_names: match &spec.host_names {
            Some(list) => host_names(&list.names, protocol)?,
            None => current.host_names,
        },
        checks_owners: current.checks_owners,
        replaces_forwarded,
        trusted_proxies,
        passed: match &spec.insert_headers {
            Some(requested) if protocol.has_requests() => passed_headers(requested, current.passed),
            _ => current.passed,
        },
        allowed_cidrs,
        client_requests_max: in_range("client_request_limit", requests_max, REQUEST_LIMIT_RANGE)?,
        client_connections_max: spec.client_connection_limit.unwrap_or(current.client_connections_max),
        policies: current.policies,
        access_rules: current.access_rules,
        body_bytes_max: spec.request_body_limit.unwrap_or(current.body_bytes_max),
        tunnel_timeout_ms: match spec.timeout_tunnel_ms {
            Some(timeout_ms) => Some(in_range("timeout_tunnel_ms", timeout_ms, TIMEOUT_MS)?),
            None => current.tunnel_timeout_ms,
        },
        client_pause_timeout_ms: match spec.timeout_client_pause_ms {
            Some(0) => None,
            Some(timeout_ms) => Some(in_range("timeout_client_pause_ms", timeout_ms, TIMEOUT_MS)?),
            None => current.client_pause_timeout_ms,
        },
        compresses: spec.compression.unwrap_or(current.compresses),
        rewrite: super::rewrite::rewrite(spec.rewrite.as_ref(), spec.clear_rewrite, current.rewrite)?,
        access_log: spec.access_log.unwrap_or(current.access_log),
        abort_on_close: spec.abort_on_close.unwrap_or(current.abort_on_close),
    })
}

fn host_names(names: &[String], protocol: ListenerProtocol) -> Result<Vec<String>, InvalidField> {
    const FIELD: &str = "host_names";
    let is_web = matches!(protocol, ListenerProtocol::Http | ListenerProtocol::TerminatedHttps);
    if !is_web && !names.is_empty() {
        return Err(InvalidField::new(
            FIELD,
            "a list",
            "no value, except on HTTP and TERMINATED_HTTPS listeners",
        ));
    }
    validate_len(FIELD, names, HOST_NAMES_MAX)?;
    let mut hosts = Vec::new();
    for name in names {
        let host = super::acme::normalize_host(FIELD, name)?;
        if host.strip_prefix("*.").is_some_and(|domain| !domain.contains('.')) {
            return Err(InvalidField::new(
                FIELD,
                quoted(name),
                "a wildcard below a domain, such as *.shop.example",
            ));
        }
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    Ok(hosts)
}

/// Rejects the settings that require an HTTP listener.
fn reject_http_settings(spec: &ListenerSpec) -> Result<(), InvalidField> {
    let inserts = |headers: &InsertHeaders| {
        [headers.x_forwarded_for, headers.x_forwarded_port, headers.x_forwarded_proto].contains(&Some(true))
    };
    for (field, is_set) in [
        ("client_request_limit", spec.client_request_limit.is_some_and(|limit| limit > 0)),
        ("insert_headers", spec.insert_headers.as_ref().is_some_and(inserts)),
        ("policies", !spec.policies.is_empty()),
        ("rewrite", spec.rewrite.is_some()),
        ("abort_on_close", spec.abort_on_close()),
        ("request_body_limit", spec.request_body_limit() > 0),
        ("timeout_tunnel_ms", spec.timeout_tunnel_ms.is_some()),
        ("timeout_client_pause_ms", spec.timeout_client_pause_ms() > 0),
        ("compression", spec.compression()),
        ("replace_forwarded_headers", spec.replace_forwarded_headers()),
    ] {
        if is_set {
            let accepted = "no value, except on HTTP and TERMINATED_HTTPS listeners";
            return Err(InvalidField::new(field, "a value", accepted));
        }
    }
    Ok(())
}

fn passed_headers(requested: &InsertHeaders, current: PassthroughHeaders) -> PassthroughHeaders {
    let is_passed =
        |is_inserted: Option<bool>, current| is_inserted.map_or(current, |is_inserted| !is_inserted);
    PassthroughHeaders {
        x_forwarded_for: is_passed(requested.x_forwarded_for, current.x_forwarded_for),
        x_forwarded_port: is_passed(requested.x_forwarded_port, current.x_forwarded_port),
        x_forwarded_proto: is_passed(requested.x_forwarded_proto, current.x_forwarded_proto),
    }
}

/// Parses and deduplicates a list of CIDRs.
pub(super) fn parse_cidrs(field: &str, requested: &[String]) -> Result<Vec<Cidr>, InvalidField> {
    validate_len(field, requested, CIDRS_MAX)?;
    let mut cidrs = Vec::with_capacity(requested.len());
    for text in requested {
        let accepted = "networks such as 10.0.0.0/8 or fd00::/8, and single addresses";
        let cidr: Cidr =
            text.parse().map_err(|_malformed| InvalidField::new(field, quoted(text), accepted))?;
        if !cidrs.contains(&cidr) {
            cidrs.push(cidr);
        }
    }
    Ok(cidrs)
}

/// Validates a pool's session persistence. Returns `None` if it is turned off.
pub(super) fn persistence(
    spec: &SessionPersistence,
    protocol: PoolProtocol,
) -> Result<Option<PersistenceRecord>, InvalidField> {
    let kind = SessionPersistenceType::try_from(spec.r#type);
    let is_cookie =
        matches!(kind, Ok(SessionPersistenceType::HttpCookie | SessionPersistenceType::AppCookie));
    if is_cookie && !protocol.has_requests() {
        let accepted = "NONE or SOURCE_IP; cookies require an HTTP pool";
        return Err(InvalidField::new("type", "a cookie", accepted));
    }
    if matches!(kind, Ok(SessionPersistenceType::AppCookie)) {
        let cookie = spec.cookie_name.clone();
        if cookie.len() > TEXT_BYTES_MAX || !is_token(&cookie) {
            let accepted = "the application's cookie name, such as JSESSIONID";
            return Err(InvalidField::new("cookie_name", quoted(&cookie), accepted));
        }
        return Ok(Some(PersistenceRecord::AppCookie { cookie }));
    }
    if !spec.cookie_name.is_empty() {
        let accepted = "no value, unless the type is APP_COOKIE";
        return Err(InvalidField::new("cookie_name", quoted(&spec.cookie_name), accepted));
    }
    match kind {
        Ok(SessionPersistenceType::None) => Ok(None),
        Ok(SessionPersistenceType::SourceIp) => Ok(Some(PersistenceRecord::SourceIp)),
        Ok(SessionPersistenceType::HttpCookie) => Ok(Some(PersistenceRecord::HttpCookie)),
        _ => {
            let accepted = "NONE, SOURCE_IP, HTTP_COOKIE or APP_COOKIE";
            Err(InvalidField::new("type", spec.r#type, accepted))
        }
    }
}

/// Whether `text` is a valid header or cookie name (RFC 9110 §5.6.2).
pub(super) fn is_token(text: &str) -> bool {
    let is_char = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    !text.is_empty() && text.bytes().all(is_char)
}

#[cfg(test)]
mod tests {
    use fiberlb_proto::v1::Cidrs;

    use super::*;

    const HTTP: ListenerProtocol = ListenerProtocol::Http;

    #[test]
    fn omitted_fields_keep_their_values() {
        let headers = InsertHeaders { x_forwarded_proto: Some(false), ..InsertHeaders::default() };
        let cidrs = ["10.1.0.0/8", "10.0.0.0/8", "fd00::1"].map(str::to_owned).to_vec();
        let spec = ListenerSpec {
            insert_headers: Some(headers),
            allowed_cidrs: Some(Cidrs { cidrs }),
            client_request_limit: Some(50),
            ..ListenerSpec::default()
        };
        let record = handling(&spec, HTTP, HandlingRecord::default()).unwrap();
        assert_eq!(
            record.passed,
            PassthroughHeaders { x_forwarded_proto: true, ..PassthroughHeaders::default() }
        );
        let formatted: Vec<String> = record.allowed_cidrs.iter().map(ToString::to_string).collect();
        assert_eq!(formatted, ["10.0.0.0/8", "fd00::1/128"]);
        assert_eq!(handling(&ListenerSpec::default(), HTTP, record.clone()).unwrap(), record);
        let open = ListenerSpec { allowed_cidrs: Some(Cidrs::default()), ..ListenerSpec::default() };
        assert!(handling(&open, ListenerProtocol::Udp, record).unwrap().allowed_cidrs.is_empty());
        let invalid = Cidrs { cidrs: vec!["intranet".to_owned()] };
        let invalid = ListenerSpec { allowed_cidrs: Some(invalid), ..ListenerSpec::default() };
        let error = handling(&invalid, HTTP, HandlingRecord::default()).unwrap_err().to_string();
        assert!(error.starts_with("allowed_cidrs: \"intranet\" is not accepted"), "{error}");
        assert!(handling(&spec, ListenerProtocol::Tcp, HandlingRecord::default()).is_err());
    }

    #[test]
    fn cookie_name_is_only_for_app_cookie() {
        let validate = |kind: SessionPersistenceType, name: &str| {
            let spec = SessionPersistence { r#type: kind.into(), cookie_name: name.to_owned() };
            persistence(&spec, PoolProtocol::Http)
        };
        let cookie = "SID".to_owned();
        let expected = Some(PersistenceRecord::AppCookie { cookie });
        assert_eq!(validate(SessionPersistenceType::AppCookie, "SID").unwrap(), expected);
        assert_eq!(validate(SessionPersistenceType::None, "").unwrap(), None);
        for (kind, name) in [
            (SessionPersistenceType::AppCookie, ""),
            (SessionPersistenceType::AppCookie, "a=b"),
            (SessionPersistenceType::HttpCookie, "SID"),
            (SessionPersistenceType::Unspecified, ""),
        ] {
            assert!(validate(kind, name).is_err(), "{kind:?} {name:?}");
        }
        for (kind, is_accepted) in
            [(SessionPersistenceType::HttpCookie, false), (SessionPersistenceType::SourceIp, true)]
        {
            let spec = SessionPersistence { r#type: kind.into(), ..SessionPersistence::default() };
            assert_eq!(persistence(&spec, PoolProtocol::Udp).is_ok(), is_accepted, "{kind:?}");
        }
    }
}
