//! Charges each change of a project's zone to the project's account, in the commit that makes the change.

use metadata_store::{Commit, MetadataStore as _, StoreError, Version, Write};

use super::{ATTEMPTS_MAX, EditError, Editor, back_off, new_commit};
use crate::{
    clock,
    metadata::{
        keys,
        projects::{Account, History, RetainedChange, ZoneSize, stored_bytes},
        records::{RecordSetRecord, ZoneRecord},
        settings::Settings,
    },
    plan::{self, Basis, Planned, Request},
    sweep,
};

/// Maximum number of unfinished imports per project. Their rows use store space but belong to no zone.
const UNFINISHED_IMPORTS_MAX: usize = 4;
/// The store accepts 1,024 compares and writes in a commit. The rest is for the history and the account.
const OPERATIONS_MAX: usize = 1_018;

type Sets<'a> = &'a [&'a RecordSetRecord];

/// The effect of a commit on a zone's record sets.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Effect<'a> {
    Created(Sets<'a>),
    Replaced(Sets<'a>),
    Changed { removed: Sets<'a>, added: Sets<'a> },
    Deleted,
}

impl Editor {
    /// Commits a planned change of record sets.
    pub(crate) async fn commit_plan(
        &self,
        basis: &Basis,
        request: &Request,
        change_plan: Planned,
    ) -> Result<Version, EditError> {
        let mut removed = Vec::new();
        for change in &request.changes {
            removed.extend(basis.rows.get(&plan::row_key(basis, change)).map(|row| &row.set));
        }
        let added: Vec<_> = change_plan.record_sets.iter().collect();
        let effect = Effect::Changed { removed: &removed, added: &added };
        self.commit_zone(&change_plan.zone, effect, new_commit(change_plan.compares, change_plan.writes))
            .await
    }

    /// Commits a change that compares the zone's record. That compare also covers the zone's owner.
    pub(crate) async fn commit_zone(
        &self,
        zone: &ZoneRecord,
        effect: Effect<'_>,
        mut commit: Commit,
    ) -> Result<Version, EditError> {
        self.charge(zone, effect, &mut commit).await?;
        Ok(self.commit(commit).await?)
    }

    /// Checks a change against the owning project's names and limits, and adds the accounting to its commit.
    pub(crate) async fn charge(
        &self,
        zone: &ZoneRecord,
        effect: Effect<'_>,
        commit: &mut Commit,
    ) -> Result<(), EditError> {
        let Some(project) = self.charged_project(zone, effect, commit).await? else { return Ok(()) };
        photon_runtime::audit::current().set_project(&project);
        let key = keys::account(&project);
        let (before, version) = self.read::<Account>(&key).await?;
        let mut account = before.clone();
        let bytes = match effect {
            Effect::Created(_) if account.is_closed => return Err(project_closed()),
            Effect::Created(sets) | Effect::Replaced(sets) => {
                self.check_records(&zone.name, sets).await?;
                self.collect_trash(&mut account).await?;
                Some(stored_bytes(sets)?)
            }
            Effect::Changed { removed, added } => {
                self.check_records(&zone.name, added).await?;
                let bytes = account.zones.get(&zone.name).map_or(0, |size| size.bytes);
                Some((bytes + stored_bytes(added)?).saturating_sub(stored_bytes(removed)?))
            }
            Effect::Deleted => None,
        };
        if let Some(bytes) = bytes {
            account.zones.insert(zone.name.clone(), ZoneSize { record_sets: zone.record_sets, bytes });
            account.check_growth(before.usage())?;
            self.trim_history(zone, commit).await?;
        } else {
            account.zones.remove(&zone.name);
        }
        if self.member_project().is_some() {
            account.trash.extend(puts(commit, keys::TRASH).map(|(key, _)| key.to_owned()));
        }
        if account != before {
            plan::replace(commit, key, version, &account)?;
        }
        Ok(())
    }

    /// The project that owns the zone. For a new zone, this also stores the owner.
    async fn charged_project(
        &self,
        zone: &ZoneRecord,
        effect: Effect<'_>,
        commit: &mut Commit,
    ) -> Result<Option<String>, EditError> {
        if let Some(settings) = &self.restored {
            self.admit_restored(zone, settings, effect, commit).await?;
        }
        if !matches!(effect, Effect::Created(_)) {
            return Ok(self.owner_noting_ttl(zone, effect, commit).await?.map(|owner| owner.project));
        }
        if self.restored.is_some() {
            return Ok(self.restored_project().map(str::to_owned));
        }
        let Some(owner) = self.admit_zone(&zone.name, commit).await? else { return Ok(None) };
        let project = owner.project.clone();
        let settings = Settings { owner: Some(owner), ..Settings::default() };
        commit.writes.push(plan::put(keys::settings(zone.id), &settings)?);
        Ok(Some(project))
    }

    async fn trim_history(&self, zone: &ZoneRecord, commit: &mut Commit) -> Result<(), EditError> {
        let key = keys::history(zone.id);
        let (mut history, _) = self.read::<History>(&key).await?;
        let response = puts(commit, keys::DONE).next();
        let change = RetainedChange {
            sequence: zone.change_seq,
            answer: response.map(|(key, _)| key.to_owned()),
            bytes: puts(commit, keys::LOG).chain(response).map(|(_, bytes)| bytes).sum(),
        };
        let operations = commit.compares.len() + commit.writes.len();
        for expired in history.push(change, OPERATIONS_MAX.saturating_sub(operations) / 2) {
            commit.writes.push(Write::Delete { key: keys::change(zone.id, expired.sequence) });
            commit.writes.extend(expired.answer.map(|key| Write::Delete { key }));
        }
        commit.writes.push(plan::put(key, &history)?);
        Ok(())
    }

    /// Commits the trash record that begins an import, and counts it for a member's project.
    pub(crate) async fn begin_import(&self, zone: &str, trash_write: Write) -> Result<Version, EditError> {
        for attempt in 1..=ATTEMPTS_MAX {
            let mut commit = new_commit(Vec::new(), vec![trash_write.clone()]);
            if let Some(project) = self.member_project() {
                let key = keys::account(project);
                let (mut account, version) = self.read::<Account>(&key).await?;
                self.collect_trash(&mut account).await?;
                if account.trash.len() >= UNFINISHED_IMPORTS_MAX {
                    let message = format!(
                        "the project has {UNFINISHED_IMPORTS_MAX} running or interrupted imports, which is the \
                         limit; an interrupted one counts for 15 minutes"
                    );
                    return Err(StoreError::NoSpace { what: message }.into());
                }
                account.trash.insert(trash_write.key().to_owned());
                plan::replace(&mut commit, key, version, &account)?;
            }
            match self.commit(commit).await {
                Err(StoreError::Conflict(_)) => back_off(attempt).await,
                result => return Ok(result?),
            }
        }
        Err(EditError::Contended { zone: zone.to_owned() })
    }

    /// Collects a project's due trash before it adds a zone or an import, so that it cannot outrun the
    /// sweeper.
    async fn collect_trash(&self, account: &mut Account) -> Result<(), StoreError> {
        for key in std::mem::take(&mut account.trash) {
            let Some(trash_record) = self.store.get(&key, Version::ABSENT).await? else { continue };
            sweep::collect(&self.store, &trash_record, clock::unix_ms()).await?;
            if self.store.get(&key, Version::ABSENT).await?.is_some() {
                account.trash.insert(key);
            }
        }
        Ok(())
    }

    pub(crate) async fn account(&self, project: &str) -> Result<Account, EditError> {
        let (account, _) = self.read(&keys::account(project)).await?;
        Ok(account)
    }
}

pub(super) fn project_closed() -> EditError {
    StoreError::Denied { what: "the project is being deleted".to_owned() }.into()
}

/// The keys and value sizes that a commit writes under a prefix.
fn puts<'a>(commit: &'a Commit, prefix: &'a str) -> impl Iterator<Item = (&'a str, usize)> {
    commit.writes.iter().filter_map(move |write| match write {
        Write::Put { key, value } if key.starts_with(prefix) => Some((key.as_str(), value.len())),
        _ => None,
    })
}
