//! `photon vm forward`: forwards a node port to a guest, using a load balancer with one member.

use std::net::IpAddr;

use anyhow::Result;
use clap::Args;
use fiberlb_proto::v1::{ListenerSpec, LoadBalancerSpec, PoolSpec};
use photon_runtime::output::remark;

use super::{
    Session, balancer,
    change::Wait,
    https::Protocol,
    parse::{self, Port},
    target::{self, Target},
    transport,
};

/// Arguments of `photon vm forward`.
#[derive(Debug, Args)]
pub(crate) struct Forward {
    /// Instance name or ID.
    instance: String,
    /// Node port and guest port, e.g. 2222:22 or 5353:53/udp. A single number sets both.
    #[arg(value_name = "PORT[:GUEST_PORT][/udp]", value_parser = mapping)]
    ports: (Port, u16),
    /// Listen only on this address. Default: all addresses of every node.
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    #[command(flatten)]
    wait: Wait,
}

const SSH_PORT: u16 = 22;
/// An idle SSH session or database connection stays open for a day.
const IDLE_TIMEOUT_MS: u64 = 24 * 60 * 60 * 1_000;

fn mapping(text: &str) -> Result<(Port, u16), String> {
    let (numbers, transport) = text.split_once('/').unwrap_or((text, "tcp"));
    let (node_port, guest_port) = numbers.split_once(':').unwrap_or((numbers, numbers));
    match (parse::port(&format!("{node_port}/{transport}")), parse::port(guest_port)) {
        (Ok(node_port @ Port { protocol: Some(Protocol::Tcp | Protocol::Udp), .. }), Ok(guest_port)) => {
            Ok((node_port, guest_port.number))
        }
        _ => Err("expected ports from 1 to 65535, such as 8080, 2222:22 or 5353:53/udp".to_owned()),
    }
}

/// Creates the forwarding load balancer.
pub(crate) async fn run(args: Forward, session: &Session) -> Result<()> {
    let Forward { instance, ports: (node_port, guest_port), address, wait } = args;
    let name = node_port.listener_name(&instance);
    let idle_ms = (!node_port.is_udp()).then_some(IDLE_TIMEOUT_MS);
    let listener = ListenerSpec {
        name: Some(name.clone()),
        protocol: Protocol::to_proto(node_port.protocol),
        timeout_client_data_ms: idle_ms,
        timeout_member_data_ms: idle_ms,
        ..transport::listener_spec(node_port, &name, &[node_port])
    };
    let pool =
        PoolSpec { name: Some(name.clone()), ..target::pool(&[Target::Instance(instance, guest_port)]) };
    let spec = LoadBalancerSpec {
        name: Some(name.clone()),
        vip_address: address.map(|address| address.to_string()),
        listeners: vec![listener],
        pools: transport::pool_specs(pool, None, &[node_port]),
        ..LoadBalancerSpec::default()
    };
    balancer::submit(spec, false, wait, session).await?;
    if guest_port == SSH_PORT && !node_port.is_udp() {
        remark(
            "warning: the guest sees all clients at the node's address, so OpenSSH may lock everyone out, \
             including `photon vm ssh`, after a stranger's failed logins; `photon net forward` avoids that",
        );
    }
    remark(&format!("to stop forwarding: {}", session.command(&["delete", &name, "--cascade"])));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_docker_style_port_mappings() {
        let read =
            |text| mapping(text).ok().map(|(node_port, guest_port)| format!("{node_port} {guest_port}"));
        assert_eq!(read("8080").unwrap(), "8080 8080");
        assert_eq!(read("2222:22/tcp").unwrap(), "2222 22");
        assert_eq!(read("5353:53/UDP").unwrap(), "5353/udp 53");
        for text in ["", "0:22", "22:", "1:2:3", "80/http", "53/udp:53"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
