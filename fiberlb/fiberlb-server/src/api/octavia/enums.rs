//! Octavia's enumerations, and the values that FiberLB supports.
//!
//! What Octavia knows and the data plane does not do yet stands here and nowhere else. It is refused as Octavia's own drivers refuse what
//! they cannot do: with 501 and the name of the option. Whoever teaches the data plane something moves its word from `missing` to `known`,
//! or takes its field from [`MISSING`] and reads it in [`super::specs`].

use axum::http::StatusCode;
use fiberlb_proto::v1::{
    ClientAuthentication, CompareType, HealthMonitorType, LbAlgorithm, ListenerProtocol, PolicyAction,
    PoolProtocol, ProxyProtocol, RuleType, SessionPersistenceType,
};
use serde_json::Value;

use super::fault::Fault;

/// What Octavia calls who carries out its wishes.
pub(super) const PROVIDER: &str = "fiberlb";

/// The values of a field, as Octavia has them and as the gRPC API has them.
#[derive(Debug)]
pub(super) struct EnumValues {
    field: &'static str,
    known: &'static [(&'static str, i32)],
    /// Octavia knows them as well.
    missing: &'static [&'static str],
}

/// The protocol of TLS that passes as it is. To the gRPC API that is TCP.
pub(super) const PASSED_TLS: &str = "HTTPS";
/// Protocols of pools whose members are told who the client is. The gRPC API says that apart from what they speak.
const PROXY_V1: &str = "PROXY";
const PROXY_V2: &str = "PROXYV2";

pub(super) const LISTENER_PROTOCOL: EnumValues = EnumValues {
    field: "protocol",
    known: &[
        ("HTTP", ListenerProtocol::Http as i32),
        ("TERMINATED_HTTPS", ListenerProtocol::TerminatedHttps as i32),
        ("TCP", ListenerProtocol::Tcp as i32),
        (PASSED_TLS, ListenerProtocol::Tcp as i32),
        ("UDP", ListenerProtocol::Udp as i32),
        ("PROMETHEUS", ListenerProtocol::Prometheus as i32),
    ],
    missing: &["SCTP"],
};

pub(super) const POOL_PROTOCOL: EnumValues = EnumValues {
    field: "protocol",
    known: &[
        ("HTTP", PoolProtocol::Http as i32),
        // Ours alone.
        ("H2", PoolProtocol::H2 as i32),
        ("TCP", PoolProtocol::Tcp as i32),
        (PASSED_TLS, PoolProtocol::Tcp as i32),
        ("UDP", PoolProtocol::Udp as i32),
        // They answer listeners of HTTP and of TCP.
        (PROXY_V1, PoolProtocol::Http as i32),
        (PROXY_V2, PoolProtocol::Http as i32),
    ],
    missing: &["SCTP"],
};

pub(super) const ALGORITHM: EnumValues = EnumValues {
    field: "lb_algorithm",
    known: &[
        ("ROUND_ROBIN", LbAlgorithm::RoundRobin as i32),
        ("LEAST_CONNECTIONS", LbAlgorithm::LeastConnections as i32),
        ("SOURCE_IP", LbAlgorithm::SourceIp as i32),
        ("SOURCE_IP_PORT", LbAlgorithm::SourceIpPort as i32),
        // Ours alone.
        ("TWO_RANDOM", LbAlgorithm::TwoRandom as i32),
    ],
    missing: &[],
};

pub(super) const MONITOR_TYPE: EnumValues = EnumValues {
    field: "type",
    known: &[
        ("HTTP", HealthMonitorType::Http as i32),
        ("HTTPS", HealthMonitorType::Https as i32),
        ("TCP", HealthMonitorType::Tcp as i32),
        ("TLS-HELLO", HealthMonitorType::TlsHello as i32),
        ("UDP-CONNECT", HealthMonitorType::UdpConnect as i32),
        // Ours alone.
        ("GRPC", HealthMonitorType::Grpc as i32),
    ],
    missing: &["PING", "SCTP"],
};

pub(super) const PERSISTENCE_TYPE: EnumValues = EnumValues {
    field: "type",
    known: &[
        ("SOURCE_IP", SessionPersistenceType::SourceIp as i32),
        ("HTTP_COOKIE", SessionPersistenceType::HttpCookie as i32),
        ("APP_COOKIE", SessionPersistenceType::AppCookie as i32),
    ],
    missing: &[],
};

pub(super) const POLICY_ACTION: EnumValues = EnumValues {
    field: "action",
    known: &[
        ("REJECT", PolicyAction::Reject as i32),
        ("REDIRECT_TO_URL", PolicyAction::RedirectToUrl as i32),
        ("REDIRECT_TO_POOL", PolicyAction::RedirectToPool as i32),
        ("REDIRECT_PREFIX", PolicyAction::RedirectPrefix as i32),
    ],
    missing: &[],
};

