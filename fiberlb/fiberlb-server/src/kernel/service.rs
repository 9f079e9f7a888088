//! Selects the listeners that the kernel can balance, and derives their configuration. Pure.

use std::net::SocketAddr;

use fiberlb_xdp::{Service, Transport};

use crate::{
    metadata::records::KernelPath,
    plan::{Listener, Target},
};

/// What the program is told of a listener of TCP or UDP; or why its packets go by the ordinary path. An address that `floats` may come here from
/// another machine, with the connections that it has.
///
/// Clients are spread by their addresses and ports, whatever the pool says: with turns, two machines would come to different members.
pub(super) fn service(at: SocketAddr, listener: &Listener, floats: bool) -> Result<Service, &'static str> {
    let Some((path, pool)) = listener.kernel_path.zip(listener.pool.as_ref()) else {
        return Err("it has no pool");
    };
    let members: Vec<Target> = pool.members.members().map(|(member, _)| member.target.clone()).collect();
    let is_direct = path == KernelPath::Direct;
    let obstacles = [
        (at.ip().is_unspecified(), "the load balancer has no address of its own"),
        (
            prismnet_proto::hosts::alias_interface(at.ip()).is_some()
                || members.iter().any(|member| member.interface.is_some()),
            "it or its members are in a subnet",
        ),
        (
            listener.connections_max > 0 || listener.handling.entry.is_some(),
            "it has client limits or an allowlist",
        ),
        (!listener.proxies.is_empty(), "it accepts the PROXY protocol"),
        (members.iter().any(|member| member.proxy.is_some()), "its members expect the PROXY protocol"),
        (
            members.iter().any(|member| member.address.is_ipv4() != at.is_ipv4()),
            "the load balancer and its members have addresses of different families",
        ),
        (
            is_direct && members.iter().any(|member| member.address.port() != at.port()),
            "direct server return requires members on the listener's port",
        ),
    ];
    if let Some((_, why)) = obstacles.into_iter().find(|(is_there, _)| *is_there) {
        return Err(why);
    }
    Ok(Service {
        at,
        transport: if listener.is_tcp { Transport::Tcp } else { Transport::Udp },
        is_by_address: pool.members.is_by_address(),
        is_direct,
        adopts: floats,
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

    /// What is made of a listener of UDP at port 53 with a member there.
    fn made(address: Option<&str>, change: impl Fn(&mut ListenerRecord)) -> Result<Service, &'static str> {
        let (balancer, pool) = (Uuid::now_v7(), Uuid::now_v7());
        let mut wanted = DesiredState { version: Version(7), ..DesiredState::default() };
        let address = address.map(|address| address.parse().unwrap());
        wanted.balancers.insert(balancer, BalancerRecord { address, ..examples::balancer() });
        let record = PoolRecord { protocol: PoolProtocol::Udp, ..examples::pool(balancer) };
        wanted.put(&keys::object(Kind::Pool, "shop", pool), &metadata_store::encode(&record).unwrap());
        let member = keys::member("shop", pool, "10.0.0.5:5353".parse().unwrap());
        wanted.put(&member, &metadata_store::encode(&examples::member()).unwrap());
        let mut listener = ListenerRecord {
            protocol: ListenerProtocol::Udp,
            kernel_path: Some(KernelPath::Nat),
            ..examples::listener(balancer, 53, Some(pool))
        };
        change(&mut listener);
        let key = keys::object(Kind::Listener, "shop", Uuid::now_v7());
        wanted.put(&key, &metadata_store::encode(&listener).unwrap());
        let plan = Plan::default().next(&wanted);
        let (at, listener) = plan.datagrams.first_key_value().unwrap();
        service(*at, listener, false)
    }

    #[test]
    fn kernel_balances_what_needs_no_look_at_clients() {
        let service = made(Some("10.0.0.100"), |_| {}).unwrap();
        assert_eq!((service.at, service.transport), ("10.0.0.100:53".parse().unwrap(), Transport::Udp));
        assert!(!service.is_by_address && !service.is_direct && !service.adopts);
        let refused = |address, change: fn(&mut ListenerRecord)| made(address, change).unwrap_err();
        assert!(refused(None, |_| {}).ends_with("no address of its own"));
        assert!(refused(Some("fd00::9"), |_| {}).ends_with("different families"));
        let own = Some("10.0.0.100");
        assert!(refused(own, |listener| listener.connections_max = 5).contains("client limits"));
        assert!(
            refused(own, |listener| listener.kernel_path = Some(KernelPath::Direct))
                .ends_with("the listener's port")
        );
        assert!(refused(own, |listener| listener.pool = None).ends_with("no pool"));
    }
}
