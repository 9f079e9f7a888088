//! Commits a dynamic update (RFC 2136) as one change of the zone. Prerequisites and the key are checked against the store,
//! and the commit fails if the zone changed since, so an update is atomic across nodes.

use std::{net::IpAddr, time::Duration};

use flashdns_core::{
    Change, Name, RrSet, Zone,
    message::{Message, Rcode},
    rtype,
    update::{self, Grant},
    validate,
};
use metadata_store::{StoreError, Version};
use photon_runtime::errors::chain;

use super::{PROJECT_UPDATES_MAX, Primary, project_permit};
use crate::{
    clock,
    directory::ServedZone,
    editor::{ATTEMPTS_MAX, EditError, ZoneName, give_way},
    metadata::settings::TsigKey,
    plan::{self, Author, Basis, Precondition, SetChange},
    text::{self, TextError},
};

/// Record sets that one update may change, as in the API.
const CHANGES_MAX: usize = 500;
/// Prerequisites and update records in one message.
const RECORDS_MAX: usize = 2000;
const TIMEOUT: Duration = Duration::from_secs(10);
const SERVED_WITHIN: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum UpdateError {
    #[error("the key does not allow this change")]
    Forbidden,
    #[error("more than {RECORDS_MAX} records or {CHANGES_MAX} changed record sets")]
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
    fn rcode(&self) -> Rcode {
        match self {
            Self::Rejected(rcode) => *rcode,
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
        client: IpAddr,
    ) -> Rcode {
        let author = Author {
            actor: format!("TSIG key {}", key.name),
            comment: format!("dynamic update from {client}"),
            at_unix_ms: clock::unix_ms(),
        };
        let name = zone.name();
        let committed = tokio::time::timeout(TIMEOUT, self.commit(&name, zone, key, message, &author)).await;
        match committed.unwrap_or(Err(UpdateError::Overloaded)) {
            Ok(version) => {
                self.status.wait_for(&name, version, SERVED_WITHIN).await;
                Rcode::NoError
            }
            Err(error) => {
                tracing::info!(zone = name.text, key = key.name, %client, rcode = ?error.rcode(), error = %chain(&error), "update failed");
                error.rcode()
            }
        }
    }

    async fn commit(
        &self,
        name: &ZoneName,
        zone: &ServedZone,
        key: &TsigKey,
        message: &Message,
        author: &Author,
    ) -> Result<Version, UpdateError> {
        let owners: Vec<&[u8]> =
            message.answers.iter().chain(&message.authority).map(|record| record.owner.as_wire()).collect();
        if owners.len() > RECORDS_MAX {
            return Err(UpdateError::TooLarge);
        }
        let served = zone.unsigned.as_ref().unwrap_or(&zone.current.zone);
        let editor = self.editor.for_member(zone.project());
        let _share = project_permit(&self.project_updates, zone, PROJECT_UPDATES_MAX)
            .or(Err(UpdateError::Overloaded))?;
        let _permit = self.updates.try_acquire().or(Err(UpdateError::Overloaded))?;
        let _lock = editor.queue(name).await;
        for attempt in 1..=ATTEMPTS_MAX {
            let stored = editor.zone(name).await?;
            if !key.update || !editor.settings(&stored).await?.0.tsig_keys.contains(key) {
                return Err(UpdateError::Forbidden);
            }
            let basis = editor.basis(name, stored, owners.clone()).await?;
            let request =
                evaluate(&basis, served, key, message).and_then(|sets| request(name, served, sets, author));
            let planned = request.and_then(|request| {
                let planned = plan::plan(&basis, &request).map_err(EditError::from)?;
                Ok(planned.map(|planned| (request, planned)))
            });
            match planned {
                Ok(Some((request, planned))) => match editor.commit_plan(&basis, &request, planned).await {
                    Err(EditError::Store(StoreError::Conflict(_))) => (),
                    committed => return Ok(committed?),
                },
                // Without a commit, only an unchanged zone shows that the reads were consistent.
                result => {
                    if editor.zone(name).await?.version == basis.version {
                        return result.map(|_| basis.version);
                    }
                }
            }
            give_way(attempt).await;
        }
        Err(EditError::Contended { zone: name.text.clone() }.into())
    }
}

fn evaluate(
    basis: &Basis,
    served: &Zone,
    key: &TsigKey,
    message: &Message,
) -> Result<Vec<RrSet>, UpdateError> {
    let soa = plan::soa_set(&basis.zone);
    let current =
        basis.rows.values().map(|row| &row.set).chain([&soa]).map(text::rrset).collect::<Result<_, _>>()?;
    let names =
        key.names.iter().map(|name| Name::parse(name)).collect::<Result<_, _>>().map_err(TextError::from)?;
    match update::evaluate(served.name(), current, message, &Grant { names, types: key.types.clone() }) {
        Ok(sets) if sets.len() > CHANGES_MAX => Err(UpdateError::TooLarge),
        Err(Rcode::Refused) => Err(UpdateError::Forbidden),
        other => other.map_err(UpdateError::Rejected),
    }
}

/// Validates the changed sets by the same rules as the API.
fn request(
    name: &ZoneName,
    served: &Zone,
    sets: Vec<RrSet>,
    author: &Author,
) -> Result<plan::Request, UpdateError> {
    let (mut changes, mut soa, mut preview) = (Vec::new(), None, Vec::new());
    for set in sets {
        if set.rtype == rtype::SOA {
            soa = text::soa_of(&set).map(|(soa, _serial)| text::soa(name, soa)).transpose()?;
            continue;
        }
        let owner = set.owner.to_lowercase().as_wire().to_vec();
        changes.push(SetChange {
            owner,
            set: text::stored(&set),
            precondition: Precondition::None,
            keeps_ttl: false,
        });
        if set.data.is_empty() {
            preview.push(Change::Delete { owner: set.owner, rtype: set.rtype });
        } else {
            text::servable(served.name(), &set)?;
            preview.push(Change::Put(set));
        }
    }
    let after = served.with_changes(&preview).map_err(TextError::from)?;
    validate::below_dname(served, &after, &preview).map_err(TextError::from)?;
    Ok(plan::Request { changes, soa, expected: Version::ABSENT, author: author.clone(), repeat: None })
}
