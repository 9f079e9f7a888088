//! Octavia's enumerations, and the values that FiberLB supports.
//!
//! This is the only list of Octavia options that the data plane lacks. They are rejected as Octavia's own
//! drivers reject them: with 501 and the option's name. To add support, move a value from `unsupported` to
//! `supported`, or remove a field from [`UNSUPPORTED_FIELDS`] and parse it in [`super::specs`].

use axum::http::StatusCode;
use fiberlb_proto::v1::{
    ClientAuthentication, CompareType, HealthMonitorType, LbAlgorithm, ListenerProtocol, PolicyAction,
    PoolProtocol, ProxyProtocol, RuleType, SessionPersistenceType,
};
use serde_json::Value;

use super::fault::Fault;

/// FiberLB's name as an Octavia provider driver.
pub(super) const PROVIDER: &str = "fiberlb";

/// Maps the values of an enum field between Octavia's names and the gRPC API's numbers.
#[derive(Debug)]
pub(super) struct EnumValues {
    field: &'static str,
    supported: &'static [(&'static str, i32)],
    /// Values that are valid in Octavia but not implemented by FiberLB.
    unsupported: &'static [&'static str],
}

/// Octavia's name for TLS passthrough, which the gRPC API treats as TCP.
pub(super) const TLS_PASSTHROUGH: &str = "HTTPS";
/// Pool protocols that enable the PROXY protocol. The gRPC API has a separate field for it.
const PROXY_V1: &str = "PROXY";
const PROXY_V2: &str = "PROXYV2";

pub(super) const LISTENER_PROTOCOL: EnumValues = EnumValues {
    field: "protocol",
    supported: &[
        ("HTTP", ListenerProtocol::Http as i32),
        ("TERMINATED_HTTPS", ListenerProtocol::TerminatedHttps as i32),
        ("TCP", ListenerProtocol::Tcp as i32),
        (TLS_PASSTHROUGH, ListenerProtocol::Tcp as i32),
        ("UDP", ListenerProtocol::Udp as i32),
        ("PROMETHEUS", ListenerProtocol::Prometheus as i32),
    ],
    unsupported: &["SCTP"],
};

pub(super) const POOL_PROTOCOL: EnumValues = EnumValues {
    field: "protocol",
    supported: &[
        ("HTTP", PoolProtocol::Http as i32),
        // A FiberLB extension.
        ("H2", PoolProtocol::H2 as i32),
        ("TCP", PoolProtocol::Tcp as i32),
        (TLS_PASSTHROUGH, PoolProtocol::Tcp as i32),
        ("UDP", PoolProtocol::Udp as i32),
        // These pools can serve both HTTP and TCP listeners.
        (PROXY_V1, PoolProtocol::Http as i32),
        (PROXY_V2, PoolProtocol::Http as i32),
    ],
    unsupported: &["SCTP"],
};

pub(super) const ALGORITHM: EnumValues = EnumValues {
    field: "lb_algorithm",
    supported: &[
        ("ROUND_ROBIN", LbAlgorithm::RoundRobin as i32),
        ("LEAST_CONNECTIONS", LbAlgorithm::LeastConnections as i32),
        ("SOURCE_IP", LbAlgorithm::SourceIp as i32),
        ("SOURCE_IP_PORT", LbAlgorithm::SourceIpPort as i32),
        // A FiberLB extension.
        ("TWO_RANDOM", LbAlgorithm::TwoRandom as i32),
    ],
    unsupported: &[],
};

pub(super) const MONITOR_TYPE: EnumValues = EnumValues {
    field: "type",
    supported: &[
        ("HTTP", HealthMonitorType::Http as i32),
        ("HTTPS", HealthMonitorType::Https as i32),
        ("TCP", HealthMonitorType::Tcp as i32),
        ("TLS-HELLO", HealthMonitorType::TlsHello as i32),
        ("UDP-CONNECT", HealthMonitorType::UdpConnect as i32),
        // A FiberLB extension.
        ("GRPC", HealthMonitorType::Grpc as i32),
    ],
    unsupported: &["PING", "SCTP"],
};

pub(super) const PERSISTENCE_TYPE: EnumValues = EnumValues {
    field: "type",
    supported: &[
        ("SOURCE_IP", SessionPersistenceType::SourceIp as i32),
        ("HTTP_COOKIE", SessionPersistenceType::HttpCookie as i32),
        ("APP_COOKIE", SessionPersistenceType::AppCookie as i32),
    ],
    unsupported: &[],
};

pub(super) const POLICY_ACTION: EnumValues = EnumValues {
    field: "action",
    supported: &[
        ("REJECT", PolicyAction::Reject as i32),
        ("REDIRECT_TO_URL", PolicyAction::RedirectToUrl as i32),
        ("REDIRECT_TO_POOL", PolicyAction::RedirectToPool as i32),
        ("REDIRECT_PREFIX", PolicyAction::RedirectPrefix as i32),
    ],
    unsupported: &[],
};

