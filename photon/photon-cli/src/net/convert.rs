//! Converts arguments to PrismNET's API types.

use prismnet_proto::v1::AwaitVersionRequest;
use tonic::{Request, Status};

use crate::{
    connect::PrismNet,
    service::{Follows, Service, Translation},
};

pub(super) const WORDS: Translation = Translation {
    verb: "net",
    fields: &FIELDS,
    measures: &["physical_network", "port_security_enabled"],
    lists: &LISTS,
};

/// The API's fields, and what is typed for them.
const FIELDS: [(&str, &str); 40] = [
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
    // Of a port, or one that it may send from; or of an address group.
    ("address", "address"),
    ("addresses", "addresses"),
    ("removed_addresses", "addresses"),
    ("mac_address", "--mac"),
    ("security_groups", "--group"),
    ("allowed_addresses", "--allow-address"),
    ("port_security_enabled", "--port-security"),
    ("dns_name", "--dns-name"),
    // Of a binding.
    ("machine", "--machine"),
    ("path", "--namespace"),
    ("interface", "--interface"),
    ("device", "--tap"),
    ("user", "--user"),
    // Of a rule.
    ("port_range_min", "ports"),
    ("port_range_max", "ports"),
    ("external_network", "--external"),
    ("external_address", "--external-address"),
    ("snat", "--snat"),
];

/// How PrismNET begins to say that something is not there, and the command that shows what is.
const LISTS: [(&str, &str); 10] = [
    ("there is no project", "photon project list"),
    ("there is no subnet", "photon net subnet list"),
    ("there is no port", "photon net port list"),
    ("there is no security group", "photon net group list"),
    ("there is no rule", "photon net group show GROUP"),
    ("there is no address group", "photon net address-group list"),
    ("there is no router", "photon net router list"),
    ("there is no floating IP", "photon net floating-ip list"),
    ("there is no node", "photon net machine list"),
    // A network, or something that only newer versions have.
    ("", "photon net list"),
];

impl Service for PrismNet {
    const WORDS: Translation = WORDS;

    fn request<T>(&self, message: T) -> Request<T> {
        // That of the client itself.
        Self::request(self, message)
    }
}

impl Follows for PrismNet {
    async fn behind(&self, version: u64, wait_ms: u32) -> Result<Vec<String>, Status> {
        let request = self.request(AwaitVersionRequest { version, wait_ms });
        Ok(self.machines().await_version(request).await?.into_inner().waiting_for)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_is_not_there_nobody_looks_for_it_in_dns() {
        let told = |message: &str| WORDS.explain(Status::not_found(message)).message().to_owned();
        assert_eq!(told("there is no port \"wbe\""), "there is no port \"wbe\"; see photon net port list");
        assert_eq!(told("there is no external network"), "there is no external network; see photon net list");
    }

    #[test]
    fn refusals_name_what_was_typed() {
        let refused = Status::invalid_argument(
            "vlan_id: 7 is not accepted; accepted: nothing without physical_network",
        );
        let told = WORDS.explain(refused);
        assert_eq!(told.message(), "--vlan: 7 is not accepted; accepted: nothing without --physical");
    }
}
