//! Decides what users, sync tools and imports may do to record sets that have an owner. Pure.

use std::collections::BTreeMap;

pub(crate) use flashdns_records::owners::{NameOwner, Purpose};
use photon_records::Holder;

use crate::metadata::{
    delegations::{Delegation, MaintainedSet},
    records::RecordSetRecord,
};

/// The owners of some or all names of a zone.
#[derive(Debug, Default)]
pub(crate) struct Owners {
    names: BTreeMap<String, NameOwner>,
    /// The sets that FlashDNS has written for subzones, by name, each with its subzone.
    delegations: BTreeMap<String, Vec<(MaintainedSet, Holder)>>,
}

/// Why a change cannot be made as requested.
#[derive(Debug)]
pub(crate) struct Objection<'a> {
    pub(crate) holder: &'a Holder,
    /// The requested set with the owner's records added. `None` if the set must stay as it is.
    pub(crate) merged: Option<RecordSetRecord>,
    /// See [`NameOwner::is_confirmed`].
    pub(crate) is_confirmed: bool,
}

impl Owners {
    pub(crate) fn new(names: Vec<NameOwner>, delegations: Vec<Delegation>) -> Self {
        let names = names.into_iter().map(|owner| (owner.name.clone(), owner)).collect();
        let mut owners = Self { names, delegations: BTreeMap::new() };
        for Delegation { child, sets, .. } in delegations {
            let holder = Holder::new("flashdns", "zone", "", child.trim_end_matches('.')).owning(true);
            for entry in sets.into_iter().filter(|entry| !entry.is_adopted) {
                let name = entry.set.name.to_ascii_lowercase();
                owners.delegations.entry(name).or_default().push((entry, holder.clone()));
            }
        }
        owners
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.names.is_empty() && self.delegations.is_empty()
    }

    /// Returns the owner of a set of the zone, with the records that it owns.
    pub(crate) fn of<'a>(&'a self, set: &'a RecordSetRecord) -> Option<(&'a Holder, Vec<&'a String>)> {
        let owner = self.names.get(&set.name.to_ascii_lowercase());
        let owned = owner.map(|owner| (&owner.holder, owner.owned_records(set)));
        let owned = owned.filter(|(_, records)| !records.is_empty());
        owned.or_else(|| Some((self.subzone(set)?, set.data.iter().collect())))
    }

    fn subzone(&self, set: &RecordSetRecord) -> Option<&Holder> {
        let entries = self.delegations.get(&set.name.to_ascii_lowercase())?;
        entries.iter().find(|(entry, _)| entry.covers(set)).map(|(_, holder)| holder)
    }

    /// Checks the change of one set. `current` holds the zone's sets at its name. Empty data is a deletion.
    pub(crate) fn check(
        &self,
        current: &[&RecordSetRecord],
        desired: &RecordSetRecord,
    ) -> Option<Objection<'_>> {
        let existing = current.iter().copied().find(|set| set.rtype == desired.rtype);
        if existing.map_or(desired.data.is_empty(), |set| set == desired) {
            return None;
        }
        if let Some(holder) = existing.and_then(|set| self.subzone(set)).filter(|_| desired.data.is_empty()) {
            return Some(Objection { holder, merged: None, is_confirmed: false });
        }
        let owner = self.names.get(&desired.name.to_ascii_lowercase())?;
        let objection = Objection { holder: &owner.holder, merged: None, is_confirmed: owner.is_confirmed };
        let is_in_effect = current.iter().any(|set| !owner.owned_records(set).is_empty());
        let owned = existing.map(|set| owner.owned_records(set)).unwrap_or_default();
        match owner.purpose {
            Purpose::WildcardCopy => (!owned.is_empty() && desired.data.is_empty()).then_some(objection),
            Purpose::Challenge if desired.rtype == "TXT" => {
                let missing: Vec<_> =
                    owned.into_iter().filter(|record| !desired.data.contains(record)).collect();
                let mut merged = existing.filter(|_| !missing.is_empty())?.clone();
                merged.data = missing.into_iter().chain(&desired.data).cloned().collect();
                merged.data.sort_unstable();
                Some(Objection { merged: Some(merged), ..objection })
            }
            Purpose::Challenge => (is_in_effect && desired.rtype == "CNAME").then_some(objection),
            _ => (is_in_effect && matches!(&*desired.rtype, "A" | "AAAA" | "CNAME")).then_some(objection),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(text: &str) -> RecordSetRecord {
        let mut fields = text.split(' ').map(str::to_owned);
        let rtype = fields.next().unwrap();
        RecordSetRecord { name: "Shop.example.".to_owned(), rtype, ttl_s: 10, data: fields.collect() }
    }

    /// Returns `allowed`, `kept`, or the merged data.
    fn outcome(purpose: Purpose, owned: &str, current: &str, desired: &str) -> String {
        let mut owner = NameOwner::default();
        owner.name = "shop.example.".to_owned();
        owner.purpose = purpose;
        owner.sets = vec![set(owned)];
        match Owners::new(vec![owner], Vec::new()).check(&[&set(current)], &set(desired)) {
            None => "allowed".to_owned(),
            Some(Objection { merged, .. }) => {
                merged.map_or_else(|| "kept".to_owned(), |set| set.data.join(" "))
            }
        }
    }

    #[test]
    fn only_owned_records_are_protected() {
        for (purpose, owned, current, desired, expected) in [
            (Purpose::Addresses, "A 1", "A 1", "A", "kept"),
            (Purpose::Addresses, "A 1", "A 1", "A 2", "kept"),
            (Purpose::Addresses, "A 1", "A 1", "AAAA 2", "kept"),
            (Purpose::Addresses, "A 1", "A 1", "CNAME x", "kept"),
            (Purpose::Addresses, "A 1", "A 1", "A 1", "allowed"),
            (Purpose::Addresses, "A 1", "A 1", "MX x", "allowed"),
            (Purpose::Addresses, "A 1", "A 2", "A", "allowed"),
            (Purpose::Challenge, "TXT a", "TXT a b", "TXT", "a"),
            (Purpose::Challenge, "TXT a", "TXT a b", "TXT c", "a c"),
            (Purpose::Challenge, "TXT a", "TXT a b", "TXT a", "allowed"),
            (Purpose::Challenge, "TXT a", "TXT b", "TXT", "allowed"),
            (Purpose::WildcardCopy, "A 1", "A 1", "A", "kept"),
            (Purpose::WildcardCopy, "A 1", "A 1", "A 2", "allowed"),
        ] {
            assert_eq!(
                outcome(purpose, owned, current, desired),
                expected,
                "{purpose:?} {current} to {desired}"
            );
        }
    }
}
