//! Changes that are special to LAN networks.

use std::{collections::BTreeSet, net::IpAddr};

use photon_addresses::link::is_routable;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::Kind,
        records::{FixedAddress, LanRecord, NetworkRecord, PortRecord},
    },
    spec::{InvalidField, name_or_id},
};

/// Records the addresses that a guest has from its LAN.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SetLanAddresses {
    pub(crate) port: Uuid,
    /// The node on which the port is attached, if any. Nothing changes if the port has moved since.
    pub(crate) node: Option<String>,
    pub(crate) addresses: BTreeSet<IpAddr>,
}

impl Change for SetLanAddresses {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, before): (_, PortRecord) = transaction.object(Kind::Port, self.port).await?;
        if before.binding.as_ref().map(|binding| &binding.machine) != self.node.as_ref() {
            return Ok(());
        }
        let (routable, link_local): (BTreeSet<_>, _) =
            self.addresses.iter().partition(|address| is_routable(**address));
        let mut addresses = Vec::new();
        for address in routable {
            let address = FixedAddress { subnet: before.network, address };
            transaction.ensure_free(address, &before.addresses).await?;
            addresses.push(address);
        }
        let record = PortRecord { addresses, link_local, ..before.clone() };
        if record == before {
            return Ok(());
        }
        transaction.change_port(self.port, (version, &before), &record).await
    }
}

impl Transaction<'_, '_> {
    /// Fails if another LAN network has the same interfaces and VLAN. Nodes report less obvious conflicts.
    pub(super) async fn ensure_lan_unused(&self, id: Uuid, lan: &LanRecord) -> Result<(), EditError> {
        let networks = self.others::<NetworkRecord>(Kind::Network, id).await?;
        match networks.iter().find(|other| other.record.lan.as_ref() == Some(lan)) {
            Some(other) => {
                let accepted = format!(
                    "an unused LAN; network {} is on this one",
                    name_or_id(&other.record.name, other.id)
                );
                Err(InvalidField::new("lan_interfaces", "this list", accepted).into())
            }
            None => Ok(()),
        }
    }
}

/// Rejects a subnet in a LAN network.
pub(super) fn ensure_may_have_subnets(network: &NetworkRecord) -> Result<(), InvalidField> {
    match network.lan {
        Some(_) => Err(InvalidField::new(
            "cidr",
            "a subnet",
            "none in a LAN network, whose router assigns the addresses",
        )),
        None => Ok(()),
    }
}
