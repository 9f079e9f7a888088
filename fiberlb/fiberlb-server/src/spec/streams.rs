//! Validates listener and pool compatibility, and PROXY protocol settings.

use fiberlb_proto::v1::{self, Cidrs, PoolSpec};

use super::{Invalid, handling::cidrs, quoted};
use crate::{
    cidr::Cidr,
    metadata::records::{Algorithm, CheckRecord, ListenerProtocol, PoolProtocol},
    proxy_protocol::ProxyVersion,
};

/// Who gets the next request of a new pool. Datagrams have no connection that would keep them together, so their addresses do.
pub(super) fn usual_algorithm(protocol: PoolProtocol) -> Algorithm {
    if protocol == PoolProtocol::Udp { Algorithm::SourceIpPort } else { Algorithm::RoundRobin }
}

/// How members are checked if nobody says how.
pub(super) fn usual_check(protocol: PoolProtocol) -> CheckRecord {
    if protocol == PoolProtocol::Udp { CheckRecord::UdpConnect } else { CheckRecord::Tcp }
}

/// How members are told who the client is.
pub(super) fn introduction(
    spec: &PoolSpec,
    protocol: PoolProtocol,
    before: Option<ProxyVersion>,
) -> Result<Option<ProxyVersion>, Invalid> {
    let version = match v1::ProxyProtocol::try_from(spec.proxy_protocol) {
        Ok(v1::ProxyProtocol::Unspecified) => before,
        Ok(v1::ProxyProtocol::None) => None,
        Ok(v1::ProxyProtocol::V1) => Some(ProxyVersion::V1),
        Ok(v1::ProxyProtocol::V2) => Some(ProxyVersion::V2),
        Err(_unknown) => return Err(Invalid::new("proxy_protocol", spec.proxy_protocol, "NONE, V1 or V2")),
    };
    if version.is_some() && protocol == PoolProtocol::Udp {
        return Err(Invalid::new("proxy_protocol", "a version", "NONE for UDP pools"));
    }
    Ok(version)
}

/// Where a listener takes others for proxies.
pub(super) fn proxies(
    wanted: Option<&Cidrs>,
    protocol: ListenerProtocol,
    before: Vec<Cidr>,
) -> Result<Vec<Cidr>, Invalid> {
    const FIELD: &str = "proxy_protocol_from";
    let Some(wanted) = wanted else { return Ok(before) };
    if !wanted.cidrs.is_empty() && protocol == ListenerProtocol::Udp {
        let found = format!("a list of {}", wanted.cidrs.len());
        return Err(Invalid::new(FIELD, found, "no value on UDP listeners"));
    }
    // Which metrics are meant is known by where the client has connected, and a proxy may say anything of that.
    if !wanted.cidrs.is_empty() && protocol == ListenerProtocol::Prometheus {
        let found = format!("a list of {}", wanted.cidrs.len());
        return Err(Invalid::new(FIELD, found, "no value on PROMETHEUS listeners"));
    }
    cidrs(FIELD, &wanted.cidrs)
}

/// Refuses a pool that cannot answer what a listener takes.
pub(crate) fn ensure_fits(
    field: &str,
    pool: &str,
    speaks: PoolProtocol,
    listener: ListenerProtocol,
) -> Result<(), Invalid> {
    if listener.fits(speaks) {
        return Ok(());
    }
    let accepted = match listener {
        ListenerProtocol::Http | ListenerProtocol::TerminatedHttps => "a pool of protocol HTTP or H2",
        ListenerProtocol::Tcp => "a pool of protocol TCP, HTTP or H2",
        ListenerProtocol::Udp => "a pool of protocol UDP",
        ListenerProtocol::Prometheus => "no pool on PROMETHEUS listeners",
    };
    Err(Invalid::new(field, quoted(pool), accepted))
}

#[cfg(test)]
mod tests {
    use fiberlb_proto::v1::{HealthMonitorSpec, HealthMonitorType, ListenerSpec};

    use super::{
        super::{Reach, listener, pool},
        *,
    };
    use crate::metadata::records::{ListenerRecord, PoolRecord};

    const REACH: Reach<'static> = Reach { is_operator: true, reserved: &[] };

