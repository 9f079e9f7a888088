//! Interfaces in LAN networks, whose addresses come from the LAN after the guest has booted.

use std::{
    collections::{BTreeSet, HashMap},
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use plasmavmc_proto::v1::Instance;
use tokio::time::timeout;

use super::Networks;

/// The only address in the record of such an interface. It makes the guest use DHCP, and is never shown.
pub(crate) const FROM_LAN: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
/// Without an answer in this time, instances are shown without these addresses.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

impl Networks {
    /// Fills in the current addresses of the interfaces that have none of their own.
    pub(crate) async fn add_lan_addresses(&self, instances: &mut [Instance]) {
        let lacks_addresses =
            |instance: &&Instance| instance.interfaces.iter().any(|nic| nic.addresses.is_empty());
        let projects: BTreeSet<&str> =
            instances.iter().filter(lacks_addresses).map(|instance| instance.project_id.as_str()).collect();
        let mut addresses = HashMap::new();
        let lookup = async {
            for project in projects {
                let ports = self.list_ports(project).await?;
                addresses.extend(ports.into_iter().map(|port| (port.id, port.fixed_ips)));
            }
            Ok::<_, tonic::Status>(())
        };
        if !matches!(timeout(LOOKUP_TIMEOUT, lookup).await, Ok(Ok(()))) {
            tracing::debug!("could not read the addresses of LAN interfaces from PrismNET");
        }
        let interfaces = instances.iter_mut().flat_map(|instance| &mut instance.interfaces);
        for nic in interfaces.filter(|nic| nic.addresses.is_empty()) {
            let current = addresses.remove(&nic.port_id).unwrap_or_default();
            nic.addresses = current.into_iter().map(|fixed_ip| fixed_ip.address).collect();
        }
    }
}
