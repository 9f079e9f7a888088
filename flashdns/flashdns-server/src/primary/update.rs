//! Commits a dynamic update (RFC 2136) as one change of the zone. Prerequisites and the key are checked
//! against the store, and the commit fails if the zone changed since, so an update is atomic across nodes.

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use flashdns_core::{
    Change, Name, RrSet, Zone,
    message::{Message, Rcode},
    rtype,
    update::{self, Grant},
    validate,
};
use metadata_store::{StoreError, Version};
use photon_runtime::errors::chain;
use tonic::Code;

use super::{PROJECT_UPDATES_MAX, Primary, Suspension, activity::Outcome, project_permit, replays::UpdateId};
use crate::{
    clock,
    editor::{ATTEMPTS_MAX, EditError, ZoneName, back_off},
    metadata::{keys, settings::TsigKey},
    owners::{Objection, Owners},
    plan::{self, Author, Basis, Planned, Precondition, SetChange},
    served_zones::ServedZone,
    text::{self, TextError},
};

/// Maximum number of record sets that one update may change. They must fit in one commit.
const CHANGES_MAX: usize = 1000;
/// Maximum number of compares of rows that fit in a commit beside their writes.
const ROW_COMPARES_MAX: usize = 400;
/// Maximum number of names in one message.
const NAMES_MAX: usize = 2000;
const TIMEOUT: Duration = Duration::from_secs(10);
const SERVE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum UpdateError {
    #[error("the key does not allow this change")]
    Forbidden,
    #[error(transparent)]
    Suspended(Suspension),
    #[error("more than {NAMES_MAX} names or {CHANGES_MAX} changed record sets")]
    TooLarge,
    #[error("too many updates are in progress, or the metadata store is too slow")]
    Overloaded,
    #[error("unmet prerequisite or invalid message")]
    Rejected(Rcode),
    #[error(transparent)]
    Invalid(#[from] TextError),
    #[error(transparent)]
    Edit(#[from] EditError),
}

impl UpdateError {
    fn audit_code(&self) -> Code {
        match self {
            Self::Forbidden | Self::Suspended(Suspension::AccessEnded) => Code::PermissionDenied,
            // The commit may have been sent.
            Self::Overloaded => Code::DeadlineExceeded,
            _ if self.rcode() == Rcode::ServFail => Code::Unavailable,
            _ => Code::FailedPrecondition,
        }
    }

    fn rcode(&self) -> Rcode {
        match self {
            Self::Rejected(rcode) => *rcode,
            Self::Suspended(suspension) => suspension.rcode(),
            Self::Forbidden | Self::TooLarge | Self::Invalid(_) | Self::Edit(EditError::Refused(_)) => {
                Rcode::Refused
            }
            Self::Edit(EditError::Store(StoreError::NoSpace { .. } | StoreError::Denied { .. })) => {
                Rcode::Refused
            }
            Self::Edit(EditError::NoZone { .. }) => Rcode::NotAuth,
            Self::Overloaded | Self::Edit(_) => Rcode::ServFail,
        }
    }
}

impl Primary {
    pub(crate) async fn update(
        &self,
        zone: &ServedZone,
        key: &TsigKey,
        message: &Message,
        id: UpdateId,
        client: IpAddr,
    ) -> Rcode {
        let zone_id = zone.current.record.id;
        if let Some(rcode) = self.replays.response(zone_id, id) {
            return rcode;
        }
        let author = Author {
            actor: format!("TSIG key {}", key.name),
            comment: format!("dynamic update from {client}"),
            at_unix_ms: clock::unix_ms(),
        };
        let name = zone.name();
        let call = self.audit_update(zone, key, message, client);
        let commit_result = tokio::time::timeout(TIMEOUT, self.commit(zone, key, message, id, &author)).await;
        let result = commit_result.unwrap_or(Err(UpdateError::Overloaded));
        let rcode = result.as_ref().map_or_else(UpdateError::rcode, |_| Rcode::NoError);
        // After SERVFAIL, the client may send the same message again.
        if rcode != Rcode::ServFail {
            self.replays.remember(zone_id, id, rcode);
        }
        call.finish(result.as_ref().map_or_else(UpdateError::audit_code, |_| Code::Ok)).await;
        match result {
            Ok(version) => {
                self.activity.updates.count(Outcome::Ok);
                self.status.wait_for(&name, version, SERVE_TIMEOUT).await;
            }
            Err(error) => {
                self.activity.updates.count(if rcode == Rcode::ServFail {
                    Outcome::Failed
                } else {
                    Outcome::Refused
                });
                tracing::info!(zone = name.text, key = key.name, %client, ?rcode, error = %chain(&error), "update failed");
            }
        }
        rcode
    }

    async fn commit(
        &self,
        zone: &ServedZone,
        key: &TsigKey,
        message: &Message,
        id: UpdateId,
        author: &Author,
    ) -> Result<Version, UpdateError> {
        if let Some(suspension) = self.suspension(key) {
            return Err(UpdateError::Suspended(suspension));
        }
        let name = &zone.name();
        let repeat = (id.idempotency_id(), 0);
        let records = message.answers.iter().chain(&message.authority);
        let names: BTreeSet<Name> = records.map(|record| record.owner.to_lowercase()).collect();
        let owners: Vec<&[u8]> = names.iter().map(Name::as_wire).collect();
        if owners.len() > NAMES_MAX {
            return Err(UpdateError::TooLarge);
        }
        let served_zone = zone.unsigned.as_ref().unwrap_or(&zone.current.zone);
        let editor = self.editor.for_member(zone.project());
        let _share = project_permit(&self.project_updates, zone, PROJECT_UPDATES_MAX)
            .or(Err(UpdateError::Overloaded))?;
        let _permit = self.updates.try_acquire().or(Err(UpdateError::Overloaded))?;
        let _lock = editor.lock_zone(name).await;
        for attempt in 1..=ATTEMPTS_MAX {
            let stored = editor.zone(name).await?;
            if !key.update || !editor.settings(&stored).await?.0.tsig_keys.contains(key) {
                return Err(UpdateError::Forbidden);
            }
            if let Some(applied) = editor.previous_result(&stored.zone, Some(&repeat)).await? {
                return Ok(applied.version);
            }
            let basis = editor.read_basis(name, stored, owners.clone()).await?;
            let existing = names.iter().filter(|name| !basis.sets_at(name.as_wire()).is_empty());
            let holders = editor.owners_of(basis.zone.id, &name.wire, existing.cloned().collect()).await?;
            let request = evaluate(&basis, served_zone, key, message)
                .and_then(|sets| respect_owners(&basis, &holders, sets))
                .and_then(|sets| build_request(name, served_zone, sets, author));
            let planned = request.and_then(|request| {
                let request = plan::Request { repeat: Some(repeat.clone()), ..request };
                let planned = plan::plan(&basis, &request).map_err(EditError::from)?;
                Ok(planned.map(|planned| (request, fit_commit(planned))))
            });
            match planned {
                Ok(Some((request, planned))) => match editor.commit_plan(&basis, &request, planned).await {
                    Err(EditError::Store(StoreError::Conflict(_))) => (),
                    commit_result => return Ok(commit_result?),
                },
                // Without a commit, only an unchanged zone shows that the reads were consistent.
                result => {
                    if editor.zone(name).await?.version == basis.version {
                        return result.map(|_| basis.version);
                    }
                }
            }
            back_off(attempt).await;
        }
        Err(EditError::Contended { zone: name.text.clone() }.into())
    }
}

fn evaluate(
    basis: &Basis,
    served_zone: &Zone,
    key: &TsigKey,
    message: &Message,
) -> Result<Vec<RrSet>, UpdateError> {
    let soa = plan::soa_set(&basis.zone);
    let current =
        basis.rows.values().map(|row| &row.set).chain([&soa]).map(text::rrset).collect::<Result<_, _>>()?;
    let names =
        key.names.iter().map(|name| Name::parse(name)).collect::<Result<_, _>>().map_err(TextError::from)?;
    match update::evaluate(served_zone.name(), current, message, &Grant { names, types: key.types.clone() }) {
        Ok(sets) if sets.len() > CHANGES_MAX => Err(UpdateError::TooLarge),
        Err(Rcode::Refused) => Err(UpdateError::Forbidden),
        other => other.map_err(UpdateError::Rejected),
    }
}

/// Leaves out what would change owned records. Sync tools delete all that their files lack, and a refusal would
/// keep them from doing the rest.
fn respect_owners(basis: &Basis, owners: &Owners, sets: Vec<RrSet>) -> Result<Vec<RrSet>, UpdateError> {
    let mut allowed = Vec::new();
    for set in sets {
        match owners.check(&basis.sets_at(set.owner.as_wire()), &text::to_stored(&set)) {
            None => allowed.push(set),
            Some(Objection { merged, holder, .. }) => {
                tracing::debug!(name = %set.owner, owner = %holder, "an update leaves owned records as they are");
                allowed.extend(merged.as_ref().map(text::rrset).transpose()?);
            }
        }
    }
    Ok(allowed)
}

/// Drops the compares of rows from a large commit. The compare of the zone's record covers them.
fn fit_commit(mut planned: Planned) -> Planned {
    if planned.compares.len() > ROW_COMPARES_MAX {
        planned.compares.retain(|compare| !compare.key.starts_with(keys::RECORD_SETS));
    }
    planned
}

/// Validates the changed sets by the same rules as the API.
fn build_request(
    name: &ZoneName,
    served_zone: &Zone,
    sets: Vec<RrSet>,
    author: &Author,
) -> Result<plan::Request, UpdateError> {
    let mut changes = Vec::new();
    let mut soa = None;
    let mut preview = Vec::new();
    for set in sets {
        if set.rtype == rtype::SOA {
            soa = text::decode_soa(&set).map(|(soa, _serial)| text::soa(name, soa)).transpose()?;
            continue;
        }
        let owner = set.owner.to_lowercase().as_wire().to_vec();
        changes.push(SetChange {
            owner,
            set: text::to_stored(&set),
            precondition: Precondition::None,
            keeps_ttl: false,
        });
        if set.data.is_empty() {
            preview.push(Change::Delete { owner: set.owner, rtype: set.rtype });
        } else {
            text::check_servable(served_zone.name(), &set)?;
            preview.push(Change::Put(set));
        }
    }
    let after = served_zone.with_changes(&preview).map_err(TextError::from)?;
    validate::below_dname(served_zone, &after, &preview).map_err(TextError::from)?;
    Ok(plan::Request { changes, soa, expected: Version::ABSENT, author: author.clone(), repeat: None })
}