pub(super) const RULE_TYPE: EnumValues = EnumValues {
    field: "type",
    supported: &[
        ("HOST_NAME", RuleType::HostName as i32),
        ("PATH", RuleType::Path as i32),
        ("FILE_TYPE", RuleType::FileType as i32),
        ("HEADER", RuleType::Header as i32),
        ("COOKIE", RuleType::Cookie as i32),
        ("SSL_CONN_HAS_CERT", RuleType::SslConnHasCert as i32),
        ("SSL_VERIFY_RESULT", RuleType::SslVerifyResult as i32),
        ("SSL_DN_FIELD", RuleType::SslDnField as i32),
    ],
    unsupported: &[],
};

pub(super) const AUTHENTICATION: EnumValues = EnumValues {
    field: "client_authentication",
    supported: &[
        ("NONE", ClientAuthentication::None as i32),
        ("OPTIONAL", ClientAuthentication::Optional as i32),
        ("MANDATORY", ClientAuthentication::Mandatory as i32),
    ],
    unsupported: &[],
};

pub(super) const COMPARE_TYPE: EnumValues = EnumValues {
    field: "compare_type",
    supported: &[
        ("EQUAL_TO", CompareType::EqualTo as i32),
        ("STARTS_WITH", CompareType::StartsWith as i32),
        ("ENDS_WITH", CompareType::EndsWith as i32),
        ("CONTAINS", CompareType::Contains as i32),
        ("REGEX", CompareType::Regex as i32),
    ],
    unsupported: &[],
};

const INHERITED_FIELDS: [&str; 2] = ["project_id", "tenant_id"];

/// The Octavia fields that FiberLB does not implement, by resource kind.
const UNSUPPORTED_FIELDS: [(&str, &[&str]); 5] = [
    (
        "loadbalancer",
        &[
            "additional_vips",
            "availability_zone",
            "flavor_id",
            "vip_qos_policy_id",
            "vip_sg_ids",
            "vip_vnic_type",
        ],
    ),
    ("member", &["request_sriov", "vnic_type"]),
    ("healthmonitor", &["http_version"]),
    ("session_persistence", &["persistence_granularity", "persistence_timeout"]),
    // A pool must be referenced by id, unless it is created together with its load balancer.
    ("l7policy", &["redirect_pool"]),
];

impl EnumValues {
    /// Converts an Octavia name to the gRPC API's value.
    pub(super) fn parse(&self, name: &str) -> Result<i32, Fault> {
        if let Some((_, value)) = self.supported.iter().find(|(candidate, _)| *candidate == name) {
            return Ok(*value);
        }
        if self.unsupported.contains(&name) {
            return Err(unsupported_option(&format!("{} {name}", self.field)));
        }
        let names =
            self.supported.iter().map(|(candidate, _)| *candidate).chain(self.unsupported.iter().copied());
        let names = names.collect::<Vec<_>>().join(", ");
        Err(Fault::invalid_value(self.field, name, &format!("Value should be one of: {names}")))
    }

    /// Converts a value of the gRPC API to its Octavia name.
    pub(super) fn name(&self, value: i32) -> &'static str {
        self.supported.iter().find(|(_, number)| *number == value).map_or("UNKNOWN", |(name, _)| *name)
    }
}

/// Returns the PROXY protocol version that an Octavia pool protocol implies.
pub(super) fn proxy_version(protocol: &str) -> ProxyProtocol {
    match protocol {
        PROXY_V1 => ProxyProtocol::V1,
        PROXY_V2 => ProxyProtocol::V2,
        _ => ProxyProtocol::Unspecified,
    }
}

/// Returns the Octavia pool protocol for a PROXY protocol version.
pub(super) fn proxy_protocol_name(version: ProxyProtocol) -> Option<&'static str> {
    match version {
        ProxyProtocol::V1 => Some(PROXY_V1),
        ProxyProtocol::V2 => Some(PROXY_V2),
        ProxyProtocol::None | ProxyProtocol::Unspecified => None,
    }
}

/// Returns the error that an Octavia driver gives for an unsupported option.
pub(super) fn unsupported_option(option: &str) -> Fault {
    let message = format!("Provider '{PROVIDER}' does not support a requested option: {option}");
    Fault::Octavia(StatusCode::NOT_IMPLEMENTED, message)
}

/// Rejects a field that no parser consumed, unless it is a known field with its default value.
pub(super) fn check_unread_field(kind: &str, name: &str, value: &Value) -> Result<(), Fault> {
    // A child resource takes its project from its parent.
    if INHERITED_FIELDS.contains(&name) {
        return Ok(());
    }
    let is_known = UNSUPPORTED_FIELDS.iter().any(|(owner, fields)| *owner == kind && fields.contains(&name));
    match is_known {
        true if is_default_value(value) => Ok(()),
        true => Err(unsupported_option(&format!("{name} of a {kind}"))),
        false => Err(Fault::invalid(format!("Unknown attribute for argument {kind}: {name}"))),
    }
}

fn is_default_value(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        // Health checks already use HTTP version 1.1, and 0 requests nothing.
        Value::Number(number) => number.as_f64().is_some_and(|number| number == 0.0 || number == 1.1),
        Value::String(text) => matches!(text.as_str(), "" | "NONE" | "normal"),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(true) => false,
    }
}
