//! The kinds of health checks.

use fiberlb_proto::v1::HealthMonitorType;

/// The value of `--check`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Check {
    /// No check.
    None,
    /// A TCP connection.
    Tcp,
    /// An HTTP request, with an optional path.
    Http(Option<String>),
    /// An HTTPS request, with an optional path.
    Https(Option<String>),
    /// A TLS handshake.
    Tls,
    /// A datagram that is not refused.
    Udp,
    /// A call of gRPC's health service.
    Grpc,
}

impl Check {
    /// Returns the monitor's type and path.
    pub fn into_proto(self) -> (HealthMonitorType, Option<String>) {
        match self {
            Self::None => (HealthMonitorType::None, None),
            Self::Tcp => (HealthMonitorType::Tcp, None),
            Self::Http(path) => (HealthMonitorType::Http, path),
            Self::Https(path) => (HealthMonitorType::Https, path),
            Self::Tls => (HealthMonitorType::TlsHello, None),
            Self::Udp => (HealthMonitorType::UdpConnect, None),
            Self::Grpc => (HealthMonitorType::Grpc, None),
        }
    }
}

/// Parses `TYPE[:PATH]`.
pub fn check(text: &str) -> Result<Check, &'static str> {
    let (kind, path) = text.split_once(':').map_or((text, None), |(kind, path)| (kind, Some(path)));
    match (kind.to_ascii_lowercase().as_str(), path) {
        ("none", None) => Ok(Check::None),
        ("tcp", None) => Ok(Check::Tcp),
        ("tls", None) => Ok(Check::Tls),
        ("udp", None) => Ok(Check::Udp),
        ("grpc", None) => Ok(Check::Grpc),
        ("http", None) => Ok(Check::Http(None)),
        ("https", None) => Ok(Check::Https(None)),
        // Only a path is accepted, not a full URL.
        ("http", Some(path)) if is_path(path) => Ok(Check::Http(Some(path.to_owned()))),
        ("https", Some(path)) if is_path(path) => Ok(Check::Https(Some(path.to_owned()))),
        _ => Err("expected tcp, tls, udp, grpc, none, or http: or https: and a path, such as http:/health"),
    }
}

fn is_path(text: &str) -> bool {
    text.starts_with('/') && !text.starts_with("//")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_check_type_and_path() {
        assert_eq!(
            (check("tcp"), check("TCP"), check("none")),
            (Ok(Check::Tcp), Ok(Check::Tcp), Ok(Check::None))
        );
        assert_eq!(check("http"), Ok(Check::Http(None)));
        assert_eq!(check("http:/health?full=1:2"), Ok(Check::Http(Some("/health?full=1:2".to_owned()))));
        assert_eq!(check("https:/health"), Ok(Check::Https(Some("/health".to_owned()))));
        assert_eq!(
            (check("tls"), check("udp"), check("grpc")),
            (Ok(Check::Tls), Ok(Check::Udp), Ok(Check::Grpc))
        );
        for invalid in ["", "http:", "http:health", "tls:/health", "http://10.0.0.5/health", "tcp:80"] {
            assert!(check(invalid).is_err(), "{invalid}");
        }
    }
}