pub(super) const RULE_TYPE: EnumValues = EnumValues {
    field: "type",
    known: &[
        ("HOST_NAME", RuleType::HostName as i32),
        ("PATH", RuleType::Path as i32),
        ("FILE_TYPE", RuleType::FileType as i32),
        ("HEADER", RuleType::Header as i32),
        ("COOKIE", RuleType::Cookie as i32),
        ("SSL_CONN_HAS_CERT", RuleType::SslConnHasCert as i32),
        ("SSL_VERIFY_RESULT", RuleType::SslVerifyResult as i32),
        ("SSL_DN_FIELD", RuleType::SslDnField as i32),
    ],
    missing: &[],
};

pub(super) const AUTHENTICATION: EnumValues = EnumValues {
    field: "client_authentication",
    known: &[
        ("NONE", ClientAuthentication::None as i32),
        ("OPTIONAL", ClientAuthentication::Optional as i32),
        ("MANDATORY", ClientAuthentication::Mandatory as i32),
    ],
    missing: &[],
};

pub(super) const COMPARE_TYPE: EnumValues = EnumValues {
    field: "compare_type",
    known: &[
        ("EQUAL_TO", CompareType::EqualTo as i32),
        ("STARTS_WITH", CompareType::StartsWith as i32),
        ("ENDS_WITH", CompareType::EndsWith as i32),
        ("CONTAINS", CompareType::Contains as i32),
        ("REGEX", CompareType::Regex as i32),
    ],
    missing: &[],
};

const OF_PARENTS: [&str; 2] = ["project_id", "tenant_id"];

/// Fields of each kind that Octavia knows, and that ask for what is not done yet.
const MISSING: [(&str, &[&str]); 5] = [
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
    // Where a pool is not created together with its load balancer, it is named by its id.
    ("l7policy", &["redirect_pool"]),
];

impl EnumValues {
    /// The gRPC API's value for a word.
    pub(super) fn read(&self, word: &str) -> Result<i32, Fault> {
        if let Some((_, value)) = self.known.iter().find(|(known, _)| *known == word) {
            return Ok(*value);
        }
        if self.missing.contains(&word) {
            return Err(undone(&format!("{} {word}", self.field)));
        }
        let all = self.known.iter().map(|(known, _)| *known).chain(self.missing.iter().copied());
        let all = all.collect::<Vec<_>>().join(", ");
        Err(Fault::value(self.field, word, &format!("Value should be one of: {all}")))
    }

    /// Octavia's word for a value of the gRPC API.
    pub(super) fn show(&self, value: i32) -> &'static str {
        self.known.iter().find(|(_, known)| *known == value).map_or("UNKNOWN", |(word, _)| *word)
    }
}

/// How members of a pool are told who the client is, by the pool's protocol.
pub(super) fn introduction(protocol: &str) -> ProxyProtocol {
    match protocol {
        PROXY_V1 => ProxyProtocol::V1,
        PROXY_V2 => ProxyProtocol::V2,
        _ => ProxyProtocol::Unspecified,
    }
}

/// The protocol of a pool whose members are told who the client is.
pub(super) fn introduced(version: ProxyProtocol) -> Option<&'static str> {
    match version {
        ProxyProtocol::V1 => Some(PROXY_V1),
        ProxyProtocol::V2 => Some(PROXY_V2),
        ProxyProtocol::None | ProxyProtocol::Unspecified => None,
    }
}

/// What a driver of Octavia's answers that lacks something.
pub(super) fn undone(option: &str) -> Fault {
    let words = format!("Provider '{PROVIDER}' does not support a requested option: {option}");
    Fault::Told(StatusCode::NOT_IMPLEMENTED, words)
}

/// Refuses a field that nobody reads, unless its value asks for nothing.
pub(super) fn refuse(kind: &str, name: &str, value: &Value) -> Result<(), Fault> {
    // Where something belongs is said by what it is in.
    if OF_PARENTS.contains(&name) {
        return Ok(());
    }
    let is_known = MISSING.iter().any(|(of, fields)| *of == kind && fields.contains(&name));
    match is_known {
        true if asks_for_nothing(value) => Ok(()),
        true => Err(undone(&format!("{name} of a {kind}"))),
        false => Err(Fault::invalid(format!("Unknown attribute for argument {kind}: {name}"))),
    }
}

fn asks_for_nothing(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        // What checks are made with, and what nobody has to do anything for.
        Value::Number(number) => number.as_f64().is_some_and(|number| number == 0.0 || number == 1.1),
        Value::String(text) => matches!(text.as_str(), "" | "NONE" | "normal"),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(true) => false,
    }
}
