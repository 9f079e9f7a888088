//! Validates listener and pool compatibility, and PROXY protocol settings.

use fiberlb_proto::v1::{self, Cidrs, PoolSpec};

use super::{InvalidField, handling::parse_cidrs, quoted};
use crate::{
    cidr::Cidr,
    metadata::records::{Algorithm, CheckRecord, ListenerProtocol, PoolProtocol},
    proxy_protocol::ProxyVersion,
};

/// The algorithm of a new pool. UDP has no connections, so hashing the source keeps a client's datagrams on
/// one member.
pub(super) fn default_algorithm(protocol: PoolProtocol) -> Algorithm {
    if protocol == PoolProtocol::Udp { Algorithm::SourceIpPort } else { Algorithm::RoundRobin }
}

/// The type of a health monitor that specifies none.
pub(super) fn default_check(protocol: PoolProtocol) -> CheckRecord {
    if protocol == PoolProtocol::Udp { CheckRecord::UdpConnect } else { CheckRecord::Tcp }
}

/// Validates the PROXY protocol version that a pool sends to its members.
pub(super) fn proxy_version(
    spec: &PoolSpec,
    protocol: PoolProtocol,
    current: Option<ProxyVersion>,
) -> Result<Option<ProxyVersion>, InvalidField> {
    let version = match v1::ProxyProtocol::try_from(spec.proxy_protocol) {
        Ok(v1::ProxyProtocol::Unspecified) => current,
        Ok(v1::ProxyProtocol::None) => None,
        Ok(v1::ProxyProtocol::V1) => Some(ProxyVersion::V1),
        Ok(v1::ProxyProtocol::V2) => Some(ProxyVersion::V2),
        Err(_unknown) => {
            return Err(InvalidField::new("proxy_protocol", spec.proxy_protocol, "NONE, V1 or V2"));
        }
    };
    if version.is_some() && protocol == PoolProtocol::Udp {
        return Err(InvalidField::new("proxy_protocol", "a version", "NONE for UDP pools"));
    }
    Ok(version)
}

/// Validates the networks from which a listener accepts PROXY headers.
pub(super) fn proxy_sources(
    requested: Option<&Cidrs>,
    protocol: ListenerProtocol,
    current: Vec<Cidr>,
) -> Result<Vec<Cidr>, InvalidField> {
    const FIELD: &str = "proxy_protocol_from";
    let Some(requested) = requested else { return Ok(current) };
    if !requested.cidrs.is_empty() && protocol == ListenerProtocol::Udp {
        let found = format!("a list of {}", requested.cidrs.len());
        return Err(InvalidField::new(FIELD, found, "no value on UDP listeners"));
    }
    // The destination address selects whose metrics are served, and a PROXY header could forge it.
    if !requested.cidrs.is_empty() && protocol == ListenerProtocol::Prometheus {
        let found = format!("a list of {}", requested.cidrs.len());
        return Err(InvalidField::new(FIELD, found, "no value on PROMETHEUS listeners"));
    }
    parse_cidrs(FIELD, &requested.cidrs)
}

/// Rejects a pool whose protocol is incompatible with the listener's.
pub(crate) fn ensure_compatible(
    field: &str,
    pool: &str,
    pool_protocol: PoolProtocol,
    listener: ListenerProtocol,
) -> Result<(), InvalidField> {
    if listener.is_compatible_with(pool_protocol) {
        return Ok(());
    }
    let accepted = match listener {
        ListenerProtocol::Http | ListenerProtocol::TerminatedHttps => "a pool of protocol HTTP or H2",
        ListenerProtocol::Tcp => "a pool of protocol TCP, HTTP or H2",
        ListenerProtocol::Udp => "a pool of protocol UDP",
        ListenerProtocol::Prometheus => "no pool on PROMETHEUS listeners",
    };
    Err(InvalidField::new(field, quoted(pool), accepted))
}

#[cfg(test)]
mod tests {
    use fiberlb_proto::v1::{HealthMonitorSpec, HealthMonitorType, ListenerSpec};

    use super::{
        super::{Privileges, listener, pool},
        *,
    };
    use crate::metadata::records::{ListenerRecord, PoolRecord};

    const OPERATOR: Privileges<'static> = Privileges { is_operator: true, reserved_ports: &[] };

