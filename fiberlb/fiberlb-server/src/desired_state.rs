//! The desired state: all load balancer records at one revision. Pure.
//!
//! Of a record that only newer programs can read, the last form that this one can read stays, and it is noted.

mod checkpoint;
mod isolation;
mod unreadable;

use std::{collections::BTreeMap, io, net::SocketAddr, sync::Arc};

use metadata_store::{StoreError, Version, decode};
use photon_runtime::errors::chain;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::isolation::Isolation;
pub(crate) use self::unreadable::UnreadableRecords;
use crate::{
    codes::Codes,
    handling::regex,
    metadata::{
        addresses::AddressPools,
        handling::{Comparison, PartRecord},
        keys::{self, Place},
        records::{BalancerRecord, CertificateRecord, CheckRecord, ListenerRecord, MemberRecord, PoolRecord},
    },
};

/// What is wanted. A clone is cheap, as it shares the pools.
#[derive(Debug, Clone, Default)]
pub(crate) struct DesiredState {
    /// Of the last revision that changed anything here.
    pub(crate) version: Version,
    pub(crate) balancers: BTreeMap<Uuid, BalancerRecord>,
    /// The projects of load balancers and certificates.
    pub(crate) projects: BTreeMap<Uuid, String>,
    pub(crate) listeners: BTreeMap<Uuid, ListenerRecord>,
    pub(crate) pools: BTreeMap<Uuid, Arc<DesiredPool>>,
    pub(crate) certificates: BTreeMap<Uuid, Arc<CertificateRecord>>,
    pub(crate) address_pools: AddressPools,
    pub(crate) isolation: Isolation,
    /// What is older in here than it is wanted.
    pub(crate) unread: UnreadableRecords,
}

/// A pool with its members. It is replaced when anything of it changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DesiredPool {
    /// `None`: only members of it are known yet.
    pub(crate) record: Option<PoolRecord>,
    pub(crate) members: BTreeMap<SocketAddr, MemberRecord>,
}

impl DesiredState {
    fn try_put(&mut self, place: Place, key: &str, value: &[u8]) -> Result<(), StoreError> {
        match place {
            Place::Balancer(id) => {
                self.projects.insert(id, keys::project_of(key).to_owned());
                self.balancers.insert(id, decode(key, value)?);
            }
            Place::Listener(id) => {
                let record: ListenerRecord = decode(key, value)?;
                ensure_policies(&record).map_err(|why| StoreError::corrupt(key, why))?;
                self.listeners.insert(id, record);
            }
            Place::Pool(id) => {
                let record: PoolRecord = decode(key, value)?;
                ensure_codes(&record).map_err(|why| StoreError::corrupt(key, why))?;
                self.pool(id).record = Some(record);
            }
            Place::Member(pool, address) => {
                let record = decode(key, value)?;
                self.pool(pool).members.insert(address, record);
            }
            Place::Certificate(id) => {
                self.projects.insert(id, keys::project_of(key).to_owned());
                self.certificates.insert(id, Arc::new(decode(key, value)?));
            }
            Place::AddressPools => self.address_pools = decode(key, value)?,
        }
        Ok(())
    }

    fn apply_isolation(&mut self, key: &str, value: Option<&[u8]>) -> bool {
        self.isolation.apply(key, value).unwrap_or_else(|error| {
            tracing::warn!(error = %chain(&error), "ignoring a record that this version cannot read");
            false
        })
    }

    fn pool(&mut self, id: Uuid) -> &mut DesiredPool {
        Arc::make_mut(self.pools.entry(id).or_default())
    }

    /// The project of a load balancer; empty after a start from the checkpoint of an earlier release.
    pub(crate) fn project_of(&self, balancer: Uuid) -> &str {
        self.projects.get(&balancer).map_or("", String::as_str)
    }

    /// Whether some form is known of a load balancer, a listener, a pool or a certificate.
    pub(crate) fn knows(&self, id: Uuid) -> bool {
        self.balancers.contains_key(&id)
            || self.listeners.contains_key(&id)
            || self.certificates.contains_key(&id)
            || self.pools.get(&id).is_some_and(|pool| pool.record.is_some())
    }
}

