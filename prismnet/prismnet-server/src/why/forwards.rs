//! Reachability through a port that a guest's node forwards.

use std::{collections::BTreeSet, net::IpAddr};

use uuid::Uuid;

use super::{Diagnosis, Probe, QueryLabels, TenantView, Traffic, add_placeholder};

impl TenantView {
    /// Diagnoses traffic from an external client. Returns `None` unless it is for a forwarded port of the
    /// guest, or if the guest has a floating IP.
    pub(super) fn diagnose_forward(
        &self,
        (client, id): (IpAddr, Uuid),
        labels: &QueryLabels,
    ) -> Option<Diagnosis> {
        let (protocol, number) = match labels.traffic {
            Traffic::Tcp(number) => (6, number),
            Traffic::Udp(number) => (17, number),
            Traffic::Ports(..) | Traffic::Ping => return None,
        };
        let port = self.desired.port(id).filter(|_| client.is_ipv4() && self.floating_ips(id).is_empty())?;
        port.forwards.iter().find(|forward| {
            let offset = number.checked_sub(forward.guest_port).map(usize::from);
            forward.protocol == protocol && offset.is_some_and(|offset| offset < forward.ports().len())
        })?;
        let vni = self.desired.networks.get(&port.network).filter(|network| network.has_nat)?.vni;
        let address = port.addresses.iter().map(|fixed| fixed.address).filter(IpAddr::is_ipv4).min()?;
        // The packet arrives with the client's own address, as if the client were in the guest's network.
        let mut fabric = self.fabric.clone();
        let sender = add_placeholder(fabric.networks.get_mut(&vni)?, vni, BTreeSet::from([client]));
        let probe = Probe::new(&fabric, sender, (client, address), labels.traffic)?;
        Some(self.build_diagnosis(&probe, self.evaluate(&probe, Some(id)), labels))
    }
}