    fn create_pool(protocol: v1::PoolProtocol, spec: PoolSpec) -> Result<PoolRecord, InvalidField> {
        pool(&PoolSpec { protocol: protocol.into(), ..spec }, None)
    }

    fn create_listener(
        protocol: v1::ListenerProtocol,
        cidrs: &[&str],
    ) -> Result<ListenerRecord, InvalidField> {
        let cidrs = cidrs.iter().map(|&cidr| cidr.to_owned()).collect();
        let spec = ListenerSpec {
            protocol: protocol.into(),
            protocol_port: Some(53),
            proxy_protocol_from: Some(Cidrs { cidrs }),
            ..ListenerSpec::default()
        };
        listener(&spec, None, OPERATOR)
    }

    #[test]
    fn udp_pool_has_its_own_defaults() {
        let monitored =
            PoolSpec { health_monitor: Some(HealthMonitorSpec::default()), ..PoolSpec::default() };
        let record = create_pool(v1::PoolProtocol::Udp, monitored.clone()).unwrap();
        assert_eq!(
            (record.algorithm, record.monitor.unwrap().check),
            (Algorithm::SourceIpPort, CheckRecord::UdpConnect)
        );
        let record = create_pool(v1::PoolProtocol::Tcp, monitored).unwrap();
        assert_eq!(
            (record.algorithm, record.monitor.unwrap().check),
            (Algorithm::RoundRobin, CheckRecord::Tcp)
        );
        let kind = HealthMonitorType::UdpConnect.into();
        let monitor = HealthMonitorSpec { r#type: kind, ..HealthMonitorSpec::default() };
        let result = create_pool(
            v1::PoolProtocol::Tcp,
            PoolSpec { health_monitor: Some(monitor), ..PoolSpec::default() },
        );
        assert!(result.unwrap_err().to_string().starts_with("type: "));
    }

    #[test]
    fn proxy_protocol_is_validated_and_rejected_for_udp() {
        let record = create_listener(v1::ListenerProtocol::Tcp, &["10.0.0.0/8", "fd00::1"]).unwrap();
        assert_eq!(record.proxies.len(), 2);
        let error = create_listener(v1::ListenerProtocol::Tcp, &["web"]).unwrap_err().to_string();
        assert!(error.starts_with("proxy_protocol_from: \"web\""), "{error}");
        assert!(create_listener(v1::ListenerProtocol::Tcp, &["::/0"; 251]).is_err());
        assert!(create_listener(v1::ListenerProtocol::Udp, &["::/0"]).is_err());
        assert!(create_listener(v1::ListenerProtocol::Prometheus, &["::/0"]).is_err());
        let spec_with =
            |proxy: v1::ProxyProtocol| PoolSpec { proxy_protocol: proxy.into(), ..PoolSpec::default() };
        assert!(create_pool(v1::PoolProtocol::Udp, spec_with(v1::ProxyProtocol::V2)).is_err());
        let record = create_pool(v1::PoolProtocol::Http, spec_with(v1::ProxyProtocol::V2)).unwrap();
        assert_eq!(record.proxy, Some(ProxyVersion::V2));
        assert_eq!(pool(&PoolSpec::default(), Some(record.clone())).unwrap().proxy, record.proxy);
        assert_eq!(pool(&spec_with(v1::ProxyProtocol::None), Some(record)).unwrap().proxy, None);
    }

    #[test]
    fn pool_protocol_must_match_listener() {
        let check =
            |pool_protocol, listener| ensure_compatible("default_pool", "web", pool_protocol, listener);
        assert!(check(PoolProtocol::Http, ListenerProtocol::Tcp).is_ok());
        assert!(check(PoolProtocol::H2, ListenerProtocol::TerminatedHttps).is_ok());
        let error = check(PoolProtocol::Tcp, ListenerProtocol::Http).unwrap_err().to_string();
        assert_eq!(error, "default_pool: \"web\" is not accepted; accepted: a pool of protocol HTTP or H2");
        assert!(check(PoolProtocol::Http, ListenerProtocol::Udp).is_err());
        assert!(check(PoolProtocol::Udp, ListenerProtocol::Tcp).is_err());
        assert!(check(PoolProtocol::Http, ListenerProtocol::Prometheus).is_err());
    }
}
