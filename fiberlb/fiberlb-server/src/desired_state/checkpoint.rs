//! The checkpoint format of the desired state: JSON whose names later versions must read.

use std::{collections::BTreeMap, io, sync::Arc};

use metadata_store::Version;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{DesiredPool, DesiredState, Isolation, UnreadableRecords};
use crate::metadata::{
    addresses::AddressPools,
    records::{BalancerRecord, CertificateRecord, ListenerRecord},
};

/// The file, as JSON.
#[derive(Debug, Serialize, Deserialize)]
struct Saved<B, L, P, C> {
    version: Version,
    balancers: B,
    listeners: L,
    pools: P,
    certificates: C,
    address_pools: AddressPools,
    #[serde(default)]
    unread: UnreadableRecords,
    #[serde(default)]
    projects: BTreeMap<Uuid, String>,
    #[serde(default)]
    isolation: Isolation,
}

type Loaded = Saved<
    BTreeMap<Uuid, BalancerRecord>,
    BTreeMap<Uuid, ListenerRecord>,
    BTreeMap<Uuid, DesiredPool>,
    BTreeMap<Uuid, CertificateRecord>,
>;

pub(super) fn read(bytes: &[u8]) -> io::Result<DesiredState> {
    let Loaded {
        version,
        balancers,
        listeners,
        pools,
        certificates,
        address_pools,
        unread,
        projects,
        isolation,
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
        unread,
        projects,
        isolation,
    })
}

pub(super) fn write(wanted: &DesiredState) -> io::Result<Vec<u8>> {
    let DesiredState {
        version,
        balancers,
        listeners,
        pools,
        certificates,
        address_pools,
        unread,
        projects,
        isolation,
    } = wanted;
    let pools: BTreeMap<_, _> = pools.iter().map(|(id, pool)| (id, &**pool)).collect();
    let certificates: BTreeMap<_, _> = certificates.iter().map(|(id, record)| (id, &**record)).collect();
    let saved = Saved {
        version: *version,
        balancers,
        listeners,
        pools,
        certificates,
        address_pools: address_pools.clone(),
        unread: unread.clone(),
        projects: projects.clone(),
        isolation: isolation.clone(),
    };
    Ok(serde_json::to_vec(&saved)?)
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
    fn what_was_saved_is_loaded_and_what_is_damaged_is_not() {
        let (balancer, pool) = (Uuid::now_v7(), Uuid::now_v7());
        let mut wanted = DesiredState { version: Version(7), ..DesiredState::default() };
        wanted.balancers.insert(balancer, examples::balancer());
        wanted.listeners.insert(Uuid::now_v7(), examples::listener(balancer, 80, Some(pool)));
        let record = metadata_store::encode(&examples::pool(balancer)).unwrap();
        wanted.put(&keys::object(Kind::Pool, "shop", pool), &record);
        let member = metadata_store::encode(&examples::member()).unwrap();
        wanted.put(&keys::member("shop", pool, "[fd00::1]:80".parse().unwrap()), &member);
        let loaded = read(&write(&wanted).unwrap()).unwrap();
        assert_eq!((loaded.version, &loaded.pools), (wanted.version, &wanted.pools));
        assert_eq!((loaded.balancers, loaded.listeners), (wanted.balancers, wanted.listeners));
        assert!(read(b"{").is_err());
    }
}
