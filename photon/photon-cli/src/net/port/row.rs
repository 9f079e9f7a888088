//! Table and JSON output for ports. The JSON uses the API's field names.

use photon_runtime::output::Row;
use prismnet_proto::v1::{AllowedAddress, Binding, FixedIp, NamespacePlace, Port, TapPlace, binding::Place};
use serde::Serialize;

use crate::{
    convention::json,
    net::names::Names,
    selection::list::ProjectRow,
    service::{change::state, name_or_id},
};

/// The directory in which `ip netns` keeps network namespaces.
const NETNS_DIR: &str = "/run/netns/";
/// The `device_owner` prefix of ports that belong to routers and floating IPs.
pub(in crate::net) const NETWORK_OWNER_PREFIX: &str = "network:";

#[derive(Debug, Serialize)]
struct FixedIpRow {
    subnet_id: String,
    address: String,
}

#[derive(Debug, Serialize)]
struct AllowedAddressRow {
    address: String,
    mac_address: String,
}

/// The node and the namespace or TAP device that a port is attached to.
#[derive(Debug, Serialize)]
struct BindingRow {
    #[serde(flatten, serialize_with = "json::node")]
    machine: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<NamespaceRow>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tap: Option<TapRow>,
}

#[derive(Debug, Serialize)]
struct NamespaceRow {
    path: String,
    interface: String,
}

#[derive(Debug, Serialize)]
struct TapRow {
    device: String,
    user: u32,
}

impl From<Binding> for BindingRow {
    fn from(Binding { machine: node, place }: Binding) -> Self {
        let (namespace, tap) = match place {
            Some(Place::Namespace(NamespacePlace { path, interface })) => {
                (Some(NamespaceRow { path, interface }), None)
            }
            Some(Place::Tap(TapPlace { device, user })) => (None, Some(TapRow { device, user })),
            None => (None, None),
        };
        Self { machine: node, namespace, tap }
    }
}

impl BindingRow {
    /// Formats the binding for a table, e.g. `web (eth0) on host-1`.
    fn describe(&self) -> String {
        let place = match (&self.namespace, &self.tap) {
            (Some(NamespaceRow { path, interface }), _) => {
                format!("{} ({interface})", path.strip_prefix(NETNS_DIR).unwrap_or(path))
            }
            (None, Some(TapRow { device, .. })) => device.clone(),
            (None, None) => String::new(),
        };
        if place.is_empty() { self.machine.clone() } else { format!("{place} on {}", self.machine) }
    }
}

/// Output row for a port.
#[derive(Debug, Serialize)]
pub(in crate::net) struct PortRow {
    id: String,
    project_id: String,
    network_id: String,
    /// The network's name, for table output.
    #[serde(skip)]
    network: String,
    name: String,
    description: String,
    admin_state_up: bool,
    mac_address: String,
    fixed_ips: Vec<FixedIpRow>,
    security_group_ids: Vec<String>,
    /// The security groups' names, for table output.
    #[serde(skip)]
    groups: String,
    allowed_addresses: Vec<AllowedAddressRow>,
    port_security_enabled: bool,
    device_id: String,
    device_owner: String,
    owner: String,
    used_by: String,
    binding: Option<BindingRow>,
    dns_name: String,
    bandwidth_mbps: u32,
    dhcp_server: bool,
    version: u64,
    created_unix_ms: i64,
    updated_unix_ms: i64,
    updated_by: String,
}

impl PortRow {
    pub(in crate::net) fn new(port: Port, networks: &Names, groups: &Names) -> Self {
        let fixed_ip = |FixedIp { subnet_id, address }: FixedIp| FixedIpRow { subnet_id, address };
        let allowed_address = |AllowedAddress { address, mac_address }: AllowedAddress| AllowedAddressRow {
            address,
            mac_address,
        };
        Self {
            network: networks.name_or_id(&port.network_id),
            groups: groups.join_names(&port.security_group_ids),
            id: port.id,
            project_id: port.project_id,
            network_id: port.network_id,
            name: port.name,
            description: port.description,
            admin_state_up: port.admin_state_up,
            mac_address: port.mac_address,
            fixed_ips: port.fixed_ips.into_iter().map(fixed_ip).collect(),
            security_group_ids: port.security_group_ids,
            allowed_addresses: port.allowed_addresses.into_iter().map(allowed_address).collect(),
            port_security_enabled: port.port_security_enabled,
            device_id: port.device_id,
            device_owner: port.device_owner,
            owner: port.owner,
            used_by: port.used_by,
            binding: port.binding.map(BindingRow::from),
            dns_name: port.dns_name,
            bandwidth_mbps: port.bandwidth_mbps,
            dhcp_server: port.dhcp_server,
            version: port.version,
            created_unix_ms: port.created_unix_ms,
            updated_unix_ms: port.updated_unix_ms,
            updated_by: port.updated_by,
        }
    }

    pub(in crate::net) fn display_name(&self) -> String {
        name_or_id(&self.name, &self.id)
    }

    /// Returns the fixed IPs, separated by commas.
    pub(in crate::net) fn addresses(&self) -> String {
        let addresses = self.fixed_ips.iter().map(|fixed_ip| fixed_ip.address.as_str());
        addresses.collect::<Vec<_>>().join(", ")
    }

    /// Describes the port's owner or user, and where it is attached.
    fn attachment(&self) -> String {
        let binding = self.binding.as_ref().map(BindingRow::describe).unwrap_or_default();
        let parts = [self.owner.as_str(), &self.used_by, &binding];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
    }

    /// Whether this is a user port that is not attached.
    pub(in crate::net) fn is_detached(&self) -> bool {
        let is_held = !self.owner.is_empty() || !self.used_by.is_empty();
        self.binding.is_none() && !is_held && !self.is_network_owned()
    }

    /// Whether the port belongs to a router or a floating IP. Such ports cannot be attached.
    pub(in crate::net) fn is_network_owned(&self) -> bool {
        self.device_owner.starts_with(NETWORK_OWNER_PREFIX)
    }
}

impl ProjectRow for PortRow {
    fn project_id(&self) -> &str {
        &self.project_id
    }
}

impl Row for PortRow {
    const COLUMNS: &'static [&'static str] =
        &["PORT", "NETWORK", "ADDRESSES", "MAC ADDRESS", "GROUPS", "ATTACHED TO", "STATE"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.display_name(),
            self.network.clone(),
            self.addresses(),
            self.mac_address.clone(),
            self.groups.clone(),
            self.attachment(),
            state(self.admin_state_up),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_shows_binding() {
        let place = NamespacePlace { path: "/run/netns/web".to_owned(), interface: "eth0".to_owned() };
        let binding = Binding { machine: "host-1".to_owned(), place: Some(Place::Namespace(place)) };
        let port = Port {
            id: "p".to_owned(),
            network_id: "n".to_owned(),
            fixed_ips: vec![FixedIp { subnet_id: "s".to_owned(), address: "10.0.0.5".to_owned() }],
            security_group_ids: vec!["g".to_owned()],
            admin_state_up: true,
            binding: Some(binding),
            ..Port::default()
        };
        let names = [("n", "shop"), ("g", "default")].map(|(id, name)| (id.to_owned(), name.to_owned()));
        let names: Names = names.into_iter().collect();
        let row = PortRow::new(port, &names, &names);
        assert_eq!(row.cells(), ["p", "shop", "10.0.0.5", "", "default", "web (eth0) on host-1", "on"]);
        assert_eq!(serde_json::to_value(&row).unwrap()["binding"]["namespace"]["interface"], "eth0");
    }
}
