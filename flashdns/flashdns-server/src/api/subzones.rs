//! What a zone inside another zone of the cloud means for both.

use std::collections::BTreeSet;

use flashdns_core::{Name, Zone, rtype, validate};
use tonic::Status;

use super::Api;
use crate::{editor::ZoneName, metadata::records::RecordSetRecord, plan::SetChange, text};

/// The parent's sets that are examined for a new subzone.
const HIDDEN_SETS_MAX: usize = 200;
const NOTES_MAX: usize = 20;

/// Whether a set of a parent zone is part of the delegation to `child`.
fn is_delegation(parent: &Zone, child: &Zone, name: &Name, rtype: &str) -> bool {
    let servers = [parent, child].map(|zone| zone.rrset(child.name(), rtype::NS));
    let is_server =
        servers.iter().flatten().flat_map(|set| &set.data).any(|data| {
            Name::from_wire(data).is_ok_and(|server| server.to_lowercase() == name.to_lowercase())
        });
    match rtype {
        "NS" | "DS" => name.depth() == child.name().depth(),
        "A" | "AAAA" => is_server,
        _ => false,
    }
}

impl Api {
    /// The name servers that a new zone takes from its parent: those that would serve it at once.
    pub(super) fn inherited_name_servers(&self, name: &ZoneName) -> Vec<String> {
        let parent = Name::from_wire(&name.wire).ok().and_then(|name| self.responder.parent_zone(&name));
        let Some(parent) = parent else { return Vec::new() };
        let has_secondaries = self
            .directory
            .get(parent.name())
            .is_some_and(|zone| !zone.current.settings.secondaries.is_empty());
        if has_secondaries || !validate::lame_name_servers(&parent).is_empty() {
            return Vec::new();
        }
        let servers = parent.rrset(parent.name(), rtype::NS);
        servers.map(|servers| text::to_stored(&servers).data).unwrap_or_default()
    }

    /// Names the sets of the parent that a zone hides and does not have itself, if the caller may see them.
    pub(super) async fn hidden_by(&self, name: &ZoneName) -> Result<Vec<String>, Status> {
        let Some(child) = self.served_zone(name) else { return Ok(Vec::new()) };
        let Some(parent) = self.responder.parent_zone(child.name()) else { return Ok(Vec::new()) };
        let parent_name =
            ZoneName { text: parent.name().to_string(), wire: parent.name().as_wire().to_vec() };
        let Some(stored) = self.editor.find(&parent_name).await? else { return Ok(Vec::new()) };
        let is_hidden = |set: &&RecordSetRecord| {
            text::rrset(set).is_ok_and(|parsed| {
                child.rrset(&parsed.owner, parsed.rtype).is_none()
                    && !is_delegation(&parent, &child, &parsed.owner, &set.rtype)
            })
        };
        let sets = self.editor.rows_within(&stored.zone, child.name(), HIDDEN_SETS_MAX).await?;
        let note = |set: &RecordSetRecord| {
            format!(
                "{} {}: is in zone {}, and no longer served; add it here",
                set.name, set.rtype, stored.zone.name
            )
        };
        Ok(sets.iter().filter(is_hidden).map(note).take(NOTES_MAX).collect())
    }

    /// Names the written sets that a subzone hides. `zone` is the parent after the changes.
    pub(super) fn hidden_writes(
        &self,
        zone: &Zone,
        changes: &[SetChange],
        other_notes: &[String],
    ) -> Vec<String> {
        let mut notes = BTreeSet::new();
        for SetChange { owner, set, .. } in changes.iter().filter(|change| !change.set.data.is_empty()) {
            let Ok(name) = Name::from_wire(owner) else { continue };
            let Some(child) = &self.closest_zone(&name) else { continue };
            let is_noted =
                other_notes.iter().any(|note| note.starts_with(&format!("{}: is below", set.name)));
            if child.name().depth() > zone.name().depth()
                && !is_noted
                && !is_delegation(zone, child, &name, &set.rtype)
            {
                notes.insert(format!(
                    "{}: is never served, because it belongs in zone {}",
                    set.name,
                    child.name()
                ));
            }
        }
        notes.into_iter().take(NOTES_MAX).collect()
    }
}
