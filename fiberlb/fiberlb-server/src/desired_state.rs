//! The desired state: all load balancer records at one revision. Does no I/O.
//!
//! If only a newer release can decode a record, its last readable revision stays in use and the record is
//! marked as unreadable.

mod checkpoint;
mod isolation;
mod unreadable;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::SocketAddr,
    sync::Arc,
};

use imbl::OrdMap;
use metadata_store::{StoreError, Version, decode};
use photon_runtime::errors::chain;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::isolation::Isolation;
pub(crate) use self::unreadable::UnreadableRecords;
use crate::{
    codes::Codes,
    handling::compile_regex,
    maps::changed_keys,
    metadata::{
        acme::OrderRecord,
        addresses::AddressPools,
        handling::{Comparison, PartRecord},
        keys::{self, ParsedKey},
        records::{BalancerRecord, CertificateRecord, CheckRecord, ListenerRecord, MemberRecord, PoolRecord},
        tls::Purpose,
    },
};

/// All records that the data plane needs. Clones are cheap because they share unchanged records.
#[derive(Debug, Clone, Default)]
pub(crate) struct DesiredState {
    /// The version of the last revision that changed this state.
    pub(crate) version: Version,
    pub(crate) balancers: OrdMap<Uuid, BalancerRecord>,
    /// The projects of load balancers and certificates.
    pub(crate) projects: OrdMap<Uuid, String>,
    pub(crate) listeners: OrdMap<Uuid, ListenerRecord>,
    pub(crate) pools: OrdMap<Uuid, Arc<DesiredPool>>,
    pub(crate) certificates: OrdMap<Uuid, Arc<CertificateRecord>>,
    pub(crate) address_pools: AddressPools,
    /// The nodes that are about to go, and that DNS names therefore leave out.
    pub(crate) cordoned: BTreeSet<String>,
    pub(crate) isolation: Isolation,
    /// The records that are outdated here because their latest revision could not be decoded.
    pub(crate) unreadable: UnreadableRecords,
}

/// A pool with its members. Any change to either replaces the whole value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DesiredPool {
    /// `None` if only the pool's members have been seen so far.
    pub(crate) record: Option<PoolRecord>,
    pub(crate) members: BTreeMap<SocketAddr, MemberRecord>,
    /// The members without an address, by their placeholders. The data plane ignores them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) broken: BTreeMap<SocketAddr, MemberRecord>,
}

impl DesiredPool {
    fn remove_member(&mut self, address: SocketAddr) {
        self.members.remove(&address);
        self.broken.remove(&address);
    }
}

