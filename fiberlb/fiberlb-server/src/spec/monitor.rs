//! Validates health monitors.

use std::ops::RangeInclusive;

use fiberlb_proto::v1::{HealthMonitorSpec, HealthMonitorType};

use super::{Invalid, TEXT_BYTES_MAX, in_range, notes::notes, quoted, streams};
use crate::{
    codes::Codes,
    metadata::records::{CheckRecord, MonitorAbout, MonitorRecord, PoolProtocol},
};

const INTERVAL_MS: RangeInclusive<u64> = 100..=3_600_000;
const CHECKS: RangeInclusive<u32> = 1..=10;
const PATH_BYTES_MAX: usize = 2_048;
/// Octavia's, but for CONNECT: what follows its answer is no answer.
const METHODS: [&str; 8] = ["GET", "HEAD", "OPTIONS", "POST", "PUT", "PATCH", "DELETE", "TRACE"];

/// A health monitor; `None`: members are not checked any more.
pub(super) fn monitor(
    spec: &HealthMonitorSpec,
    protocol: PoolProtocol,
    before: Option<MonitorRecord>,
) -> Result<Option<MonitorRecord>, Invalid> {
    if spec.r#type == i32::from(HealthMonitorType::None) {
        return Ok(None);
    }
    let before = before.unwrap_or_else(|| MonitorRecord {
        interval_ms: 5_000,
        timeout_ms: spec.delay_ms.unwrap_or(5_000).min(2_000),
        rise: 2,
        fall: 3,
        check: streams::usual_check(protocol),
        about: MonitorAbout::default(),
    });
    let interval_ms = in_range("delay_ms", spec.delay_ms.unwrap_or(before.interval_ms), INTERVAL_MS)?;
    let timeout_ms = spec.timeout_ms.unwrap_or(before.timeout_ms);
    if !(1..=interval_ms).contains(&timeout_ms) {
        let accepted = format!("1 to delay_ms, which is {interval_ms}");
        return Err(Invalid::new("timeout_ms", timeout_ms, accepted));
    }
    Ok(Some(MonitorRecord {
        interval_ms,
        timeout_ms,
        rise: in_range("max_retries", spec.max_retries.unwrap_or(before.rise), CHECKS)?,
        fall: in_range("max_retries_down", spec.max_retries_down.unwrap_or(before.fall), CHECKS)?,
        check: check(spec, protocol, before.check)?,
        about: MonitorAbout {
            id: before.about.id,
            is_enabled: spec.admin_state_up.unwrap_or(before.about.is_enabled),
            notes: notes(spec.notes.as_ref(), before.about.notes)?,
        },
    }))
}

fn check(
    spec: &HealthMonitorSpec,
    protocol: PoolProtocol,
    before: CheckRecord,
) -> Result<CheckRecord, Invalid> {
    let accepted = match protocol {
        PoolProtocol::Udp => "NONE, TCP, HTTP, TLS_HELLO, HTTPS, UDP_CONNECT or GRPC",
        PoolProtocol::Http | PoolProtocol::H2 | PoolProtocol::Tcp => {
            "NONE, TCP, HTTP, TLS_HELLO, HTTPS or GRPC"
        }
    };
    let plain = match HealthMonitorType::try_from(spec.r#type) {
        Ok(HealthMonitorType::Unspecified) => match before {
            CheckRecord::Http { .. } => return http(spec, before),
            CheckRecord::Https { .. } => return http(spec, before).map(CheckRecord::secured),
            plain => plain,
        },
        Ok(HealthMonitorType::Http) => return http(spec, before),
        Ok(HealthMonitorType::Https) => return http(spec, before).map(CheckRecord::secured),
        Ok(HealthMonitorType::Tcp) => CheckRecord::Tcp,
        Ok(HealthMonitorType::TlsHello) => CheckRecord::TlsHello,
        Ok(HealthMonitorType::Grpc) => CheckRecord::Grpc,
        Ok(HealthMonitorType::UdpConnect) if protocol == PoolProtocol::Udp => CheckRecord::UdpConnect,
        Ok(HealthMonitorType::UdpConnect | HealthMonitorType::None) | Err(_) => {
            return Err(Invalid::new("type", spec.r#type, accepted));
        }
    };
    without_http(spec).map(|()| plain)
}

/// What would do nothing is refused.
fn without_http(spec: &HealthMonitorSpec) -> Result<(), Invalid> {
    let of_http = [
        ("http_method", &spec.http_method),
        ("url_path", &spec.url_path),
        ("expected_codes", &spec.expected_codes),
        ("domain_name", &spec.domain_name),
    ];
    for (field, value) in of_http {
        if let Some(found) = value {
            return Err(Invalid::new(field, quoted(found), "nothing, unless the type is HTTP or HTTPS"));
        }
    }
    Ok(())
}

fn http(spec: &HealthMonitorSpec, before: CheckRecord) -> Result<CheckRecord, Invalid> {
    let (method, path, codes, host) = match before {
        CheckRecord::Http { method, path, codes, host }
        | CheckRecord::Https { method, path, codes, host } => (method, path, codes, host),
        _ => ("GET".to_owned(), "/".to_owned(), "200".to_owned(), None),
    };
    let told =
        |field, wanted: &Option<String>, before, is_good: fn(&str) -> bool, accepted: &str| match wanted {
            Some(wanted) if is_good(wanted) => Ok(wanted.clone()),
            Some(wanted) => Err(Invalid::new(field, quoted(wanted), accepted)),
            None => Ok(before),
        };
    let is_method = |method: &str| METHODS.contains(&method);
    let is_codes = |codes: &str| codes.len() <= TEXT_BYTES_MAX && codes.parse::<Codes>().is_ok();
    let host = told(
        "domain_name",
        &spec.domain_name,
        host.unwrap_or_default(),
        is_host,
        "a host name, such as www.example.org",
    )?;
    Ok(CheckRecord::Http {
        method: told("http_method", &spec.http_method, method, is_method, &METHODS.join(", "))?,
        path: told(
            "url_path",
            &spec.url_path,
            path,
            is_path,
            "a percent-encoded path starting with /, such as /health?full",
        )?,
        codes: told(
            "expected_codes",
            &spec.expected_codes,
            codes,
            is_codes,
            "statuses, such as 200, 200,202 or 200-204",
        )?,
        host: Some(host).filter(|host| !host.is_empty()),
    })
}

/// It is written into requests as it is.
fn is_path(text: &str) -> bool {
    text.len() <= PATH_BYTES_MAX
        && text.starts_with('/')
        && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#')
}

fn is_host(text: &str) -> bool {
    let is_char = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    text.len() <= TEXT_BYTES_MAX && text.bytes().all(is_char)
}
