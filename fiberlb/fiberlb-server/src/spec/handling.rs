//! Validates access control, forwarded headers and session persistence.

use std::ops::RangeInclusive;

use fiberlb_proto::v1::{InsertHeaders, ListenerSpec, SessionPersistence, SessionPersistenceType};

use super::{Invalid, TEXT_BYTES_MAX, in_range, quoted};
use crate::{
    cidr::Cidr,
    metadata::{
        handling::{HandlingRecord, Passed, PersistenceRecord},
        records::{ListenerProtocol, PoolProtocol},
    },
};

const CIDRS_MAX: usize = 250;
const HOST_NAMES_MAX: usize = 100;
/// More than that nobody sends, and nobody could measure.
const REQUESTS: RangeInclusive<u32> = 0..=1_000_000;

/// How a listener treats its clients. Its policies stay as they are.
pub(super) fn handling(
    spec: &ListenerSpec,
    protocol: ListenerProtocol,
    before: HandlingRecord,
) -> Result<HandlingRecord, Invalid> {
    if !protocol.has_requests() {
        only_of_requests(spec)?;
    }
    if spec.access_log() && protocol == ListenerProtocol::Udp {
        return Err(Invalid::new("access_log", true, "false for UDP listeners"));
    }
    let allowed_cidrs = match &spec.allowed_cidrs {
        Some(wanted) => cidrs("allowed_cidrs", &wanted.cidrs)?,
        None => before.allowed_cidrs,
    };
    let requests_max = spec.client_request_limit.unwrap_or(before.client_requests_max);
    let replaces_forwarded = spec.replace_forwarded_headers.unwrap_or(before.replaces_forwarded);
    let trusted_proxies = match &spec.trusted_proxies {
        Some(list) => cidrs("trusted_proxies", &list.cidrs)?,
        None if replaces_forwarded => before.trusted_proxies,
        None => Vec::new(),
    };
    if !replaces_forwarded && !trusted_proxies.is_empty() {
        let accepted = "no value, unless the listener replaces forwarding headers";
        return Err(Invalid::new("trusted_proxies", "a list", accepted));
    }
    Ok(HandlingRecord {
        host_names: match &spec.host_names {
            Some(list) => host_names(&list.names, protocol)?,
            None => before.host_names,
        },
        checks_owners: before.checks_owners,
        replaces_forwarded,
        trusted_proxies,
        passed: match &spec.insert_headers {
            Some(wanted) if protocol.has_requests() => passed(wanted, before.passed),
            _ => before.passed,
        },
        allowed_cidrs,
        client_requests_max: in_range("client_request_limit", requests_max, REQUESTS)?,
        client_connections_max: spec.client_connection_limit.unwrap_or(before.client_connections_max),
        policies: before.policies,
        rewrite: super::rewrite::rewrite(spec.rewrite.as_ref(), spec.clear_rewrite, before.rewrite)?,
        access_log: spec.access_log.unwrap_or(before.access_log),
        abort_on_close: spec.abort_on_close.unwrap_or(before.abort_on_close),
    })
}

