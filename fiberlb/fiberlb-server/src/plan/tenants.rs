//! Tenant isolation in the data plane. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use crate::{desired_state::DesiredState, proxy::ConnectionLimit};

/// A project, as its listeners and pools need to know it.
#[derive(Debug, Default)]
pub(crate) struct Tenant {
    pub(crate) project: String,
    /// Counts its clients, through all plans.
    pub(crate) room: Arc<ConnectionLimit>,
    /// No other project has a load balancer.
    pub(crate) is_alone: bool,
    /// The addresses that other projects have of address pools.
    foreign: BTreeSet<IpAddr>,
}

pub(crate) type Tenants = BTreeMap<String, Arc<Tenant>>;

impl PartialEq for Tenant {
    fn eq(&self, other: &Self) -> bool {
        (&self.project, self.is_alone, &self.foreign) == (&other.project, other.is_alone, &other.foreign)
    }
}

impl Eq for Tenant {}

impl Tenant {
    pub(crate) fn has_foreign(&self) -> bool {
        !self.foreign.is_empty()
    }

    pub(crate) fn is_foreign(&self, address: IpAddr) -> bool {
        self.foreign.contains(&address.to_canonical())
    }
}

pub(super) fn next(before: &Tenants, wanted: &DesiredState) -> Tenants {
    let mut owned = BTreeMap::<&str, BTreeSet<IpAddr>>::new();
    for (id, balancer) in &wanted.balancers {
        let address = balancer.address.filter(|address| wanted.address_pools.of(*address).is_some());
        owned.entry(wanted.project_of(*id)).or_default().extend(address);
    }
    let all: BTreeSet<IpAddr> = owned.values().flatten().copied().collect();
    let tenant = |(project, own): (&&str, &BTreeSet<IpAddr>)| {
        let room = before.get(*project).map(|before| Arc::clone(&before.room)).unwrap_or_default();
        let tenant =
            Tenant { project: (*project).to_owned(), room, is_alone: owned.len() == 1, foreign: &all - own };
        (tenant.project.clone(), Arc::new(tenant))
    };
    owned.iter().map(tenant).collect()
}
