//! Translates PrismNET's error messages into the CLI's terms, and implements the shared service traits for
//! its client.

use photon_client::interruptions::{self, Announcer};
use prismnet_proto::v1::AwaitVersionRequest;
use tonic::{Request, Status};

use crate::{
    connect::PrismNet,
    service::{Service, Translation, VersionedService},
};

pub(super) const TRANSLATION: Translation = Translation {
    subcommand: "net",
    fields: &FIELDS,
    referenced_fields: &["physical_network", "port_security_enabled"],
    list_hints: &LIST_HINTS,
};

/// Maps each API field to the corresponding CLI option or argument.
const FIELDS: [(&str, &str); 44] = [
    ("lan_interfaces", "--lan"),
    ("routed", "--routed"),
    ("dhcp_server", "--dhcp-server"),
    ("forwards", "ports"),
    ("nat", "--nat"),
    ("expected_version", "--if-version"),
    ("mtu", "--mtu"),
    ("shared", "--shared"),
    ("external", "--external"),
    ("physical_network", "--physical"),
    ("vlan_id", "--vlan"),
    ("dns_domain", "--dns-domain"),
    ("flow_records", "--flow-records"),
    ("cidr", "subnet"),
    ("gateway", "--gateway"),
    ("allocation_ranges", "--range"),
    ("first", "--range"),
    ("last", "--range"),
    ("dhcp", "--dhcp"),
    ("dns_servers", "--dns"),
    ("host_routes", "--route"),
    ("routes", "--route"),
    ("destination", "--route"),
    ("next_hop", "--route"),
    ("ipv6_mode", "--ipv6-mode"),
    ("fixed_ips", "--address"),
    // A port's fixed or allowed address, or the addresses of an address group.
    ("address", "address"),
    ("addresses", "addresses"),
    ("removed_addresses", "addresses"),
    ("mac_address", "--mac"),
    ("security_groups", "--group"),
    ("allowed_addresses", "--allow-address"),
    ("port_security_enabled", "--port-security"),
    ("dns_name", "--dns-name"),
    // Fields of a port binding.
    ("machine", "--node"),
    ("path", "--namespace"),
    ("interface", "--interface"),
    ("device", "--tap"),
    ("user", "--user"),
    // Fields of a security group rule.
    ("port_range_min", "ports"),
    ("port_range_max", "ports"),
    ("external_network", "--external"),
    ("external_address", "--external-address"),
    ("snat", "--snat"),
];

/// Maps each kind of resource to the command that lists it.
const LIST_HINTS: [(&str, &str); 10] = [
    ("project", "photon project list"),
    ("subnet", "photon net subnet list"),
    ("port", "photon net port list"),
    ("security_group", "photon net group list"),
    ("rule", "photon net group show GROUP"),
    ("address_group", "photon net address-group list"),
    ("router", "photon net router list"),
    ("floating_ip", "photon net floating-ip list"),
    ("node", "photon node list --service net"),
    ("network", "photon net list"),
];

impl Service for PrismNet {
    const TRANSLATION: Translation = TRANSLATION;
    const ASSESSOR: interruptions::Service = interruptions::Service::PrismNet;

    fn announcer(&self) -> &Announcer {
        &self.announcer
    }

    fn request<T>(&self, message: T) -> Request<T> {
        // Calls the inherent method, so this does not recurse.
        Self::request(self, message)
    }
}

impl VersionedService for PrismNet {
    async fn lagging_nodes(&self, version: u64, wait_ms: u32) -> Result<Vec<String>, Status> {
        let request = self.request(AwaitVersionRequest { version, wait_ms });
        Ok(self.nodes().await_version(request).await?.into_inner().waiting_for)
    }
}

#[cfg(test)]
mod tests {
    use photon_runtime::advice::{invalid_field, not_found};

    use super::*;

    #[test]
    fn not_found_suggests_list_command() {
        let status = TRANSLATION.explain(not_found("floating IP", "there is none"));
        assert_eq!(status.message(), "there is none; see photon net floating-ip list");
    }

    #[test]
    fn errors_name_cli_options() {
        let status =
            invalid_field("vlan_id", "7 is not accepted; accepted: nothing without physical_network");
        let translated = TRANSLATION.explain(status);
        assert_eq!(translated.message(), "--vlan: 7 is not accepted; accepted: nothing without --physical");
    }
}