fn host_names(names: &[String], protocol: ListenerProtocol) -> Result<Vec<String>, Invalid> {
    const FIELD: &str = "host_names";
    let is_web = matches!(protocol, ListenerProtocol::Http | ListenerProtocol::TerminatedHttps);
    if !is_web && !names.is_empty() {
        return Err(Invalid::new(FIELD, "a list", "no value, except on HTTP and TERMINATED_HTTPS listeners"));
    }
    if names.len() > HOST_NAMES_MAX {
        let found = format!("a list of {}", names.len());
        return Err(Invalid::new(FIELD, found, format!("at most {HOST_NAMES_MAX}")));
    }
    let mut hosts = Vec::new();
    for name in names {
        let host = super::acme::host(FIELD, name)?;
        if host.strip_prefix("*.").is_some_and(|domain| !domain.contains('.')) {
            return Err(Invalid::new(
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

/// Refuses what nobody can do who does not read requests.
fn only_of_requests(spec: &ListenerSpec) -> Result<(), Invalid> {
    let inserts = |headers: &InsertHeaders| {
        [headers.x_forwarded_for, headers.x_forwarded_port, headers.x_forwarded_proto].contains(&Some(true))
    };
    for (field, is_wanted) in [
        ("client_request_limit", spec.client_request_limit.is_some_and(|limit| limit > 0)),
        ("insert_headers", spec.insert_headers.as_ref().is_some_and(inserts)),
        ("policies", !spec.policies.is_empty()),
        ("rewrite", spec.rewrite.is_some()),
        ("abort_on_close", spec.abort_on_close()),
        ("replace_forwarded_headers", spec.replace_forwarded_headers()),
    ] {
        if is_wanted {
            let accepted = "no value, except on HTTP and TERMINATED_HTTPS listeners";
            return Err(Invalid::new(field, "a value", accepted));
        }
    }
    Ok(())
}

fn passed(wanted: &InsertHeaders, before: Passed) -> Passed {
    let is_passed =
        |is_inserted: Option<bool>, before| is_inserted.map_or(before, |is_inserted| !is_inserted);
    Passed {
        x_forwarded_for: is_passed(wanted.x_forwarded_for, before.x_forwarded_for),
        x_forwarded_port: is_passed(wanted.x_forwarded_port, before.x_forwarded_port),
        x_forwarded_proto: is_passed(wanted.x_forwarded_proto, before.x_forwarded_proto),
    }
}

/// Networks, each once.
pub(super) fn cidrs(field: &str, wanted: &[String]) -> Result<Vec<Cidr>, Invalid> {
    if wanted.len() > CIDRS_MAX {
        return Err(Invalid::new(
            field,
            format!("a list of {}", wanted.len()),
            format!("at most {CIDRS_MAX}"),
        ));
    }
    let mut cidrs = Vec::with_capacity(wanted.len());
    for text in wanted {
        let accepted = "networks such as 10.0.0.0/8 or fd00::/8, and single addresses";
        let cidr: Cidr = text.parse().map_err(|_malformed| Invalid::new(field, quoted(text), accepted))?;
        if !cidrs.contains(&cidr) {
            cidrs.push(cidr);
        }
    }
    Ok(cidrs)
}

/// How clients of a pool are bound to members; `None`: they are not.
pub(super) fn persistence(
    spec: &SessionPersistence,
    protocol: PoolProtocol,
) -> Result<Option<PersistenceRecord>, Invalid> {
    let kind = SessionPersistenceType::try_from(spec.r#type);
    let is_cookie =
        matches!(kind, Ok(SessionPersistenceType::HttpCookie | SessionPersistenceType::AppCookie));
    if is_cookie && !protocol.has_requests() {
        let accepted = "NONE or SOURCE_IP; cookies require an HTTP pool";
        return Err(Invalid::new("type", "a cookie", accepted));
    }
    if matches!(kind, Ok(SessionPersistenceType::AppCookie)) {
        let cookie = spec.cookie_name.clone();
        if cookie.len() > TEXT_BYTES_MAX || !is_token(&cookie) {
            let accepted = "the application's cookie name, such as JSESSIONID";
            return Err(Invalid::new("cookie_name", quoted(&cookie), accepted));
        }
        return Ok(Some(PersistenceRecord::AppCookie { cookie }));
    }
    if !spec.cookie_name.is_empty() {
        let accepted = "nothing, unless the type is APP_COOKIE";
        return Err(Invalid::new("cookie_name", quoted(&spec.cookie_name), accepted));
    }
    match kind {
        Ok(SessionPersistenceType::None) => Ok(None),
        Ok(SessionPersistenceType::SourceIp) => Ok(Some(PersistenceRecord::SourceIp)),
        Ok(SessionPersistenceType::HttpCookie) => Ok(Some(PersistenceRecord::HttpCookie)),
        _ => {
            let accepted = "NONE, SOURCE_IP, HTTP_COOKIE or APP_COOKIE";
            Err(Invalid::new("type", spec.r#type, accepted))
        }
    }
}

/// Whether a text can be the name of a header or a cookie (RFC 9110 §5.6.2).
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
    fn what_is_not_told_stays() {
        let headers = InsertHeaders { x_forwarded_proto: Some(false), ..InsertHeaders::default() };
        let cidrs = ["10.1.0.0/8", "10.0.0.0/8", "fd00::1"].map(str::to_owned).to_vec();
        let spec = ListenerSpec {
            insert_headers: Some(headers),
            allowed_cidrs: Some(Cidrs { cidrs }),
            client_request_limit: Some(50),
            ..ListenerSpec::default()
        };
        let first = handling(&spec, HTTP, HandlingRecord::default()).unwrap();
        assert_eq!(first.passed, Passed { x_forwarded_proto: true, ..Passed::default() });
        let shown: Vec<String> = first.allowed_cidrs.iter().map(ToString::to_string).collect();
        assert_eq!(shown, ["10.0.0.0/8", "fd00::1/128"]);
        assert_eq!(handling(&ListenerSpec::default(), HTTP, first.clone()).unwrap(), first);
        let open = ListenerSpec { allowed_cidrs: Some(Cidrs::default()), ..ListenerSpec::default() };
        assert!(handling(&open, ListenerProtocol::Udp, first).unwrap().allowed_cidrs.is_empty());
        let wrong = Cidrs { cidrs: vec!["intranet".to_owned()] };
        let wrong = ListenerSpec { allowed_cidrs: Some(wrong), ..ListenerSpec::default() };
        let refused = handling(&wrong, HTTP, HandlingRecord::default()).unwrap_err().to_string();
        assert!(refused.starts_with("allowed_cidrs: \"intranet\" is not accepted"), "{refused}");
        assert!(handling(&spec, ListenerProtocol::Tcp, HandlingRecord::default()).is_err());
    }

    #[test]
    fn only_cookies_of_applications_have_names() {
        let wanted = |kind: SessionPersistenceType, name: &str| {
            let spec = SessionPersistence { r#type: kind.into(), cookie_name: name.to_owned() };
            persistence(&spec, PoolProtocol::Http)
        };
        let cookie = "SID".to_owned();
        let expected = Some(PersistenceRecord::AppCookie { cookie });
        assert_eq!(wanted(SessionPersistenceType::AppCookie, "SID").unwrap(), expected);
        assert_eq!(wanted(SessionPersistenceType::None, "").unwrap(), None);
        for (kind, name) in [
            (SessionPersistenceType::AppCookie, ""),
            (SessionPersistenceType::AppCookie, "a=b"),
            (SessionPersistenceType::HttpCookie, "SID"),
            (SessionPersistenceType::Unspecified, ""),
        ] {
            assert!(wanted(kind, name).is_err(), "{kind:?} {name:?}");
        }
        for (kind, is_accepted) in
            [(SessionPersistenceType::HttpCookie, false), (SessionPersistenceType::SourceIp, true)]
        {
            let spec = SessionPersistence { r#type: kind.into(), ..SessionPersistence::default() };
            assert_eq!(persistence(&spec, PoolProtocol::Udp).is_ok(), is_accepted, "{kind:?}");
        }
    }
}
