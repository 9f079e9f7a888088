//! Whom floating IPs are for: a port's address, and the router by which packets come and go.
//!
//! Which port and which router a floating IP needs is noted at both, and the project's record is written anew with it. So whoever takes one of them
//! away at the same time decides again.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use metadata_store::Version;
use prismnet_proto::v1::FloatingIpSpec;
use uuid::Uuid;

use super::{
    EditError,
    port_claims::ensure_free_hand,
    read::{all, keyed},
    transaction::Transaction,
};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{AddressOfPort, FloatingIpRecord, PortRecord, RouterRecord, TargetRecord},
    },
    spec::{self, Invalid, called},
};

/// A floating IP, its version and its record.
type Float = (Uuid, Version, FloatingIpRecord);

impl Transaction<'_, '_> {
    /// Notes in the record of a floating IP whom it is for after the change.
    pub(super) async fn aim(
        &mut self,
        id: Uuid,
        spec: &FloatingIpSpec,
        record: &mut FloatingIpRecord,
    ) -> Result<(), EditError> {
        let field = "fixed_address";
        let wanted = spec::given_address(field, spec.fixed_address.as_deref().unwrap_or_default())?;
        let before = record.target;
        let port = match (spec.port.as_deref(), before) {
            (None, Some(before)) if wanted.is_some() => Some(before.port),
            (None, _) if wanted.is_none() => return Ok(()),
            (None | Some(""), _) => None,
            (Some(named), _) => Some(self.id(Kind::Port, named).await?),
        };
        record.target = match (port, wanted) {
            (Some(port), wanted) => Some(self.target(id, record, port, wanted).await?),
            (None, Some(wanted)) => return Err(Invalid::new(field, wanted, "nothing without port").into()),
            (None, None) => None,
        };
        self.retarget(id, before, record.target)
    }

    /// Notes what a floating IP needs after the change.
    pub(super) fn retarget(
        &mut self,
        id: Uuid,
        before: Option<TargetRecord>,
        after: Option<TargetRecord>,
    ) -> Result<(), EditError> {
        if before != after {
            self.held.tie();
        }
        self.rebind((Kind::FloatingIp, id), &needs(before), &needs(after))
    }

    /// The address of a port that a floating IP can be for, and the router between them.
    async fn target(
        &mut self,
        id: Uuid,
        record: &FloatingIpRecord,
        port: Uuid,
        wanted: Option<IpAddr>,
    ) -> Result<TargetRecord, EditError> {
        let (version, found): (_, PortRecord) = self.object(Kind::Port, port).await?;
        ensure_free_hand(&found)?;
        self.keep_own(Kind::Port, port, version);
        let own = choose(&found, record.address, wanted)?;
        for (other, _, float) in self.floats(port).await? {
            let is_same = float.target.is_some_and(|target| target.address == own.address);
            if other != id && is_same && float.network == record.network {
                return Err(EditError::in_use(Kind::Port, Kind::FloatingIp.word(), other));
            }
        }
        let prefix = keys::all(Kind::Router, Some(self.project));
        let mut routers = all::<RouterRecord>(self.records.store(), &prefix).await?;
        routers.retain(|router| {
            let outside = router.record.outside.as_ref();
            let is_outside = outside.is_some_and(|outside| outside.network == record.network);
            is_outside && router.record.interfaces.contains_key(&own.subnet)
        });
        let Some(router) = routers.first() else {
            let network = self.network(record.network, |network| network.is_external).await?;
            let accepted = format!(
                "a port in a subnet that one of the project's routers connects with the external network {}; connect it first",
                called(&network.record.name, network.id)
            );
            return Err(Invalid::new("port", called(&found.name, port), accepted).into());
        };
        self.keep(Kind::Router, router);
        Ok(TargetRecord { port, address: own.address, router: router.id })
    }

    /// The floating IPs that need a port, or a router.
    async fn floats(&mut self, id: Uuid) -> Result<Vec<Float>, EditError> {
        let floats = keyed(self.records.store(), &keys::uses_by(id, Kind::FloatingIp), keys::id_of).await?;
        self.read_floats(floats).await
    }

    async fn read_floats(&mut self, ids: Vec<Uuid>) -> Result<Vec<Float>, EditError> {
        let mut floats = Vec::new();
        for id in ids {
            let found: Option<(Version, FloatingIpRecord)> =
                self.records.read(&keys::object(Kind::FloatingIp, self.project, id)).await?;
            // What is not there any more, somebody else has just deleted. So the commit is refused, and decided again.
            floats.extend(found.map(|(version, record)| (id, version, record)));
        }
        self.depend_on_held();
        Ok(floats)
    }

    /// Makes sure that no floating IP is for one of these addresses of a port, which go.
    pub(super) async fn ensure_no_floats(
        &mut self,
        port: Uuid,
        addresses: &[IpAddr],
    ) -> Result<(), EditError> {
        if addresses.is_empty() {
            return Ok(());
        }
        let floats = self.floats(port).await?;
        let is_for = |target: TargetRecord| addresses.contains(&target.address);
        match floats.iter().find(|(_, _, float)| float.target.is_some_and(is_for)) {
            Some((float, ..)) => Err(EditError::in_use(Kind::Port, Kind::FloatingIp.word(), float)),
            None => Ok(()),
        }
    }

    /// Makes sure that a router carries no packets of a floating IP to a subnet.
    pub(super) async fn ensure_no_floats_by(&mut self, router: Uuid, cidr: IpNet) -> Result<(), EditError> {
        let floats = self.floats(router).await?;
        let is_there = |target: TargetRecord| cidr.contains(&target.address);
        match floats.iter().find(|(_, _, float)| float.target.is_some_and(is_there)) {
            Some((float, ..)) => Err(EditError::in_use(Kind::Subnet, Kind::FloatingIp.word(), float)),
            None => Ok(()),
        }
    }

    /// Takes a port from its floating IPs, which stay.
    pub(super) async fn release_floats(&mut self, port: Uuid) -> Result<(), EditError> {
        let floats = self.users(Kind::Port, port, Kind::FloatingIp).await?;
        for (id, version, before) in self.read_floats(floats).await? {
            self.retarget(id, before.target, None)?;
            let stamp = self.restamp(&before.stamp);
            let record = FloatingIpRecord { target: None, stamp, ..before };
            self.records.replace(keys::object(Kind::FloatingIp, self.project, id), version, &record)?;
        }
        Ok(())
    }
}

fn needs(target: Option<TargetRecord>) -> BTreeSet<Uuid> {
    target.into_iter().flat_map(|target| [target.port, target.router]).collect()
}

/// The address of a port that a floating IP is for: the one that is wanted, or the first one of the same family.
fn choose(port: &PortRecord, floating: IpAddr, wanted: Option<IpAddr>) -> Result<AddressOfPort, Invalid> {
    let mut of_family = port.addresses.iter().filter(|own| own.address.is_ipv4() == floating.is_ipv4());
    let found = of_family.clone().find(|own| wanted.is_none_or(|wanted| wanted == own.address));
    found.copied().ok_or_else(|| {
        let accepted = match of_family.next() {
            Some(_) => "an address of the port, of the same family as the floating IP",
            None => "nothing, as the port has no address of the same family as the floating IP",
        };
        let shown = wanted.map_or_else(|| "the port's".to_owned(), |wanted| wanted.to_string());
        Invalid::new("fixed_address", shown, accepted)
    })
}
