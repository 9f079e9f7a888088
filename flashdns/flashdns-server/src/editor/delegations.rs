//! Reads a parent and a child zone from the store, and commits the parent's records for the child.
//!
//! The parent is read first and compared in the commit. So of two nodes, the one that read the older child
//! cannot commit last.

use std::borrow::Cow;

use flashdns_core::Name;
use metadata_store::{MetadataStore as _, Scan, StoreError, Version, Write};
use photon_records::scan_all;

use super::{ATTEMPTS_MAX, EditError, Editor, Stored, ZoneName, back_off};
use crate::{
    clock,
    delegation::{
        may_maintain,
        plan::{self as delegation_plan, Child, Parent, RECORDS_MAX, ancestors},
    },
    metadata::{
        decode,
        delegations::Delegation,
        keys,
        records::{Id, RecordSetRecord},
        settings::Settings,
    },
    plan::{self, Author, Basis, Precondition, Request, SetChange},
};

/// Whether a delegation may be written now.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Permission<'a> {
    Write,
    /// Only report its faults, with this reason.
    Later(&'a str),
}

/// The result of maintaining one delegation.
#[derive(Debug, Default)]
pub(crate) struct DelegationOutcome {
    /// The parent's new version, if its records changed.
    pub(crate) version: Option<Version>,
    pub(crate) is_parent: bool,
    pub(crate) problem: Option<String>,
}

fn lowercase_wire(name: &str) -> Option<Vec<u8>> {
    Some(Name::parse(name).ok()?.to_lowercase().as_wire().to_vec())
}

fn zone_name(name: &Name) -> ZoneName {
    let name = name.to_lowercase();
    ZoneName { text: name.to_string(), wire: name.as_wire().to_vec() }
}

impl Editor {
    /// The stored delegations under a key prefix.
    pub(crate) async fn delegations(&self, prefix: &str) -> Result<Vec<Delegation>, EditError> {
        Ok(scan_all(&self.store, &Scan::under(prefix), decode::<Delegation>).await?)
    }

    /// Reads one record set. `owner` is in wire form.
    pub(crate) async fn record_set(
        &self,
        root: Id,
        owner: &[u8],
        rtype: &str,
    ) -> Result<Option<RecordSetRecord>, EditError> {
        let record = self.store.get(&keys::record_set(root, owner, rtype), Version::ABSENT).await?;
        Ok(record.as_ref().map(decode).transpose()?)
    }

    /// Brings the records that `parent` has for `child` up to date, or removes them if it is no child.
    pub(crate) async fn maintain_delegation(
        &self,
        parent: &ZoneName,
        child: &Name,
        permission: Permission<'_>,
    ) -> Result<DelegationOutcome, EditError> {
        let _guard = self.lock_zone(parent).await;
        for attempt in 1..=ATTEMPTS_MAX {
            match self.try_maintain(parent, child, permission).await {
                Err(EditError::Store(StoreError::Conflict(_))) => back_off(attempt).await,
                result => return result,
            }
        }
        Err(EditError::Contended { zone: parent.text.clone() })
    }

    async fn try_maintain(
        &self,
        name: &ZoneName,
        child_name: &Name,
        permission: Permission<'_>,
    ) -> Result<DelegationOutcome, EditError> {
        let (Some(stored), Ok(parent_name)) = (self.find_any(name).await?, Name::from_wire(&name.wire))
        else {
            return Ok(DelegationOutcome::default());
        };
        let (settings, _) = self.settings(&stored).await?;
        let key = keys::delegation(stored.zone.id, child_name.as_wire());
        let (before, version) = self.read::<Delegation>(&key).await?;
        let mut child = self.read_child(&parent_name, &settings, child_name).await?;
        if let (Some(child), Permission::Later(reason)) = (&mut child, permission) {
            child.delay = Some(reason.to_owned());
        }
        let basis = self.read_delegation_basis(name, stored, child.as_ref(), &before).await?;
        let parent = Parent {
            name: &parent_name,
            is_signed: settings.dnssec.is_some(),
            sets: basis.rows.values().map(|row| &row.set).collect(),
            maintained: &before.sets,
        };
        let delegation_plan::Plan { writes, maintained, is_parent, problem } =
            delegation_plan::plan(&parent, child.as_ref());
        let mut outcome = DelegationOutcome { version: None, is_parent, problem };
        if writes.is_empty() && maintained == before.sets {
            return Ok(outcome);
        }
        let after = Delegation { parent: name.text.clone(), child: child_name.to_string(), sets: maintained };
        let compare = plan::compare(key.clone(), version);
        let write = if after.sets.is_empty() { Write::Delete { key } } else { plan::put(key, &after)? };
        let request = delegation_request(child_name, writes);
        let Some(mut planned) = plan::plan(&basis, &request)? else {
            let compares = vec![plan::compare(name.key(), basis.version), compare];
            self.commit(super::new_commit(compares, vec![write])).await?;
            return Ok(outcome);
        };
        planned.compares.push(compare);
        planned.writes.push(write);
        // In a project's zone, these records follow the same rules as those of its members.
        let editor = self.for_member(settings.owner.as_ref().map(|owner| owner.project.as_str()));
        outcome.version = Some(editor.commit_plan(&basis, &request, planned).await?);
        Ok(outcome)
    }

