//! Selects the listeners that the kernel can balance, and derives their configuration. Pure.

use std::net::SocketAddr;

use fiberlb_xdp::{Service, Transport};

use crate::{
    metadata::records::KernelPath,
    plan::{Listener, Target},
};

/// Returns the XDP configuration of a TCP or UDP listener, or the reason why it must use the userspace path.
/// `is_floating` means that the address can fail over to this node with its existing connections.
///
/// Clients are hashed by address and port regardless of the pool's algorithm, because with round robin two
/// nodes would choose different members.
pub(super) fn service(
    listen_address: SocketAddr,
    listener: &Listener,
    is_floating: bool,
) -> Result<Service, &'static str> {
    let Some((path, pool)) = listener.kernel_path.zip(listener.pool.as_ref()) else {
        return Err("it has no pool");
    };
    let members: Vec<Target> = pool.members.members().map(|(member, _)| member.target.clone()).collect();
    let is_direct = path == KernelPath::Direct;
    let exclusions = [
        (listen_address.ip().is_unspecified(), "the load balancer has no address of its own"),
        (
            prismnet_proto::hosts::alias_interface(listen_address.ip()).is_some()
                || members.iter().any(|member| member.interface.is_some()),
            "it or its members are in a subnet",
        ),
        (
            listener.connections_max > 0 || listener.handling.access.is_some(),
            "it has client limits or an allowlist",
        ),
        (!listener.proxies.is_empty(), "it accepts the PROXY protocol"),
        (members.iter().any(|member| member.proxy.is_some()), "its members expect the PROXY protocol"),
        (
            members.iter().any(|member| member.address.is_ipv4() != listen_address.is_ipv4()),
            "the load balancer and its members have addresses of different families",
        ),
        (
            is_direct && members.iter().any(|member| member.address.port() != listen_address.port()),
            "direct server return requires members on the listener's port",
        ),
    ];
    if let Some((_, reason)) = exclusions.into_iter().find(|(applies, _)| *applies) {
        return Err(reason);
    }
    Ok(Service {
        at: listen_address,
        transport: if listener.is_tcp { Transport::Tcp } else { Transport::Udp },
        is_by_address: pool.members.is_by_address(),
        is_direct,
        adopts: is_floating,
        silence: listener.client_data_timeout.min(listener.member_data_timeout),
    })
}

#[cfg(test)]
mod tests {
    use metadata_store::Version;
    use photon_records::DesiredState as _;
    use uuid::Uuid;

    use super::*;
    use crate::{
        desired_state::DesiredState,
        metadata::{
            keys::{self, Kind},
            records::{BalancerRecord, ListenerProtocol, ListenerRecord, PoolProtocol, PoolRecord},
        },
        plan::{Plan, examples},
    };

    /// Derives the service for a UDP listener on port 53 with one member, after applying `change` to the
    /// listener.
    fn udp_service(
        address: Option<&str>,
        change: impl Fn(&mut ListenerRecord),
    ) -> Result<Service, &'static str> {
        let balancer = Uuid::now_v7();
        let pool = Uuid::now_v7();
        let mut desired = DesiredState { version: Version(7), ..DesiredState::default() };
        let address = address.map(|address| address.parse().unwrap());
        desired.balancers.insert(balancer, BalancerRecord { address, ..examples::balancer() });
        let record = PoolRecord { protocol: PoolProtocol::Udp, ..examples::pool(balancer) };
        desired.put(&keys::object(Kind::Pool, "shop", pool), &metadata_store::encode(&record).unwrap());
        let member = keys::member("shop", pool, "10.0.0.5:5353".parse().unwrap());
        desired.put(&member, &metadata_store::encode(&examples::member()).unwrap());
        let mut listener = ListenerRecord {
            protocol: ListenerProtocol::Udp,
            kernel_path: Some(KernelPath::Nat),
            ..examples::listener(balancer, 53, Some(pool))
        };
        change(&mut listener);
        let key = keys::object(Kind::Listener, "shop", Uuid::now_v7());
        desired.put(&key, &metadata_store::encode(&listener).unwrap());
        let plan = Plan::default().next(&desired);
        let (listen_address, listener) = plan.udp_listeners.first_key_value().unwrap();
        service(*listen_address, listener, false)
    }

    #[test]
    fn only_eligible_listeners_use_kernel_path() {
        let service = udp_service(Some("10.0.0.100"), |_| {}).unwrap();
        assert_eq!(service.at, "10.0.0.100:53".parse::<SocketAddr>().unwrap());
        assert_eq!(service.transport, Transport::Udp);
        assert!(!service.is_by_address && !service.is_direct && !service.adopts);
        let rejection = |address, change: fn(&mut ListenerRecord)| udp_service(address, change).unwrap_err();
        assert!(rejection(None, |_| {}).ends_with("no address of its own"));
        assert!(rejection(Some("fd00::9"), |_| {}).ends_with("different families"));
        let vip = Some("10.0.0.100");
        assert!(rejection(vip, |listener| listener.connections_max = 5).contains("client limits"));
        assert!(
            rejection(vip, |listener| listener.kernel_path = Some(KernelPath::Direct))
                .ends_with("the listener's port")
        );
        assert!(rejection(vip, |listener| listener.pool = None).ends_with("no pool"));
    }
}
