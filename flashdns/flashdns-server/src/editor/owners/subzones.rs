//! The managed names that a new zone takes over from the zone above it.
//!
//! They are written in the commit that creates the zone, so they resolve throughout. The parent's copies are
//! hidden from then on, and the owning service's next report deletes them.

use std::iter::successors;

use flashdns_core::Name;
use metadata_store::Write;

use crate::{
    editor::{EditError, Editor, Scope, ZoneName},
    metadata::{keys, records::Id},
    owners::{NameOwner, Purpose},
    plan, text,
};

/// This many names fit in one commit with their owners and two sets each. The next report moves the others.
const NAMES_MAX: usize = 300;

/// A managed name, with its owner as the new zone stores it.
#[derive(Debug)]
pub(crate) struct InheritedName {
    pub(crate) name: Name,
    pub(crate) owner: NameOwner,
}

impl InheritedName {
    pub(crate) fn put_owner(&self, zone: Id) -> Result<Write, EditError> {
        Ok(plan::put(keys::name_owner(zone, self.name.as_wire()), &self.owner)?)
    }
}

impl Editor {
    /// Reads the managed names that a new zone would hide.
    pub(crate) async fn inherited_names(&self, zone: &ZoneName) -> Result<Vec<InheritedName>, EditError> {
        let Ok(apex) = Name::from_wire(&zone.wire) else { return Ok(Vec::new()) };
        let Some(parent) = self.closest_parent(&apex).await? else { return Ok(Vec::new()) };
        let project = match &self.scope {
            Scope::Member(project) | Scope::OperatorIn(project) => Some(project.as_str()),
            Scope::Operator => self.restored_project(),
        };
        let mut names = Vec::new();
        for (_, mut owner) in self.name_owners(&keys::name_owners(parent)).await? {
            let Ok(name) = Name::parse(&owner.name) else { continue };
            let is_allowed = owner.project.is_empty() || Some(owner.project.as_str()) == project;
            let is_alias_at_apex =
                name.depth() == apex.depth() && owner.sets.iter().any(|set| set.rtype == "CNAME");
            if owner.purpose == Purpose::Addresses && name.is_within(&apex) && is_allowed && !is_alias_at_apex
            {
                owner.zone.clone_from(&zone.text);
                names.push(InheritedName { name, owner });
            }
        }
        names.truncate(NAMES_MAX);
        Ok(names)
    }

    async fn closest_parent(&self, apex: &Name) -> Result<Option<Id>, EditError> {
        for ancestor in successors(apex.parent(), Name::parent) {
            if let Ok(name) = text::zone_name(&ancestor.to_string())
                && let Some(stored) = self.find_any(&name).await?
            {
                return Ok(Some(stored.zone.id));
            }
        }
        Ok(None)
    }
}
