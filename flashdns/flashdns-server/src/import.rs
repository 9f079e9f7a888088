//! Atomically replaces all records of a zone with those of a zone file of any size, under one new serial.
//!
//! The rows are written to a new, invisible generation in commits of bounded size, and a final commit
//! switches the zone to it. A trash record for the generation is stored before its first row; the final
//! commit deletes that record and marks the old generation as trash. A crash at any point therefore leaves
//! either the old or the new zone, and leaks no rows.

mod retained;

use std::{
    collections::BTreeSet,
    pin::pin,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use futures::StreamExt as _;
use metadata_store::{Commit, MetadataStore as _, Scan, StoreError, Version, Write};

use self::retained::{Retained, SetKey};
use crate::{
    clock,
    editor::{ATTEMPTS_MAX, EditError, Editor, Effect, Stored, ZoneName, back_off, first_serial, new_commit},
    metadata::{
        decode, keys,
        records::{ChangeRecord, Id, RecordSetRecord, SoaRecord, TrashRecord, ZoneRecord},
    },
    plan::{self, Author},
};

/// Maximum number of rows per commit. The store allows 1,024 operations.
const ROWS_MAX: usize = 500;
/// Maximum size of a commit. The store allows 8 MiB.
const COMMIT_BYTES_MAX: usize = 4 << 20;
const COMMIT_CONCURRENCY: usize = 4;
/// How long after an import's last renewal the sweeper may delete its rows.
const EXPIRES_MS: i64 = 15 * 60 * 1000;
/// How often a running import extends its expiry time.
const RENEW_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// The change log lists an import's differences only if the old and new zone have at most this many record
/// sets in total.
const LISTED_SETS_MAX: usize = 5000;

/// A parsed and validated zone file.
#[derive(Debug, Clone)]
pub struct ZoneFile {
    /// The SOA fields.
    pub soa: SoaRecord,
    /// The serial in the file.
    pub serial: u32,
    /// All record sets except the SOA, without duplicates, each with its owner in lowercase wire format.
    pub sets: Vec<(Vec<u8>, RecordSetRecord)>,
    /// The number of records.
    pub records: u64,
    /// Whether the zone keeps its current SOA and apex NS records. If so, `sets` has no apex NS set.
    pub keeps_apex: bool,
}

/// The progress of an import.
#[derive(Debug, Default)]
pub struct Progress {
    stored: AtomicU64,
    record_sets: AtomicU64,
    notes: OnceLock<Vec<String>>,
}

impl Progress {
    /// Returns the number of record sets stored so far and the total. Both are 0 while the file is being
    /// parsed.
    pub fn now(&self) -> (u64, u64) {
        (self.stored.load(Ordering::Relaxed), self.record_sets.load(Ordering::Relaxed))
    }

    /// The remarks of a finished import on the records that it does not own.
    pub(crate) fn notes(&self) -> Vec<String> {
        self.notes.get().cloned().unwrap_or_default()
    }
}

/// The zone state that an import replaces.
struct PreviousState {
    zone: Option<Stored>,
    /// The zone's name servers, if it keeps them.
    servers: Option<RecordSetRecord>,
    retained: Retained,
}

impl PreviousState {
    fn sets_after<'a>(&'a self, file: &'a ZoneFile) -> Vec<&'a RecordSetRecord> {
        let overrides = &self.retained.overrides;
        let overridden: BTreeSet<_> = overrides.keys().map(|(owner, rtype)| (owner, rtype)).collect();
        let from_file = file.sets.iter().filter(|(owner, set)| !overridden.contains(&(owner, &set.rtype)));
        from_file.map(|(_, set)| set).chain(overrides.values().flatten()).chain(&self.servers).collect()
    }

    fn effect<'a>(&self, sets: &'a [&'a RecordSetRecord]) -> Effect<'a> {
        if self.zone.is_some() { Effect::Replaced(sets) } else { Effect::Created(sets) }
    }
}

/// The generation that an import writes.
struct Generation {
    root: Id,
    /// Version of the generation's trash record.
    trash_version: Version,
}

/// Replaces the zone's records with the file's, or creates the zone from them.
///
/// # Errors
/// [`EditError::ImportExpired`], [`EditError::Contended`] or [`EditError::Store`]. The zone is never partly
/// replaced.
pub async fn import(
    editor: &Editor,
    name: &ZoneName,
    file: &ZoneFile,
    author: &Author,
    progress: &Progress,
) -> Result<Stored, EditError> {
    check_in_advance(editor, name, file, author).await?;
    let mut generation = begin_generation(editor, name, author).await?;
    // Report no progress before the checks have passed: the first progress gives a JSON caller status 200.
    progress.record_sets.store(file.sets.len() as u64, Ordering::Relaxed);
    write_rows(editor, &mut generation, file, progress).await.map_err(|error| match error {
        // Row commits have no compares, so a conflict means that renewing the trash record failed.
        EditError::Store(StoreError::Conflict(_)) => EditError::ImportExpired { zone: name.text.clone() },
        other => other,
    })?;
    // Only the final commit needs the zone lock, since the rows are invisible until then.
    let _guard = editor.lock_zone(name).await;
    let mut staged = Retained::default();
    for attempt in 1..=ATTEMPTS_MAX {
        let previous = read_previous(editor, name, file).await?;
        stage_retained(editor, generation.root, file, &staged, &previous.retained).await?;
        let (zone, commit) = plan_cutover(editor, name, file, author, &generation, &previous).await?;
        match editor.commit_zone(&zone, previous.effect(&previous.sets_after(file)), commit).await {
            Ok(version) => {
                progress.notes.get_or_init(|| previous.retained.notes);
                return Ok(Stored { zone, version });
            }
            Err(EditError::Store(StoreError::Conflict(_))) => {
                check_not_expired(editor, name, &generation).await?;
                back_off(attempt).await;
            }
            Err(error) => return Err(error),
        }
        staged = previous.retained;
    }
    Err(EditError::Contended { zone: name.text.clone() })
}

/// Reads the zone record and the sets that outlive the import. Every row change also writes the zone record,
/// which the final commit compares, so a stale set causes a conflict.
async fn read_previous(
    editor: &Editor,
    name: &ZoneName,
    file: &ZoneFile,
) -> Result<PreviousState, EditError> {
    let zone = if file.keeps_apex { Some(editor.zone(name).await?) } else { editor.find(name).await? };
    let mut previous = PreviousState { zone, servers: None, retained: Retained::default() };
    if let Some(Stored { zone, .. }) = &previous.zone {
        previous.retained = retained::read(editor, name, zone, file).await?;
        if file.keeps_apex {
            previous.servers = editor.name_servers(name, zone).await?;
        }
    } else {
        previous.retained = retained::inherit(editor, name, file).await?;
    }
    Ok(previous)
}

/// Checks a project's names and limits before any row is written. The last commit checks them again.
async fn check_in_advance(
    editor: &Editor,
    name: &ZoneName,
    file: &ZoneFile,
    author: &Author,
) -> Result<(), EditError> {
    let previous = read_previous(editor, name, file).await?;
    let sets = previous.sets_after(file);
    let mut zone =
        next_zone_record(name, file, author, Id::random(), previous.zone.as_ref().map(|stored| &stored.zone));
    zone.record_sets = sets.len() as u64 + 1;
    editor.charge(&zone, previous.effect(&sets), &mut Commit::default()).await
}

async fn begin_generation(
    editor: &Editor,
    name: &ZoneName,
    author: &Author,
) -> Result<Generation, EditError> {
    let root = Id::random();
    let trash_record = new_trash_record(vec![keys::rows(root)], author.at_unix_ms + EXPIRES_MS);
    let write = plan::put(keys::trash(root), &trash_record)?;
    let trash_version = editor.begin_import(&name.text, write).await?;
    Ok(Generation { root, trash_version })
}

fn new_trash_record(prefixes: Vec<String>, not_before_unix_ms: i64) -> TrashRecord {
    TrashRecord { prefixes, not_before_unix_ms, doomed: false }
}

async fn write_rows(
    editor: &Editor,
    generation: &mut Generation,
    file: &ZoneFile,
    progress: &Progress,
) -> Result<(), EditError> {
    let write = |batch: Result<Vec<Write>, EditError>| async move {
        let batch = batch?;
        let rows = batch.len() as u64;
        editor.commit(new_commit(Vec::new(), batch)).await?;
        progress.stored.fetch_add(rows, Ordering::Relaxed);
        Ok::<(), EditError>(())
    };
    let batches = futures::stream::iter(batches(generation.root, file));
    let mut commits = pin!(batches.map(write).buffer_unordered(COMMIT_CONCURRENCY));
    let mut renewed_at = Instant::now();
    while let Some(result) = commits.next().await {
        result?;
        if renewed_at.elapsed() > RENEW_INTERVAL {
            renew(editor, generation).await?;
            renewed_at = Instant::now();
        }
    }
    Ok(())
}

/// Extends the expiry time of the generation's trash record.
async fn renew(editor: &Editor, generation: &mut Generation) -> Result<(), EditError> {
    let key = keys::trash(generation.root);
    let trash_record = new_trash_record(vec![keys::rows(generation.root)], clock::unix_ms() + EXPIRES_MS);
    let compares = vec![plan::compare(key.clone(), generation.trash_version)];
    generation.trash_version =
        editor.commit(new_commit(compares, vec![plan::put(key, &trash_record)?])).await?;
    Ok(())
}

/// Turns the generation's rows from the file with `staged` into the file with `retained`.
async fn stage_retained(
    editor: &Editor,
    root: Id,
    file: &ZoneFile,
    staged: &Retained,
    retained: &Retained,
) -> Result<(), EditError> {
    let all_keys: BTreeSet<&SetKey> = staged.overrides.keys().chain(retained.overrides.keys()).collect();
    let mut writes = Vec::new();
    for key in all_keys.into_iter().filter(|key| staged.overrides.get(key) != retained.overrides.get(key)) {
        let (owner, rtype) = key;
        let from_file = || file.sets.iter().find(|(name, set)| name == owner && set.rtype == *rtype);
        let set = retained.overrides.get(key).map_or_else(|| from_file().map(|(_, set)| set), Option::as_ref);
        let key = keys::record_set(root, owner, rtype);
        writes.push(match set {
            Some(set) => plan::put(key, set),
            None => Ok(Write::Delete { key }),
        });
    }
    for batch in into_batches(writes.into_iter()) {
        editor.commit(new_commit(Vec::new(), batch?)).await?;
    }
    Ok(())
}

/// Splits the rows into batches of bounded size. They are encoded lazily, so that progress is reported from
/// the start.
fn batches(root: Id, file: &ZoneFile) -> impl Iterator<Item = Result<Vec<Write>, EditError>> {
    let write = move |(owner, set): &(Vec<u8>, RecordSetRecord)| {
        plan::put(keys::record_set(root, owner, &set.rtype), set)
    };
    into_batches(file.sets.iter().map(write))
}

fn into_batches(
    writes: impl Iterator<Item = Result<Write, plan::Refused>>,
) -> impl Iterator<Item = Result<Vec<Write>, EditError>> {
    let mut writes = writes.peekable();
    std::iter::from_fn(move || {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(write) = writes.next_if(|write| {
            bytes += write.as_ref().map_or(0, size);
            batch.is_empty() || (batch.len() < ROWS_MAX && bytes <= COMMIT_BYTES_MAX)
        }) {
            match write {
                Ok(write) => batch.push(write),
                Err(error) => return Some(Err(error.into())),
            }
        }
        (!batch.is_empty()).then_some(Ok(batch))
    })
}

fn size(write: &Write) -> usize {
    match write {
        Write::Put { key, value } => key.len() + value.len(),
        Write::Delete { key } => key.len(),
    }
}

/// Returns the new zone record and the commit that switches the zone to the new generation.
async fn plan_cutover(
    editor: &Editor,
    name: &ZoneName,
    file: &ZoneFile,
    author: &Author,
    generation: &Generation,
    state: &PreviousState,
) -> Result<(ZoneRecord, Commit), EditError> {
    let PreviousState { zone: previous, servers, .. } = state;
    let sets = state.sets_after(file);
    let mut zone =
        next_zone_record(name, file, author, generation.root, previous.as_ref().map(|stored| &stored.zone));
    zone.record_sets = sets.len() as u64 + 1;
    let entry = change_entry(editor, &zone, &sets, author, previous.as_ref()).await?;
    let version = previous.as_ref().map_or(Version(0), |stored| stored.version);
    let compares = vec![
        plan::compare(name.key(), version),
        plan::compare(keys::trash(generation.root), generation.trash_version),
    ];
    let mut writes = vec![plan::put(name.key(), &zone)?, Write::Delete { key: keys::trash(generation.root) }];
    for entry in &state.retained.inherited {
        writes.push(entry.put_owner(zone.id)?);
    }
    if let Some(servers) = servers {
        writes.push(plan::put(keys::record_set(generation.root, &name.wire, &servers.rtype), servers)?);
    }
    writes.push(match plan::log_entry(&zone, &entry) {
        Err(plan::Refused::TooLarge { .. }) => plan::log_entry(&zone, &unlisted(entry))?,
        other => other?,
    });
    if let Some(Stored { zone: old, .. }) = previous {
        let trash_record = new_trash_record(vec![keys::rows(old.root)], author.at_unix_ms);
        writes.push(plan::put(keys::trash(old.root), &trash_record)?);
    }
    Ok((zone, new_commit(compares, writes)))
}

fn unlisted(entry: ChangeRecord) -> ChangeRecord {
    ChangeRecord { removed: Vec::new(), added: Vec::new(), unlisted: true, ..entry }
}

fn next_zone_record(
    name: &ZoneName,
    file: &ZoneFile,
    author: &Author,
    root: Id,
    previous: Option<&ZoneRecord>,
) -> ZoneRecord {
    let record_sets = file.sets.len() as u64 + 1;
    let soa = file.soa.clone();
    match previous {
        Some(old) => {
            let soa = if file.keeps_apex { old.soa.clone() } else { soa };
            let next = plan::next_serial(old.serial);
            let serial = if plan::is_newer(file.serial, old.serial) { file.serial } else { next };
            ZoneRecord { root, serial, soa, record_sets, change_seq: old.change_seq + 1, ..old.clone() }
        }
        None => ZoneRecord {
            name: name.text.clone(),
            id: Id::random(),
            root,
            serial: if file.serial == 0 { first_serial(author.at_unix_ms) } else { file.serial },
            soa,
            record_sets,
            created_unix_ms: author.at_unix_ms,
            change_seq: 1,
        },
    }
}

/// Builds the change log entry. It lists the differences only if the old and new zone are small enough.
async fn change_entry(
    editor: &Editor,
    zone: &ZoneRecord,
    sets: &[&RecordSetRecord],
    author: &Author,
    previous: Option<&Stored>,
) -> Result<ChangeRecord, EditError> {
    let entry = ChangeRecord {
        serial: zone.serial,
        at_unix_ms: author.at_unix_ms,
        actor: author.actor.clone(),
        comment: author.comment.clone(),
        removed: Vec::new(),
        added: Vec::new(),
        unlisted: false,
    };
    let previous_sets = previous.map_or(0, |stored| stored.zone.record_sets);
    if previous_sets.saturating_add(zone.record_sets) > LISTED_SETS_MAX as u64 {
        return Ok(unlisted(entry));
    }
    let mut removed = Vec::new();
    if let Some(Stored { zone: old, .. }) = previous {
        removed = all_rows(editor, old.root).await?;
        removed.push(plan::soa_set(old));
    }
    let mut added: Vec<RecordSetRecord> = sets.iter().copied().cloned().collect();
    added.push(plan::soa_set(zone));
    let (removed, added) = without_common(removed, added);
    Ok(ChangeRecord { removed, added, ..entry })
}

type Sets = Vec<RecordSetRecord>;

fn without_common(removed: Sets, added: Sets) -> (Sets, Sets) {
    let key = |set: &RecordSetRecord| (set.name.to_ascii_lowercase(), set.rtype.clone());
    let old: std::collections::BTreeMap<_, _> = removed.iter().map(|set| (key(set), set.clone())).collect();
    let new: std::collections::BTreeMap<_, _> = added.iter().map(|set| (key(set), set.clone())).collect();
    let only_old = removed.into_iter().filter(|set| new.get(&key(set)) != Some(set)).collect();
    let only_new = added.into_iter().filter(|set| old.get(&key(set)) != Some(set)).collect();
    (only_old, only_new)
}

async fn all_rows(editor: &Editor, root: Id) -> Result<Sets, EditError> {
    let mut sets = Vec::new();
    let mut records = editor.store().stream(Scan { limit: ROWS_MAX, ..Scan::under(keys::rows(root)) });
    while let Some(record) = records.try_next().await? {
        sets.push(decode(&record)?);
    }
    Ok(sets)
}

/// Fails if the sweeper has claimed the generation. Any other conflict can be retried.
async fn check_not_expired(
    editor: &Editor,
    name: &ZoneName,
    generation: &Generation,
) -> Result<(), EditError> {
    let trash_record = editor.store().get(&keys::trash(generation.root), Version(0)).await?;
    if trash_record.is_some_and(|trash_record| trash_record.version == generation.trash_version) {
        return Ok(());
    }
    Err(EditError::ImportExpired { zone: name.text.clone() })
}

#[cfg(test)]
mod tests;
