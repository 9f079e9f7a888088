//! Checks requests against the node that answers them, so that an obvious mistake fails at once.

use std::{collections::BTreeSet, fs, sync::Arc};

use nix::net::if_::if_nametoindex;
use prismnet_proto::v1::{NodeForward, PortForwards, SubnetSpec, Texts};
use tonic::Status;
use uuid::Uuid;

use super::Api;
use crate::{
    editor::EditError,
    metadata::{
        keys::Kind,
        records::{ForwardRecord, LanRecord, PortRecord},
    },
    spec::{self, InvalidField, quoted},
};

/// The states of a listening TCP socket and of an unconnected UDP socket in `/proc/net`.
const LISTENERS: [(u8, &str, &str); 4] =
    [(6, "tcp", "0A"), (6, "tcp6", "0A"), (17, "udp", "07"), (17, "udp6", "07")];
/// Clients bind UDP sockets to ports from here on, and only briefly.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;

impl Api {
    /// Rejects unknown nodes, and an interface that this node lacks. Other nodes report theirs.
    pub(super) async fn check_lan_interfaces(&self, entries: &Texts) -> Result<(), Status> {
        self.lan_networks.require("a LAN network").await?;
        let lan = spec::lan_interfaces(entries, None).map_err(EditError::from)?;
        let nodes = self.nodes.all().await.map_err(EditError::from)?;
        let invalid = |value: &str, accepted: String| {
            EditError::from(InvalidField::new("lan_interfaces", quoted(value), accepted))
        };
        let is_known = |node: &String| nodes.contains_key(node) || self.local_node.as_ref() == Some(node);
        if let Some(node) = lan.nodes.keys().find(|node| !is_known(node)) {
            return Err(invalid(
                node,
                "a node that runs PrismNET; see photon node list --service net".to_owned(),
            )
            .into());
        }
        let Some(node) = &self.local_node else { return Ok(()) };
        match lan
            .interface_of(node)
            .filter(|name| *name != LanRecord::UPLINK && if_nametoindex(*name).is_err())
        {
            Some(name) => Err(invalid(name, format!("an interface that node {node} has")).into()),
            None => Ok(()),
        }
    }

    pub(super) async fn check_subnet_level(&self, spec: &SubnetSpec) -> Result<(), Status> {
        if spec.routed() {
            self.lan_networks.require("a routed subnet").await?;
        }
        Ok(())
    }

    /// Lists the forwarded ports of `node`, if that is this one. FiberLB reports the listeners that they hide.
    pub(super) async fn forwards_of(&self, node: &str) -> Result<Vec<NodeForward>, EditError> {
        let mut forwards = Vec::new();
        let data_plane = self.data_plane.as_ref().filter(|_| self.local_node.as_deref() == Some(node));
        let Some(plan) = data_plane.map(|local| Arc::clone(&local.plans.borrow())) else {
            return Ok(forwards);
        };
        let guests: Vec<Uuid> =
            plan.plugs().filter(|(_, plug)| !plug.forwards.is_empty()).map(|(id, _)| id).collect();
        for id in guests {
            let Some(project) = plan.projects.get(&id) else { continue };
            let record = match self.editor.object::<PortRecord>(Kind::Port, project, id).await {
                Err(EditError::Missing { .. }) => continue,
                result => result?.record,
            };
            forwards.extend(record.forwards.iter().map(|forward| NodeForward {
                protocol: forward.protocol.into(),
                first_port: forward.first_port.into(),
                last_port: forward.last_port.into(),
                project_id: project.to_string(),
                port_id: id.to_string(),
                port_name: record.name.clone(),
            }));
        }
        Ok(forwards)
    }

    /// Rejects an added port on which this node listens, such as that of SSH or of a load balancer. `existing` is
    /// the project and ID of the network port, unless it is new.
    pub(super) async fn check_forwards(
        &self,
        requested: &PortForwards,
        existing: Option<(&str, Uuid)>,
    ) -> Result<(), Status> {
        if requested.forwards.is_empty() {
            return Ok(());
        }
        self.lan_networks.require("port forwarding").await?;
        let forwards = spec::forwards(requested).map_err(EditError::from)?;
        let current: Vec<ForwardRecord> = match existing {
            Some((project, id)) => {
                self.editor.object::<PortRecord>(Kind::Port, project, id).await?.record.forwards
            }
            None => Vec::new(),
        };
        for (protocol, file, state) in LISTENERS {
            // The kernel may have no IPv6.
            let table = fs::read_to_string(format!("/proc/net/{file}")).unwrap_or_default();
            let ports = listening_ports(&table, state).into_iter();
            for port in ports.filter(|port| file.starts_with("tcp") || *port < FIRST_EPHEMERAL_PORT) {
                let has_port = |forward: &&ForwardRecord| {
                    forward.protocol == protocol && forward.ports().contains(&port)
                };
                if let Some(forward) = forwards.iter().find(has_port)
                    && !current.iter().any(|forward| has_port(&forward))
                {
                    let accepted = format!("other ports; the node itself listens on {port}");
                    return Err(EditError::from(InvalidField::new("forwards", forward, accepted)).into());
                }
            }
        }
        Ok(())
    }
}

/// Returns the local ports of the sockets in `state`, except for those on IPv4 and IPv6 loopback.
fn listening_ports(table: &str, state: &str) -> BTreeSet<u16> {
    let port_of = |line: &str| {
        let columns: Vec<&str> = line.split_whitespace().take(4).collect();
        let [_, local, _, line_state] = columns[..] else { return None };
        let (address, port) = local.split_once(':')?;
        // The address is in words of the host's byte order.
        let is_loopback = match u32::from_str_radix(address.get(address.len().checked_sub(8)?..)?, 16)
            .ok()?
            .to_ne_bytes()
        {
            [127, ..] => address.len() == 8,
            last_word => last_word == [0, 0, 0, 1] && address.bytes().take(24).all(|digit| digit == b'0'),
        };
        u16::from_str_radix(port, 16).ok().filter(|_| line_state == state && !is_loopback)
    };
    table.lines().filter_map(port_of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_connected_sockets_hold_no_port() {
        let table = "  sl  local_address rem_address   st
   0: 00000000:0016 00000000:0000 0A 00000000:00000000
   1: 0100007F:0019 00000000:0000 0A 00000000:00000000
   2: 0A01A8C0:0050 1401A8C0:9C40 01 00000000:00000000
   3: 00000000000000000000000000000000:01BB 00000000000000000000000000000000:0000 0A
   4: 00000000000000000000000001000000:0277 00000000000000000000000000000000:0000 0A";
        assert_eq!(listening_ports(table, "0A"), [22, 443].into());
    }
}
