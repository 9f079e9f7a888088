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

/// A change to the addresses of a LAN port. It does nothing if its premise no longer holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum LanAddressChange {
    /// Records what `node` has seen of the guest, if the port is still attached there.
    Publish { port: Uuid, node: String, addresses: BTreeSet<IpAddr>, is_stopped: bool },
    /// Takes an address from a port whose guest is off the LAN, or is still on `failed_node`.
    Yield { port: Uuid, address: IpAddr, failed_node: Option<String> },
}

impl LanAddressChange {
    pub(crate) fn port(&self) -> Uuid {
        let (Self::Publish { port, .. } | Self::Yield { port, .. }) = self;
        *port
    }
}

impl Change for LanAddressChange {
    type Output = ();

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let (version, before): (_, PortRecord) = transaction.object(Kind::Port, self.port()).await?;
        let is_on = |node: &String| before.binding.as_ref().is_some_and(|binding| binding.machine == *node);
        let mut record = before.clone();
        match self {
            Self::Publish { node, addresses, is_stopped, .. } if is_on(node) => {
                let (routable, link_local): (BTreeSet<_>, _) =
                    addresses.iter().partition(|address| is_routable(**address));
                record.addresses.clear();
                for address in routable {
                    let address = FixedAddress { subnet: before.network, address };
                    transaction.ensure_free(address, &before.addresses).await?;
                    record.addresses.push(address);
                }
                record.link_local = link_local;
                record.is_stopped = *is_stopped;
            }
            Self::Yield { address, failed_node, .. }
                if before.is_off_lan() || failed_node.as_ref().is_some_and(is_on) =>
            {
                record.addresses.retain(|fixed| fixed.address != *address);
                record.link_local.remove(address);
            }
            Self::Publish { .. } | Self::Yield { .. } => {}
        }
        if record == before {
            return Ok(());
        }
        transaction.change_port(self.port(), (version, &before), &record).await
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