impl DesiredState {
    fn try_put(&mut self, parsed_key: ParsedKey, key: &str, value: &[u8]) -> Result<(), StoreError> {
        match parsed_key {
            ParsedKey::Balancer(id) => {
                self.projects.insert(id, keys::project_of(key).to_owned());
                self.balancers.insert(id, decode(key, value)?);
            }
            ParsedKey::Listener(id) => {
                let record: ListenerRecord = decode(key, value)?;
                validate_policies(&record).map_err(|reason| StoreError::corrupt(key, reason))?;
                self.listeners.insert(id, record);
            }
            ParsedKey::Pool(id) => {
                let record: PoolRecord = decode(key, value)?;
                validate_expected_codes(&record).map_err(|reason| StoreError::corrupt(key, reason))?;
                self.pool(id).record = Some(record);
            }
            ParsedKey::Member(pool, address) => {
                let record: MemberRecord = decode(key, value)?;
                let pool = self.pool(pool);
                pool.remove_member(address);
                let members = if record.is_broken() { &mut pool.broken } else { &mut pool.members };
                members.insert(address, record);
            }
            ParsedKey::Certificate(id) => {
                self.projects.insert(id, keys::project_of(key).to_owned());
                self.certificates.insert(id, Arc::new(decode(key, value)?));
            }
            ParsedKey::AddressPools => self.address_pools = decode(key, value)?,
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

    /// The load balancers, listeners, pools and certificates that were created, changed or deleted.
    pub(crate) fn changed_since(&self, previous: &Self) -> BTreeSet<Uuid> {
        let changes = [
            changed_keys(&previous.balancers, &self.balancers),
            changed_keys(&previous.projects, &self.projects),
            changed_keys(&previous.listeners, &self.listeners),
            changed_keys(&previous.pools, &self.pools),
            changed_keys(&previous.certificates, &self.certificates),
        ];
        changes.into_iter().flatten().collect()
    }

    /// The certificates that a listener or a pool needs.
    pub(crate) fn certificates_used_by(&self, id: Uuid) -> impl Iterator<Item = (Uuid, Purpose)> {
        let listener = self.listeners.get(&id).and_then(|listener| listener.certificates.as_ref());
        let pool = self.pools.get(&id).and_then(|pool| pool.record.as_ref());
        let pool_refs = pool.filter(|pool| pool.tls.is_enabled).map(|pool| pool.tls.certificate_refs());
        listener.map(|served| served.certificate_refs()).into_iter().chain(pool_refs).flatten()
    }

    /// The pending ACME order of a certificate.
    pub(crate) fn order(&self, certificate: Uuid) -> Option<&OrderRecord> {
        self.certificates.get(&certificate)?.acme.as_ref()?.order.as_ref()
    }

    /// True if any readable revision of this load balancer, listener, pool or certificate is present.
    pub(crate) fn contains(&self, id: Uuid) -> bool {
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
        if let Some(node) = key.strip_prefix(keys::CORDONS) {
            self.cordoned.insert(node.to_owned());
            return true;
        }
        let Some(parsed_key) = keys::parse(key) else { return self.apply_isolation(key, Some(value)) };
        let result = self.try_put(parsed_key, key, value);
        if let Err(error) = &result {
            tracing::error!(error = %chain(error), "this version cannot read a record, and keeps using its previous revision");
        }
        self.unreadable.update(parsed_key, result.is_err().then_some(value));
        true
    }

    fn remove(&mut self, key: &str) -> bool {
        if let Some(node) = key.strip_prefix(keys::CORDONS) {
            return self.cordoned.remove(node);
        }
        let Some(parsed_key) = keys::parse(key) else { return self.apply_isolation(key, None) };
        self.unreadable.update(parsed_key, None);
        match parsed_key {
            ParsedKey::Balancer(id) => {
                self.balancers.remove(&id);
                self.projects.remove(&id);
            }
            ParsedKey::Listener(id) => drop(self.listeners.remove(&id)),
            ParsedKey::Pool(id) => self.pool(id).record = None,
            ParsedKey::Member(pool, address) => self.pool(pool).remove_member(address),
            ParsedKey::Certificate(id) => {
                self.certificates.remove(&id);
                self.projects.remove(&id);
            }
            ParsedKey::AddressPools => self.address_pools = AddressPools::default(),
        }
        if let ParsedKey::Pool(id) | ParsedKey::Member(id, _) = parsed_key
            && *self.pool(id) == DesiredPool::default()
        {
            self.pools.remove(&id);
        }
        true
    }

    fn after(mut self, previous: &Self) -> Self {
        let unreadable = self.unreadable.clone();
        for id in unreadable.objects() {
            self.balancers.extend(previous.balancers.get(&id).map(|record| (id, record.clone())));
            self.listeners.extend(previous.listeners.get(&id).map(|record| (id, record.clone())));
            self.certificates.extend(previous.certificates.get(&id).map(|record| (id, Arc::clone(record))));
            if let Some(record) = previous.pools.get(&id).and_then(|pool| pool.record.clone()) {
                self.pool(id).record = Some(record);
            }
        }
        for (pool, address) in unreadable.member_slots() {
            let record = previous.pools.get(&pool).and_then(|pool| pool.members.get(&address));
            if let Some(record) = record {
                self.pool(pool).members.insert(address, record.clone());
            }
        }
        if unreadable.address_pools {
            self.address_pools = previous.address_pools.clone();
        }
        self
    }

    fn has_unread(&self) -> bool {
        !self.unreadable.is_empty()
    }

    fn save(&self) -> io::Result<Vec<u8>> {
        checkpoint::write(self)
    }

    fn load(bytes: &[u8]) -> io::Result<Self> {
        checkpoint::read(bytes)
    }
}

/// Checks that this release can compile every policy. Applying only some of them could admit requests that
/// another one rejects.
fn validate_policies(listener: &ListenerRecord) -> Result<(), String> {
    let rules = listener.handling.policies.iter().flat_map(|policy| &policy.rules);
    let mut expressions = rules.filter(|rule| rule.comparison == Comparison::Regex);
    expressions.try_for_each(|rule| compile_regex(&rule.value, rule.part == PartRecord::HostName).map(drop))
}

/// Checks that this release can parse the health monitor's expected statuses.
fn validate_expected_codes(pool: &PoolRecord) -> Result<(), String> {
    match pool.monitor.as_ref().map(|monitor| &monitor.check) {
        Some(CheckRecord::Http { codes, .. } | CheckRecord::Https { codes, .. }) => {
            codes.parse::<Codes>().map(drop).map_err(|error| format!("{codes}: {error}"))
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
    fn pool_entry_remains_until_record_and_members_are_gone() {
        let pool = Uuid::now_v7();
        let address = "10.0.0.5:80".parse().unwrap();
        let record = examples::pool(Uuid::nil());
        let member = examples::member();
        let keys = [keys::member("shop", pool, address), keys::object(Kind::Pool, "shop", pool)];
        let values = [encode(&member).unwrap(), encode(&record).unwrap()];
        let mut desired = DesiredState::default();
        let events =
            keys.iter().cloned().zip(values.map(Some)).map(|(key, value)| event(key, value)).collect();
        assert!(desired.apply(Revision { version: Version(7), events }));
        let members = BTreeMap::from([(address, member)]);
        assert_eq!(
            *desired.pools[&pool],
            DesiredPool { record: Some(record), members, ..DesiredPool::default() }
        );
        for (key, is_present) in keys.into_iter().zip([true, false]) {
            desired.apply(Revision { version: Version(8), events: vec![event(key, None)] });
            assert_eq!(desired.pools.contains_key(&pool), is_present);
        }
        assert_eq!(desired.version, Version(8));
    }

    #[test]
    fn unrelated_revision_changes_nothing() {
        let mut desired = DesiredState::default();
        let events = vec![event(keys::node("host-1"), Some(Bytes::from_static(b"{}")))];
        assert!(!desired.apply(Revision { version: Version(7), events }));
        assert_eq!(desired.version, Version::ABSENT);
    }

    #[test]
    fn unreadable_record_keeps_previous_revision() {
        let id = Uuid::now_v7();
        let balancer = examples::balancer();
        let key = keys::object(Kind::Balancer, "shop", id);
        let mut desired = DesiredState::default();
        desired.put(&key, &encode(&balancer).unwrap());
        let newer = br#"{"kind":"LoadBalancer","schema":99,"record":{}}"#;
        desired.put(&key, newer);
        assert!(desired.balancers[&id] == balancer && desired.unreadable.contains(id));
        // Simulate a full relist, which sees only the unreadable revision.
        let mut relisted = DesiredState::default();
        relisted.put(&key, newer);
        assert!(!relisted.contains(id));
        desired = relisted.after(&desired);
        assert!(desired.balancers[&id] == balancer && desired.unreadable.contains(id));
        desired.put(&key, &encode(&balancer).unwrap());
        assert!(desired.unreadable.is_empty());
    }

    #[test]
    fn unreadable_member_keeps_previous_revision_until_deleted() {
        let pool = Uuid::now_v7();
        let address = "10.0.0.5:80".parse().unwrap();
        let member = examples::member();
        let key = keys::member("shop", pool, address);
        let mut desired = DesiredState::default();
        desired.put(&key, &encode(&member).unwrap());
        let newer = format!(r#"{{"kind":"Member","schema":99,"record":{{"id":"{}"}}}}"#, member.id);
        let mut relisted = DesiredState::default();
        relisted.put(&key, newer.as_bytes());
        desired = relisted.after(&desired);
        assert_eq!(desired.pools[&pool].members[&address], member);
        assert_eq!(desired.unreadable.members(pool).collect::<Vec<_>>(), [(address, member.id)]);
        desired.apply(Revision { version: Version(8), events: vec![event(key, None)] });
        assert!(desired.pools.is_empty() && desired.unreadable.is_empty());
    }

    #[test]
    fn listener_with_uncompilable_policy_keeps_previous_revision() {
        let id = Uuid::now_v7();
        let listener = examples::listener(Uuid::nil(), 80, None);
        let key = keys::object(Kind::Listener, "shop", id);
        let mut desired = DesiredState::default();
        desired.put(&key, &encode(&listener).unwrap());
        let rule = r#"{"id":"00000000-0000-0000-0000-000000000000","is_enabled":true,"part":"path","comparison":"regex","value":"(","is_inverted":false}"#;
        let stamp = r#"{"created_unix_ms":0,"updated_unix_ms":0,"updated_by":""}"#;
        let policy = format!(
            r#"{{"id":"00000000-0000-0000-0000-000000000000","name":"","description":"","is_enabled":true,"action":"reject","rules":[{rule}],"stamp":{stamp}}}"#
        );
        let mut newer = listener.clone();
        newer.handling.policies.push(serde_json::from_str(&policy).unwrap());
        desired.put(&key, &encode(&newer).unwrap());
        assert!(desired.listeners[&id] == listener && desired.unreadable.contains(id));
    }
}
