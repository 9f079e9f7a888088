//! Validates health monitors.

use std::ops::RangeInclusive;

use fiberlb_proto::v1::{HealthMonitorSpec, HealthMonitorType};

use super::{InvalidField, TEXT_BYTES_MAX, compatibility, in_range, notes::notes, quoted};
use crate::{
    codes::Codes,
    metadata::records::{CheckRecord, MonitorCommon, MonitorRecord, PoolProtocol},
};

const INTERVAL_MS: RangeInclusive<u64> = 100..=3_600_000;
const THRESHOLD_RANGE: RangeInclusive<u32> = 1..=10;
const PATH_BYTES_MAX: usize = 2_048;
/// Octavia's methods except CONNECT, which opens a tunnel instead of returning a normal response.
const METHODS: [&str; 8] = ["GET", "HEAD", "OPTIONS", "POST", "PUT", "PATCH", "DELETE", "TRACE"];

/// Validates a health monitor spec and merges it into the current record. Returns `None` if the monitor is
/// removed.
pub(super) fn monitor(
    spec: &HealthMonitorSpec,
    protocol: PoolProtocol,
    current: Option<MonitorRecord>,
) -> Result<Option<MonitorRecord>, InvalidField> {
    if spec.r#type == i32::from(HealthMonitorType::None) {
        return Ok(None);
    }
    let current = current.unwrap_or_else(|| MonitorRecord {
        interval_ms: 5_000,
        timeout_ms: 2_000,
        rise: 2,
        fall: 3,
        check: compatibility::default_check(protocol),
        common: MonitorCommon::default(),
    });
    let interval_ms = in_range("delay_ms", spec.delay_ms.unwrap_or(current.interval_ms), INTERVAL_MS)?;
    let timeout_ms = spec.timeout_ms.unwrap_or_else(|| current.timeout_ms.min(interval_ms));
    if !(1..=interval_ms).contains(&timeout_ms) {
        let accepted = format!("1 to delay_ms, which is {interval_ms}");
        return Err(InvalidField::new("timeout_ms", timeout_ms, accepted));
    }
    Ok(Some(MonitorRecord {
        interval_ms,
        timeout_ms,
        rise: in_range("max_retries", spec.max_retries.unwrap_or(current.rise), THRESHOLD_RANGE)?,
        fall: in_range("max_retries_down", spec.max_retries_down.unwrap_or(current.fall), THRESHOLD_RANGE)?,
        check: check_record(spec, protocol, current.check)?,
        common: MonitorCommon {
            id: current.common.id,
            is_enabled: spec.admin_state_up.unwrap_or(current.common.is_enabled),
            notes: notes(spec.notes.as_ref(), current.common.notes)?,
        },
    }))
}

fn check_record(
    spec: &HealthMonitorSpec,
    protocol: PoolProtocol,
    current: CheckRecord,
) -> Result<CheckRecord, InvalidField> {
    let accepted = match protocol {
        PoolProtocol::Udp => "NONE, TCP, HTTP, TLS_HELLO, HTTPS, UDP_CONNECT or GRPC",
        PoolProtocol::Http | PoolProtocol::H2 | PoolProtocol::Tcp => {
            "NONE, TCP, HTTP, TLS_HELLO, HTTPS or GRPC"
        }
    };
    let non_http = match HealthMonitorType::try_from(spec.r#type) {
        Ok(HealthMonitorType::Unspecified) => match current {
            CheckRecord::Http { .. } => return http_check(spec, current),
            CheckRecord::Https { .. } => return http_check(spec, current).map(CheckRecord::into_https),
            non_http => non_http,
        },
        Ok(HealthMonitorType::Http) => return http_check(spec, current),
        Ok(HealthMonitorType::Https) => return http_check(spec, current).map(CheckRecord::into_https),
        Ok(HealthMonitorType::Tcp) => CheckRecord::Tcp,
        Ok(HealthMonitorType::TlsHello) => CheckRecord::TlsHello,
        Ok(HealthMonitorType::Grpc) => CheckRecord::Grpc,
        Ok(HealthMonitorType::UdpConnect) if protocol == PoolProtocol::Udp => CheckRecord::UdpConnect,
        Ok(HealthMonitorType::UdpConnect | HealthMonitorType::None) | Err(_) => {
            return Err(InvalidField::new("type", spec.r#type, accepted));
        }
    };
    reject_http_fields(spec).map(|()| non_http)
}

/// Rejects the HTTP fields, which other monitor types would ignore.
fn reject_http_fields(spec: &HealthMonitorSpec) -> Result<(), InvalidField> {
    let http_fields = [
        ("http_method", &spec.http_method),
        ("url_path", &spec.url_path),
        ("expected_codes", &spec.expected_codes),
        ("domain_name", &spec.domain_name),
    ];
    for (field, value) in http_fields {
        if let Some(found) = value {
            return Err(InvalidField::new(
                field,
                quoted(found),
                "no value, unless the type is HTTP or HTTPS",
            ));
        }
    }
    Ok(())
}

fn http_check(spec: &HealthMonitorSpec, current: CheckRecord) -> Result<CheckRecord, InvalidField> {
    let (method, path, codes, host) = match current {
        CheckRecord::Http { method, path, codes, host }
        | CheckRecord::Https { method, path, codes, host } => (method, path, codes, host),
        _ => ("GET".to_owned(), "/".to_owned(), "200".to_owned(), None),
    };
    let validate =
        |field, requested: &Option<String>, current, is_valid: fn(&str) -> bool, accepted: &str| {
            match requested {
                Some(requested) if is_valid(requested) => Ok(requested.clone()),
                Some(requested) => Err(InvalidField::new(field, quoted(requested), accepted)),
                None => Ok(current),
            }
        };
    let is_method = |method: &str| METHODS.contains(&method);
    let is_codes = |codes: &str| codes.len() <= TEXT_BYTES_MAX && codes.parse::<Codes>().is_ok();
    let host = validate(
        "domain_name",
        &spec.domain_name,
        host.unwrap_or_default(),
        is_host,
        "a host name, such as www.example.org",
    )?;
    Ok(CheckRecord::Http {
        method: validate("http_method", &spec.http_method, method, is_method, &METHODS.join(", "))?,
        path: validate(
            "url_path",
            &spec.url_path,
            path,
            is_path,
            "a percent-encoded path starting with /, such as /health?full",
        )?,
        codes: validate(
            "expected_codes",
            &spec.expected_codes,
            codes,
            is_codes,
            "statuses, such as 200, 200,202 or 200-204",
        )?,
        host: Some(host).filter(|host| !host.is_empty()),
    })
}

/// The path is copied into health check requests unescaped.
fn is_path(text: &str) -> bool {
    text.len() <= PATH_BYTES_MAX
        && text.starts_with('/')
        && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#')
}

fn is_host(text: &str) -> bool {
    let is_char = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    text.len() <= TEXT_BYTES_MAX && text.bytes().all(is_char)
}