    /// Reads the child zone. Returns `None` if it is gone, or a zone lies between it and `parent`.
    async fn read_child(
        &self,
        parent: &Name,
        parent_settings: &Settings,
        name: &Name,
    ) -> Result<Option<Child>, EditError> {
        for ancestor in ancestors(name, parent) {
            if ancestor != *parent && self.find_any(&zone_name(&ancestor)).await?.is_some() {
                return Ok(None);
            }
        }
        let zone = zone_name(name);
        let Some(stored) = self.find_any(&zone).await? else { return Ok(None) };
        let (settings, _) = self.settings(&stored).await?;
        let servers = self.name_servers(&zone, &stored.zone).await?;
        let hosts = servers.iter().flat_map(|servers| &servers.data).take(RECORDS_MAX);
        let hosts: Vec<Name> = hosts.filter_map(|host| Name::parse(host).ok()).collect();
        let mut glue = Vec::new();
        for host in hosts.iter().filter(|host| host.is_within(name)) {
            for rtype in ["A", "AAAA"] {
                glue.extend(self.record_set(stored.zone.root, host.as_wire(), rtype).await?);
            }
        }
        // An import may have replaced the rows, and the sweeper deleted them, during the reads.
        let is_same = self.find_any(&zone).await?.is_some_and(|now| now.zone.root == stored.zone.root);
        let Some(servers) = servers.filter(|_| is_same) else {
            return Err(EditError::Contended { zone: zone.text });
        };
        let grants = self.grants().await?;
        let is_allowed =
            may_maintain(parent_settings.owner.as_ref(), settings.owner.as_ref(), &zone.text, &grants);
        let dnssec = settings.dnssec;
        Ok(Some(Child { name: name.clone(), servers, glue, dnssec, is_foreign: !is_allowed, delay: None }))
    }

    async fn read_delegation_basis(
        &self,
        name: &ZoneName,
        stored: Stored,
        child: Option<&Child>,
        delegation: &Delegation,
    ) -> Result<Basis, EditError> {
        let mut names: Vec<String> = delegation.sets.iter().map(|entry| entry.set.name.clone()).collect();
        if let (Some(child), Ok(parent)) = (child, Name::from_wire(&name.wire)) {
            names.extend(ancestors(&child.name, &parent).iter().chain([&child.name]).map(Name::to_string));
            names.extend(child.glue.iter().map(|set| set.name.clone()));
        }
        let owners: Vec<Vec<u8>> = names.iter().filter_map(|name| lowercase_wire(name)).collect();
        self.read_basis(name, stored, owners.iter().map(Vec::as_slice).collect()).await
    }

    /// Lets a user create a record set that so far exists only because FlashDNS maintains it.
    pub(super) async fn yield_maintained<'a>(
        &self,
        basis: &Basis,
        request: &'a Request,
    ) -> Result<Cow<'a, Request>, EditError> {
        let mut result = Cow::Borrowed(request);
        for (index, change) in request.changes.iter().enumerate() {
            if change.precondition == Precondition::Absent
                && let Some(row) = basis.rows.get(&plan::row_key(basis, change))
            {
                if !self.is_maintained(basis, &row.set).await? {
                    break;
                }
                result.to_mut().changes[index].precondition = Precondition::None;
            }
        }
        Ok(result)
    }

    async fn is_maintained(&self, basis: &Basis, set: &RecordSetRecord) -> Result<bool, EditError> {
        let mut candidate = Name::parse(&set.name).ok();
        while let Some(child) = candidate.filter(|name| name.as_wire().len() > basis.apex.len()) {
            let key = keys::delegation(basis.zone.id, child.as_wire());
            let (delegation, _) = self.read::<Delegation>(&key).await?;
            if delegation.sets.iter().any(|entry| !entry.is_adopted && entry.covers(set)) {
                return Ok(true);
            }
            candidate = child.parent();
        }
        Ok(false)
    }
}

fn delegation_request(child: &Name, writes: Vec<RecordSetRecord>) -> Request {
    let change = |set: RecordSetRecord| {
        let owner = lowercase_wire(&set.name)?;
        Some(SetChange { owner, set, precondition: Precondition::None, keeps_ttl: false })
    };
    let comment = format!("delegation of {child}");
    let author = Author { actor: "flashdns".to_owned(), comment, at_unix_ms: clock::unix_ms() };
    let changes = writes.into_iter().filter_map(change).collect();
    Request { changes, soa: None, expected: Version::ABSENT, author, repeat: None }
}
