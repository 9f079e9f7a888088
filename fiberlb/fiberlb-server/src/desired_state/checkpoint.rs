//! The checkpoint format of the desired state: JSON, whose field names later releases must keep reading.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
};

use imbl::OrdMap;
use metadata_store::Version;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{DesiredPool, DesiredState, Isolation, UnreadableRecords};
use crate::metadata::{
    addresses::AddressPools,
    records::{BalancerRecord, CertificateRecord, ListenerRecord},
};

/// The content of the checkpoint file. It is generic so that writing can borrow the records.
#[derive(Debug, Serialize, Deserialize)]
struct Checkpoint<B, L, P, C> {
    version: Version,
    balancers: B,
    listeners: L,
    pools: P,
    certificates: C,
    address_pools: AddressPools,
    #[serde(default)]
    unread: UnreadableRecords,
    #[serde(default)]
    projects: OrdMap<Uuid, String>,
    #[serde(default)]
    isolation: Isolation,
    #[serde(default)]
    cordoned: BTreeSet<String>,
}

type OwnedCheckpoint = Checkpoint<
    OrdMap<Uuid, BalancerRecord>,
    OrdMap<Uuid, ListenerRecord>,
    BTreeMap<Uuid, DesiredPool>,
    BTreeMap<Uuid, CertificateRecord>,
>;

pub(super) fn read(bytes: &[u8]) -> io::Result<DesiredState> {
    let OwnedCheckpoint {
        version,
        balancers,
        listeners,
        pools,
        certificates,
        address_pools,
        unread: unreadable,
        projects,
        isolation,
        cordoned,
    } = serde_json::from_slice(bytes)?;
    let pools = pools.into_iter().map(|(id, pool)| (id, Arc::new(pool))).collect();
    let certificates = certificates.into_iter().map(|(id, record)| (id, Arc::new(record))).collect();
    Ok(DesiredState {
        version,
        balancers,
        listeners,
        pools,
        certificates,
        address_pools,
        unreadable,
        projects,
        isolation,
        cordoned,
    })
}

pub(super) fn write(desired: &DesiredState) -> io::Result<Vec<u8>> {
    let DesiredState {
        version,
        balancers,
        listeners,
        pools,
        certificates,
        address_pools,
        unreadable,
        projects,
        isolation,
        cordoned,
    } = desired;
    let pools: BTreeMap<_, _> = pools.iter().map(|(id, pool)| (id, &**pool)).collect();
    let certificates: BTreeMap<_, _> = certificates.iter().map(|(id, record)| (id, &**record)).collect();
    let checkpoint = Checkpoint {
        version: *version,
        balancers,
        listeners,
        pools,
        certificates,
        address_pools: address_pools.clone(),
        unread: unreadable.clone(),
        projects: projects.clone(),
        isolation: isolation.clone(),
        cordoned: cordoned.clone(),
    };
    Ok(serde_json::to_vec(&checkpoint)?)
}

#[cfg(test)]
mod tests {
    use photon_records::DesiredState as _;

    use super::*;
    use crate::{
        metadata::keys::{self, Kind},
        plan::examples,
    };

    #[test]
    fn checkpoint_round_trips_and_rejects_corruption() {
        let balancer = Uuid::now_v7();
        let pool = Uuid::now_v7();
        let mut desired = DesiredState { version: Version(7), ..DesiredState::default() };
        desired.balancers.insert(balancer, examples::balancer());
        desired.listeners.insert(Uuid::now_v7(), examples::listener(balancer, 80, Some(pool)));
        let record = metadata_store::encode(&examples::pool(balancer)).unwrap();
        desired.put(&keys::object(Kind::Pool, "shop", pool), &record);
        let member = metadata_store::encode(&examples::member()).unwrap();
        desired.put(&keys::member("shop", pool, "[fd00::1]:80".parse().unwrap()), &member);
        let loaded = read(&write(&desired).unwrap()).unwrap();
        assert_eq!(loaded.version, desired.version);
        assert_eq!(loaded.pools, desired.pools);
        assert_eq!(loaded.balancers, desired.balancers);
        assert_eq!(loaded.listeners, desired.listeners);
        assert!(read(b"{").is_err());
    }
}