impl photon_records::DesiredState for DesiredState {
    const FILE: &'static str = "balancers.checkpoint";
    const WORK: &'static str = "load is balanced";
    const RECORDS: &'static str = "load balancers";

    fn version(&self) -> Version {
        self.version
    }

    fn set_version(&mut self, version: Version) {
        self.version = version;
    }

    fn put(&mut self, key: &str, value: &[u8]) -> bool {
        let Some(place) = keys::place(key) else { return self.apply_isolation(key, Some(value)) };
        let read = self.try_put(place, key, value);
        if let Err(error) = &read {
            tracing::error!(error = %chain(error), "this version cannot read a record, and keeps using its previous revision");
        }
        self.unread.note(place, read.is_err().then_some(value));
        true
    }

    fn remove(&mut self, key: &str) -> bool {
        let Some(place) = keys::place(key) else { return self.apply_isolation(key, None) };
        self.unread.note(place, None);
        match place {
            Place::Balancer(id) => drop((self.balancers.remove(&id), self.projects.remove(&id))),
            Place::Listener(id) => drop(self.listeners.remove(&id)),
            Place::Pool(id) => self.pool(id).record = None,
            Place::Member(pool, address) => drop(self.pool(pool).members.remove(&address)),
            Place::Certificate(id) => {
                self.certificates.remove(&id);
                self.projects.remove(&id);
            }
            Place::AddressPools => self.address_pools = AddressPools::default(),
        }
        if let Place::Pool(id) | Place::Member(id, _) = place
            && *self.pool(id) == DesiredPool::default()
        {
            self.pools.remove(&id);
        }
        true
    }

    fn after(mut self, before: &Self) -> Self {
        let unread = self.unread.clone();
        for id in unread.objects() {
            self.balancers.extend(before.balancers.get(&id).map(|known| (id, known.clone())));
            self.listeners.extend(before.listeners.get(&id).map(|known| (id, known.clone())));
            self.certificates.extend(before.certificates.get(&id).map(|known| (id, Arc::clone(known))));
            if let Some(known) = before.pools.get(&id).and_then(|pool| pool.record.clone()) {
                self.pool(id).record = Some(known);
            }
        }
        for (pool, address) in unread.seats() {
            let known = before.pools.get(&pool).and_then(|pool| pool.members.get(&address));
            if let Some(known) = known {
                self.pool(pool).members.insert(address, known.clone());
            }
        }
        if unread.address_pools {
            self.address_pools = before.address_pools.clone();
        }
        self
    }

    fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    fn save(&self) -> io::Result<Vec<u8>> {
        checkpoint::write(self)
    }

    fn load(bytes: &[u8]) -> io::Result<Self> {
        checkpoint::read(bytes)
    }
}

/// Makes sure that all policies mean something here: the others alone would let through what one of them rejects.
fn ensure_policies(listener: &ListenerRecord) -> Result<(), String> {
    let rules = listener.handling.policies.iter().flat_map(|policy| &policy.rules);
    let mut expressions = rules.filter(|rule| rule.comparison == Comparison::Regex);
    expressions.try_for_each(|rule| regex(&rule.value, rule.part == PartRecord::HostName).map(drop))
}