    fn pool_of(protocol: v1::PoolProtocol, change: PoolSpec) -> Result<PoolRecord, Invalid> {
        pool(&PoolSpec { protocol: protocol.into(), ..change }, None)
    }

    fn listener_of(protocol: v1::ListenerProtocol, cidrs: &[&str]) -> Result<ListenerRecord, Invalid> {
        let cidrs = cidrs.iter().map(|&cidr| cidr.to_owned()).collect();
        let spec = ListenerSpec {
            protocol: protocol.into(),
            protocol_port: Some(53),
            proxy_protocol_from: Some(Cidrs { cidrs }),
            ..ListenerSpec::default()
        };
        listener(&spec, None, REACH)
    }

    #[test]
    fn pool_of_datagrams_has_its_own_ways() {
        let checked = PoolSpec { health_monitor: Some(HealthMonitorSpec::default()), ..PoolSpec::default() };
        let made = pool_of(v1::PoolProtocol::Udp, checked.clone()).unwrap();
        assert_eq!(
            (made.algorithm, made.monitor.unwrap().check),
            (Algorithm::SourceIpPort, CheckRecord::UdpConnect)
        );
        let made = pool_of(v1::PoolProtocol::Tcp, checked).unwrap();
        assert_eq!((made.algorithm, made.monitor.unwrap().check), (Algorithm::RoundRobin, CheckRecord::Tcp));
        let kind = HealthMonitorType::UdpConnect.into();
        let checked = HealthMonitorSpec { r#type: kind, ..HealthMonitorSpec::default() };
        let refused =
            pool_of(v1::PoolProtocol::Tcp, PoolSpec { health_monitor: Some(checked), ..PoolSpec::default() });
        assert!(refused.unwrap_err().to_string().starts_with("type: "));
    }

    #[test]
    fn proxies_are_networks_and_know_no_datagrams() {
        let made = listener_of(v1::ListenerProtocol::Tcp, &["10.0.0.0/8", "fd00::1"]).unwrap();
        assert_eq!(made.proxies.len(), 2);
        let refused = listener_of(v1::ListenerProtocol::Tcp, &["web"]).unwrap_err().to_string();
        assert!(refused.starts_with("proxy_protocol_from: \"web\""), "{refused}");
        assert!(listener_of(v1::ListenerProtocol::Tcp, &["::/0"; 251]).is_err());
        assert!(listener_of(v1::ListenerProtocol::Udp, &["::/0"]).is_err());
        assert!(listener_of(v1::ListenerProtocol::Prometheus, &["::/0"]).is_err());
        let told =
            |proxy: v1::ProxyProtocol| PoolSpec { proxy_protocol: proxy.into(), ..PoolSpec::default() };
        assert!(pool_of(v1::PoolProtocol::Udp, told(v1::ProxyProtocol::V2)).is_err());
        let made = pool_of(v1::PoolProtocol::Http, told(v1::ProxyProtocol::V2)).unwrap();
        assert_eq!(made.proxy, Some(ProxyVersion::V2));
        assert_eq!(pool(&PoolSpec::default(), Some(made.clone())).unwrap().proxy, made.proxy);
        assert_eq!(pool(&told(v1::ProxyProtocol::None), Some(made)).unwrap().proxy, None);
    }

    #[test]
    fn listener_has_a_pool_that_speaks_as_its_clients_do() {
        let fits = |speaks, listener| ensure_fits("default_pool", "web", speaks, listener);
        assert!(fits(PoolProtocol::Http, ListenerProtocol::Tcp).is_ok());
        assert!(fits(PoolProtocol::H2, ListenerProtocol::TerminatedHttps).is_ok());
        let refused = fits(PoolProtocol::Tcp, ListenerProtocol::Http).unwrap_err().to_string();
        assert_eq!(refused, "default_pool: \"web\" is not accepted; accepted: a pool of protocol HTTP or H2");
        assert!(fits(PoolProtocol::Http, ListenerProtocol::Udp).is_err());
        assert!(fits(PoolProtocol::Udp, ListenerProtocol::Tcp).is_err());
        assert!(fits(PoolProtocol::Http, ListenerProtocol::Prometheus).is_err());
    }
}
