//! Derives the scheduler's input from the cached records, and decodes only those that have changed. Does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    ptr,
    sync::Arc,
};

use metadata_store::{Record, Snapshot, Version};
use uuid::Uuid;

use super::{
    AcmeCertificate, NO_LISTENER_MESSAGE, Responders,
    schedule::{OrderSpec, nominal_renewal_unix_ms},
};
use crate::{
    certificates::CertificateInfo,
    editor::Stored,
    metadata::{
        acme::AcmeCaRecord,
        keys::{self, Kind},
        records::ListenerRecord,
    },
};

#[derive(Debug, Default)]
pub(super) struct Scanner {
    /// The certificates of the last scan.
    certificates: Arc<Snapshot>,
    /// The version of the CA's record at the last scan.
    ca_version: Option<Version>,
    /// In the order of their last change.
    specs: Vec<OrderSpec>,
}

impl Scanner {
    /// Returns all ACME certificates.
    pub(super) fn scan(
        &mut self,
        certificates: &Arc<Snapshot>,
        listeners: &Snapshot,
        settings: &Snapshot,
    ) -> &[OrderSpec] {
        let ca = settings.get(keys::ACME_CA);
        let ca_version = ca.map(|ca| ca.version);
        if ca_version != self.ca_version {
            *self = Self { ca_version, ..Self::default() };
        }
        let ca: Option<AcmeCaRecord> = ca.and_then(|ca| ca.decode().ok());
        let prefix = keys::all(Kind::Certificate, None);
        let changed = changed_keys(self.certificates.under(&prefix), certificates.under(&prefix));
        let ids: BTreeSet<Uuid> = changed.iter().filter_map(|key| keys::id_of(key)).collect();
        self.specs.retain(|spec| !ids.contains(&spec.id));
        self.specs.extend(changed.iter().filter_map(|key| decode(certificates.get(key)?, ca.as_ref())));
        self.certificates = Arc::clone(certificates);

        let mut by_project = BTreeMap::new();
        for spec in self.specs.iter_mut().filter(|spec| spec.acme.failure == NO_LISTENER_MESSAGE) {
            let entry = by_project.entry(spec.project.clone());
            let responders = entry.or_insert_with(|| responders(listeners, &spec.project));
            spec.has_challenge = !responders.attempts(&spec.acme, false).is_empty();
        }
        &self.specs
    }
}

/// Compares two lists in key order. Returns the keys that were added, changed or removed.
fn changed_keys<'a>(
    old: impl Iterator<Item = &'a Record>,
    new: impl Iterator<Item = &'a Record>,
) -> Vec<&'a str> {
    let mut old = old.peekable();
    let mut changed = Vec::new();
    for record in new {
        // Snapshots share their unchanged records.
        if old.next_if(|old| ptr::eq(*old, record)).is_some() {
            continue;
        }
        while let Some(removed) = old.next_if(|old| old.key < record.key) {
            changed.push(removed.key.as_str());
        }
        let previous = old.next_if(|old| old.key == record.key);
        if previous.is_none_or(|previous| previous.version != record.version) {
            changed.push(record.key.as_str());
        }
    }
    changed.extend(old.map(|removed| removed.key.as_str()));
    changed
}

/// Records that only a newer release can decode are left to the processes that run it.
fn decode(record: &Record, ca: Option<&AcmeCaRecord>) -> Option<OrderSpec> {
    let Stored { project, id, record, .. } = Stored::<AcmeCertificate>::read(record).ok()?;
    let acme = record.acme?.for_ca(ca);
    let nominal_renewal_unix_ms = match acme.is_placeholder {
        true => 0,
        false => nominal_renewal_unix_ms(&CertificateInfo::from_pem(&record.chain)),
    };
    Some(OrderSpec { project, id, acme, nominal_renewal_unix_ms, has_challenge: true })
}

fn responders(listeners: &Snapshot, project: &str) -> Responders {
    let mut responders = Responders::default();
    let prefix = keys::all(Kind::Listener, Some(project));
    for listener in listeners.under(&prefix).filter_map(|record| Stored::<ListenerRecord>::read(record).ok())
    {
        responders.add(listener.id, &listener.record);
    }
    responders
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn finds_added_changed_and_removed_records() {
        let record = |(key, version): (&str, u64)| Record {
            key: key.to_owned(),
            value: Bytes::new(),
            version: Version(version),
        };
        let old = [("a", 1), ("b", 1), ("d", 1), ("e", 1), ("f", 1)].map(record);
        let new = [("b", 1), ("c", 2), ("d", 2), ("e", 1)].map(record);

        assert_eq!(changed_keys(old.iter(), new.iter()), ["a", "c", "d", "f"]);
        assert_eq!(changed_keys(new.iter(), old.iter()), ["a", "c", "d", "f"]);
    }
}