/// The same for the statuses that checks expect.
fn ensure_codes(pool: &PoolRecord) -> Result<(), String> {
    match pool.monitor.as_ref().map(|monitor| &monitor.check) {
        Some(CheckRecord::Http { codes, .. } | CheckRecord::Https { codes, .. }) => {
            codes.parse::<Codes>().map(drop).map_err(|malformed| format!("{codes}: {malformed}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use metadata_store::{Event, Revision, encode};
    use photon_records::DesiredState as _;

    use super::*;
    use crate::{metadata::keys::Kind, plan::examples};

    fn event(key: String, value: Option<Bytes>) -> Event {
        Event { key, value, previous: Version::ABSENT }
    }

    #[test]
    fn pool_is_there_for_as_long_as_anything_of_it_is() {
        let (pool, address) = (Uuid::now_v7(), "10.0.0.5:80".parse().unwrap());
        let (record, member) = (examples::pool(Uuid::nil()), examples::member());
        let keys = [keys::member("shop", pool, address), keys::object(Kind::Pool, "shop", pool)];
        let values = [encode(&member).unwrap(), encode(&record).unwrap()];
        let mut wanted = DesiredState::default();
        let events =
            keys.iter().cloned().zip(values.map(Some)).map(|(key, value)| event(key, value)).collect();
        assert!(wanted.apply(Revision { version: Version(7), events }));
        let members = BTreeMap::from([(address, member)]);
        assert_eq!(*wanted.pools[&pool], DesiredPool { record: Some(record), members });
        for (key, are_left) in keys.into_iter().zip([true, false]) {
            wanted.apply(Revision { version: Version(8), events: vec![event(key, None)] });
            assert_eq!(wanted.pools.contains_key(&pool), are_left);
        }
        assert_eq!(wanted.version, Version(8));
    }

    #[test]
    fn revision_of_other_records_changes_nothing() {
        let mut wanted = DesiredState::default();
        let events = vec![event(keys::machine("host-1"), Some(Bytes::from_static(b"{}")))];
        assert!(!wanted.apply(Revision { version: Version(7), events }));
        assert_eq!(wanted.version, Version::ABSENT);
    }

    #[test]
    fn record_that_only_newer_programs_can_read_leaves_what_there_was() {
        let (id, balancer) = (Uuid::now_v7(), examples::balancer());
        let key = keys::object(Kind::Balancer, "shop", id);
        let mut wanted = DesiredState::default();
        wanted.put(&key, &encode(&balancer).unwrap());
        let newer = br#"{"kind":"LoadBalancer","schema":99,"record":{}}"#;
        wanted.put(&key, newer);
        assert!(wanted.balancers[&id] == balancer && wanted.unread.has(id));
        // All records are read anew, without any that this program could read.
        let mut listed = DesiredState::default();
        listed.put(&key, newer);
        assert!(!listed.knows(id));
        wanted = listed.after(&wanted);
        assert!(wanted.balancers[&id] == balancer && wanted.unread.has(id));
        wanted.put(&key, &encode(&balancer).unwrap());
        assert!(wanted.unread.is_empty());
    }

    #[test]
    fn member_that_cannot_be_read_stays_as_it_was_until_it_goes() {
        let (pool, address, member) = (Uuid::now_v7(), "10.0.0.5:80".parse().unwrap(), examples::member());
        let key = keys::member("shop", pool, address);
        let mut wanted = DesiredState::default();
        wanted.put(&key, &encode(&member).unwrap());
        let newer = format!(r#"{{"kind":"Member","schema":99,"record":{{"id":"{}"}}}}"#, member.id);
        let mut listed = DesiredState::default();
        listed.put(&key, newer.as_bytes());
        wanted = listed.after(&wanted);
        assert_eq!(wanted.pools[&pool].members[&address], member);
        assert_eq!(wanted.unread.members(pool).collect::<Vec<_>>(), [(address, member.id)]);
        wanted.apply(Revision { version: Version(8), events: vec![event(key, None)] });
        assert!(wanted.pools.is_empty() && wanted.unread.is_empty());
    }

    #[test]
    fn listener_with_a_policy_that_means_nothing_here_stays_as_it_was() {
        let (id, listener) = (Uuid::now_v7(), examples::listener(Uuid::nil(), 80, None));
        let key = keys::object(Kind::Listener, "shop", id);
        let mut wanted = DesiredState::default();
        wanted.put(&key, &encode(&listener).unwrap());
        let rule = r#"{"id":"00000000-0000-0000-0000-000000000000","is_enabled":true,"part":"path","comparison":"regex","value":"(","is_inverted":false}"#;
        let stamp = r#"{"created_unix_ms":0,"updated_unix_ms":0,"updated_by":""}"#;
        let policy = format!(
            r#"{{"id":"00000000-0000-0000-0000-000000000000","name":"","description":"","is_enabled":true,"action":"reject","rules":[{rule}],"stamp":{stamp}}}"#
        );
        let mut newer = listener.clone();
        newer.handling.policies.push(serde_json::from_str(&policy).unwrap());
        wanted.put(&key, &encode(&newer).unwrap());
        assert!(wanted.listeners[&id] == listener && wanted.unread.has(id));
    }
}
