//! Notes on names that a write leaves without an address as a side effect.
//!
//! A wildcard does not cover a name that exists, even if only because of a record below it (RFC 4592 §2.2.2). A
//! delegation hides all names below it.

use std::{collections::BTreeSet, iter::successors, sync::Arc};

use flashdns_core::{Change, Name, Zone, rtype};
use tonic::Status;

use super::Api;
use crate::{editor::ZoneName, metadata::keys, owners::Purpose, text};

const NOTES_MAX: usize = 20;

/// A name and its ancestors, up to the zone's apex.
fn lineage(zone: &Zone, name: &Name) -> impl Iterator<Item = Name> + use<> {
    let apex_depth = zone.name().depth();
    successors(Some(name.clone()), Name::parent).take_while(move |name| name.depth() >= apex_depth)
}

fn exists(zone: &Zone, name: &Name) -> bool {
    zone.has_names_below(name) || !zone.rrsets_at(name).is_empty()
}

fn has_address(zone: &Zone, name: &Name) -> bool {
    [rtype::A, rtype::AAAA, rtype::CNAME].into_iter().any(|rtype| zone.rrset(name, rtype).is_some())
}

/// The name whose records give `name` its address: the name itself, or a wildcard.
fn address_source(zone: &Zone, name: &Name) -> Option<Name> {
    let is_cut = |name: Name| name.depth() > zone.name().depth() && zone.rrset(&name, rtype::NS).is_some();
    if lineage(zone, name).any(is_cut) {
        return None;
    }
    let encloser = lineage(zone, name).find(|ancestor| exists(zone, ancestor))?;
    let source =
        if encloser.depth() == name.depth() { encloser } else { Name::parse_in("*", &encloser).ok()? };
    has_address(zone, &source).then_some(source)
}

fn describe_loss(before: &Zone, after: &Zone, name: &Name, cause: &str) -> Option<String> {
    let source = address_source(before, name).filter(|_| address_source(after, name).is_none())?;
    Some(match source.is_wildcard() && source != *name {
        true => format!("{name}: is no longer covered by {source}, because of {cause}; give it an address"),
        false => format!("{name}: no longer has an address, because of {cause}"),
    })
}

/// Names the record that keeps a wildcard from covering a name without an address.
pub(super) fn wildcard_blocker(zone: &Zone, name: &Name) -> Option<String> {
    let encloser = lineage(zone, name).find(|ancestor| exists(zone, ancestor))?;
    let mut wildcards =
        lineage(zone, &encloser).skip(1).filter_map(|parent| Name::parse_in("*", &parent).ok());
    let wildcard = wildcards.find(|wildcard| has_address(zone, wildcard))?;
    let is_signature = |number| [rtype::RRSIG, rtype::NSEC].contains(&number);
    let set = zone.rrsets().find(|set| set.owner.is_within(&encloser) && !is_signature(set.rtype))?;
    let set = text::to_stored(&set);
    Some(format!("{wildcard} does not cover it, because of {} {}", set.name, set.rtype))
}

impl Api {
    /// The served zone that answers for a name.
    pub(super) fn closest_zone(&self, name: &Name) -> Option<Arc<Zone>> {
        self.responder.zone(name).or_else(|| self.responder.parent_zone(name))
    }

    /// The host names in a zone that load balancers serve, of one project or of all.
    async fn hosts_in(&self, zone: &Zone, project: Option<&str>) -> Result<BTreeSet<String>, Status> {
        let mut projects = self.editor.host_names().await?;
        projects.retain(|other, _| project.is_none_or(|project| project == other));
        let mut hosts: BTreeSet<String> =
            projects.into_values().flat_map(|hosts| hosts.names.into_keys()).map(|host| host + ".").collect();
        if let Ok(name) = text::zone_name(&zone.name().to_string())
            && let Some(stored) = self.editor.find(&name).await?
        {
            let owners = self.editor.name_owners(&keys::name_owners(stored.zone.id)).await?;
            let managed = owners.into_iter().filter(|(_, owner)| owner.purpose == Purpose::Addresses);
            hosts.extend(managed.map(|(_, owner)| owner.name));
        }
        hosts.retain(|host| {
            let closest = Name::parse(host).ok().and_then(|name| self.closest_zone(&name));
            closest.is_some_and(|closest| closest.name() == zone.name())
        });
        Ok(hosts)
    }

    /// Describes the names that lose their address through the added records. A member learns only of the host
    /// names of their `project`.
    pub(super) async fn lost_by_changes(
        &self,
        before: &Zone,
        after: &Zone,
        changes: &[Change],
        project: Option<&str>,
    ) -> Result<Vec<String>, Status> {
        let mut subtrees = Vec::new();
        for change in changes.iter().filter(|change| matches!(change, Change::Put(_))) {
            let owner = change.owner();
            let is_cut = change.rtype() == rtype::NS && owner.depth() > before.name().depth();
            let new_names = lineage(before, owner).take_while(|name| !exists(before, name));
            let top = new_names.last().filter(|top| address_source(before, top).is_some());
            subtrees.extend(top.or_else(|| is_cut.then(|| owner.clone())).map(|top| (top, owner)));
        }
        // No client looks up the address of an underscored name (RFC 8552).
        subtrees.retain(|(top, _)| !top.to_string().starts_with('_'));
        if subtrees.is_empty() {
            return Ok(Vec::new());
        }
        let hosts = self.hosts_in(after, project).await?;
        let hosts: Vec<Name> = hosts.iter().filter_map(|host| Name::parse(host).ok()).collect();
        let mut notes = BTreeSet::new();
        for (top, owner) in &subtrees {
            let cause = format!("the record at {owner}");
            let names = hosts.iter().filter(|host| host.is_within(top)).chain([top]);
            notes.extend(names.filter_map(|name| describe_loss(before, after, name, &cause)));
        }
        Ok(notes.into_iter().take(NOTES_MAX).collect())
    }

    /// The served zone that answers for a zone's apex, before that zone is created or imported.
    pub(super) fn zone_answering(&self, name: &ZoneName) -> Option<Arc<Zone>> {
        self.closest_zone(&Name::from_wire(&name.wire).ok()?)
    }

    /// Describes the host names that a wildcard of `before` covered, and that a new or imported zone does not.
    pub(super) async fn lost_by_zone(&self, before: Option<Arc<Zone>>, name: &ZoneName) -> Vec<String> {
        let Some((before, after)) = before.zip(self.served_zone(name)) else { return Vec::new() };
        let mut hosts = self.hosts_in(&after, self.editor.member_project()).await.unwrap_or_default();
        hosts.insert(name.text.clone());
        let names = hosts.iter().filter_map(|host| Name::parse(host).ok());
        let covered =
            names.filter(|name| address_source(&before, name).is_some_and(|source| source != *name));
        let cause = format!("the records of zone {}", name.text);
        covered.filter_map(|name| describe_loss(&before, &after, &name, &cause)).take(NOTES_MAX).collect()
    }
}
