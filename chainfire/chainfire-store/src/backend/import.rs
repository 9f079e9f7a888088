//! Builds a new store from etcd's rows, as if the original commands had been applied.
//!
//! Each row gets its own synthetic log index, so every lease has a distinct epoch and the new cluster's log
//! starts after the last row. The import is deterministic across nodes.

mod revisions;

use std::{io, sync::Arc};

use bytes::Bytes;
use chainfire_proto::{
    KeyRange,
    authpb::{Role, User},
    leasepb,
};
use flaredb_engine::{Applied, Engine, EngineError, Entry, Region, RegionId};
use prost::Message;

use self::revisions::KeyImporter;
use super::{
    AUTH_REVISION, Bucket, ENABLED, FINISHED, REVISION_MAX, SCHEDULED, decode_u64, lease_id_from_key,
};
use crate::{
    Auth, LEASE_KEYS_MAX, StoreError,
    apply::{ApplyContext, LEASES_MAX, ROLES_MAX, TTL_MAX_S, TTL_MIN_S, USERS_MAX},
    internal::{LeaseRow, RoleRow, Settings, UserRow, outcome::Outcome},
    number::{signed, unsigned},
    store::{FIRST_REVISION, KEYS},
};

/// Size of a write batch, in rows and in bytes.
const ROWS_MAX: usize = 1_000;
const BYTES_MAX: usize = 1 << 20;

/// An error from importing a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// A row is malformed.
    #[error("a row of {} is not in etcd's format: {what}", bucket.name())]
    Row {
        /// The row's bucket.
        bucket: Bucket,
        /// A description of the problem.
        what: &'static str,
    },
    /// The snapshot exceeds one of ChainFire's limits.
    #[error("there are more than {limit} {what}, which is ChainFire's limit")]
    TooMany {
        /// The kind of item: leases, roles or users.
        what: &'static str,
        /// The maximum number allowed.
        limit: usize,
    },
    /// The bumped revision would exceed the maximum.
    #[error("revision {last} cannot be increased by {leap}")]
    Leap {
        /// The snapshot's last revision.
        last: u64,
        /// The requested number of revisions to skip.
        leap: u64,
    },
    /// The target store is not empty.
    #[error("the store is not empty")]
    Occupied,
    /// The initial log position could not be built.
    #[error("cannot build the new log's initial position")]
    Position(#[source] io::Error),
    /// The database cannot be written.
    #[error("the database cannot be written")]
    Engine(#[from] EngineError),
}

/// The revision at which a restored store continues.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RevisionBump {
    /// Continue at the next revision. Only safe if no client of the old store will connect.
    #[default]
    Next,
    /// Skip this number of revisions on the first change. History is kept, and the skipped revisions are
    /// reported as compacted.
    Behind(u64),
    /// Skip this number of revisions immediately and compact all history.
    Compacted(u64),
}

/// An import in progress.
#[derive(Debug)]
pub struct Import {
    region: Region,
    /// The log index of the last written row.
    index: u64,
    pending: Vec<(Bucket, Bytes, Bytes)>,
    pending_bytes: usize,
    state: State,
}

/// The state built from the rows so far.
#[derive(Debug, Default)]
struct State {
    settings: Settings,
    auth: Arc<Auth>,
    progress: KeyImporter,
}

impl Import {
    /// The buckets to import, in the required order. Other buckets are ignored.
    pub const BUCKETS: [Bucket; 6] =
        [Bucket::Meta, Bucket::Lease, Bucket::Key, Bucket::AuthRoles, Bucket::AuthUsers, Bucket::Auth];

    /// Starts an import into an empty region.
    ///
    /// # Errors
    /// If the region is not empty or cannot be read.
    pub fn begin(engine: &Engine, region: RegionId) -> Result<Self, ImportError> {
        let region = engine.region(region)?;
        if region.applied() != Applied::default() {
            return Err(ImportError::Occupied);
        }
        let state = State::default();
        let mut import = Self { region, index: 0, pending: Vec::new(), pending_bytes: 0, state };
        // First persist a log position without a membership. Nodes refuse to start on that, so an interrupted
        // import is never served as a partial or empty store.
        import.run(1, |_, _| Ok(()))?;
        import.region.take_newest_format()?;
        import.index = import.region.applied().index;
        import.region.flush()?;
        Ok(import)
    }

    /// Adds the next row.
    ///
    /// # Errors
    /// See [`ImportError`]. The partial store is then unusable.
    pub fn row(&mut self, bucket: Bucket, key: Bytes, value: Bytes) -> Result<(), ImportError> {
        self.pending_bytes += key.len() + value.len();
        self.pending.push((bucket, key, value));
        let is_full = self.pending.len() >= ROWS_MAX || self.pending_bytes > BYTES_MAX;
        if is_full { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<(), ImportError> {
        let rows = std::mem::take(&mut self.pending);
        self.pending_bytes = 0;
        let mut next = rows.iter();
        self.run(rows.len(), |progress, context| {
            next.next()
                .map_or(Ok(()), |(bucket, key, value)| import_row(progress, context, *bucket, key, value))
        })
    }

    /// Calls `apply` once for each of the next `entries` log indexes, in a single write.
    fn run(
        &mut self,
        entries: usize,
        mut apply: impl FnMut(&mut KeyImporter, &mut ApplyContext<'_, '_>) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        let empty_command = Bytes::new();
        let first = self.index + 1;
        let entries: Vec<_> = (first..)
            .zip(0..entries)
            .map(|(index, _)| Entry { index, command: Some(&empty_command) })
            .collect();
        self.index = entries.last().map_or(self.index, |last| last.index);
        let applied = Applied { index: self.index, host: Bytes::new() };
        let State { settings, auth, progress } = &mut self.state;
        let mut failure = None;
        let result = self.region.apply_with(&entries, applied, |transaction, index, _| {
            let keys = transaction.ensure_namespace(KEYS, FIRST_REVISION)?;
            let mut context =
                ApplyContext { transaction, keys, index, settings, auth, key_limit: LEASE_KEYS_MAX };
            apply(progress, &mut context).map_err(|error| {
                failure = Some(error);
                EngineError::Corrupt { what: "snapshot" }
            })
        });
        match failure {
            Some(failure) => Err(failure),
            None => Ok(result.map(drop)?),
        }
    }

    /// Completes the import. `position` builds the initial log position from the number of entries used.
    ///
    /// # Errors
    /// Same as [`Import::row`].
    pub fn finish(self, position: impl FnOnce(u64) -> io::Result<Applied>) -> Result<(), ImportError> {
        self.finish_at(RevisionBump::Next, position)
    }

    /// Like [`Import::finish`], with a revision bump.
    ///
    /// # Errors
    /// Same as [`Import::row`], plus [`ImportError::Leap`].
    pub fn finish_at(
        mut self,
        bump: RevisionBump,
        position: impl FnOnce(u64) -> io::Result<Applied>,
    ) -> Result<(), ImportError> {
        self.write()?;
        self.run(1, |progress, context| {
            progress.finish_revision(context)?;
            bump_revision(context, bump)?;
            context.transaction.skip_to(context.keys, unsigned(context.settings.compacted));
            // Auth revisions 0 and 1 both mean that users and roles were never changed.
            let has_auth_data = !context.auth.users.is_empty() || !context.auth.roles.is_empty();
            let auth_revision = context.settings.auth_revision.max(if has_auth_data { 2 } else { 0 });
            context.settings.auth_revision = auth_revision;
            context.save_settings();
            Ok(())
        })?;
        let mut gc_done = false;
        while !gc_done {
            self.run(1, |_, context| {
                gc_done =
                    matches!(context.free().map_err(from_store_error)?, Outcome::Freed(freed) if freed.all);
                Ok(())
            })?;
        }
        let applied = position(self.index).map_err(ImportError::Position)?;
        self.region.apply_with(&[], applied, |_, _, _| Ok(()))?;
        self.region.flush()?;
        Ok(())
    }
}

fn bump_revision(context: &mut ApplyContext<'_, '_>, bump: RevisionBump) -> Result<(), ImportError> {
    let (_, last) = revisions::last_revisions(context);
    let bumped_by = |leap| {
        let next = last.checked_add(leap).filter(|next| *next <= REVISION_MAX);
        next.map(signed).ok_or(ImportError::Leap { last, leap })
    };
    match bump {
        RevisionBump::Next => {}
        RevisionBump::Behind(leap) => context.settings.set_gap(signed(last), bumped_by(leap)? + 1),
        RevisionBump::Compacted(leap) => {
            context.settings.compacted = bumped_by(leap)?;
            context.settings.left_at = 0;
            context.settings.goes_on_at = 0;
        }
    }
    Ok(())
}

fn from_store_error(error: StoreError) -> ImportError {
    match error {
        StoreError::Engine(error) => error.into(),
        _ => EngineError::Corrupt { what: "new store" }.into(),
    }
}

fn import_row(
    progress: &mut KeyImporter,
    context: &mut ApplyContext<'_, '_>,
    bucket: Bucket,
    key: &Bytes,
    value: &Bytes,
) -> Result<(), ImportError> {
    match bucket {
        Bucket::Meta => import_meta(context, key, value),
        Bucket::Lease => import_lease(context, key, value),
        Bucket::Key => progress.row(context, key, value),
        Bucket::AuthRoles => import_role(context, key, value),
        Bucket::AuthUsers => import_user(context, key, value),
        Bucket::Auth => import_auth(context, key, value),
        Bucket::Alarm | Bucket::Cluster | Bucket::Members | Bucket::MembersRemoved => Ok(()),
    }
}

fn decode<T: Message + Default>(bucket: Bucket, value: &Bytes) -> Result<T, ImportError> {
    T::decode(value.clone()).map_err(|_damaged| ImportError::Row { bucket, what: "its value" })
}

/// Treats a scheduled compaction as finished. The import removes any history that it left.
fn import_meta(context: &mut ApplyContext<'_, '_>, key: &Bytes, value: &Bytes) -> Result<(), ImportError> {
    if [FINISHED, SCHEDULED].contains(&&key[..]) {
        let compacted = value.first_chunk().map(|revision| u64::from_be_bytes(*revision));
        let compacted = compacted.filter(|revision| *revision <= REVISION_MAX);
        let damaged = ImportError::Row { bucket: Bucket::Meta, what: "the compacted revision" };
        context.settings.compacted = context.settings.compacted.max(signed(compacted.ok_or(damaged)?));
    }
    Ok(())
}

fn import_lease(context: &mut ApplyContext<'_, '_>, key: &Bytes, value: &Bytes) -> Result<(), ImportError> {
    let bucket = Bucket::Lease;
    let lease: leasepb::Lease = decode(bucket, value)?;
    if lease.id == 0 || lease_id_from_key(key) != Some(lease.id) {
        return Err(ImportError::Row { bucket, what: "the lease's number" });
    }
    if context.settings.leases >= LEASES_MAX {
        return Err(too_many("leases", usize::try_from(LEASES_MAX).unwrap_or(usize::MAX)));
    }
    let left_ms = u64::try_from(lease.remaining_ttl).unwrap_or_default().saturating_mul(1_000);
    let ttl_s = lease.ttl.clamp(TTL_MIN_S, TTL_MAX_S);
    context.add_lease(lease.id, &LeaseRow { ttl_s, epoch: context.index, keys: 0, left_ms });
    Ok(())
}

fn too_many(what: &'static str, limit: usize) -> ImportError {
    ImportError::TooMany { what, limit }
}

fn decode_utf8(bucket: Bucket, name: &Bytes) -> Result<String, ImportError> {
    String::from_utf8(name.to_vec())
        .map_err(|_bytes| ImportError::Row { bucket, what: "its name is not UTF-8" })
}

fn import_role(context: &mut ApplyContext<'_, '_>, key: &Bytes, value: &Bytes) -> Result<(), ImportError> {
    let bucket = Bucket::AuthRoles;
    let Role { key_permission: mut permissions, .. } = decode(bucket, value)?;
    // Some etcd versions accepted empty ranges.
    permissions.retain(|permission| {
        !permission.key.is_empty()
            && !KeyRange::new(permission.key.clone(), permission.range_end.clone()).is_empty()
    });
    permissions.sort_by(|left, right| (&left.key, &left.range_end).cmp(&(&right.key, &right.range_end)));
    if context.auth.roles.len() >= ROLES_MAX {
        return Err(too_many("roles", ROLES_MAX));
    }
    context.put_role(&decode_utf8(bucket, key)?, RoleRow { permissions });
    Ok(())
}

fn import_user(context: &mut ApplyContext<'_, '_>, key: &Bytes, value: &Bytes) -> Result<(), ImportError> {
    let bucket = Bucket::AuthUsers;
    let User { password, mut roles, options, .. } = decode(bucket, value)?;
    roles.sort();
    roles.dedup();
    if context.auth.users.len() >= USERS_MAX {
        return Err(too_many("users", USERS_MAX));
    }
    let no_password = options.is_some_and(|options| options.no_password);
    let password_hash = decode_utf8(bucket, &password)?;
    context.put_user(&decode_utf8(bucket, key)?, UserRow { password_hash, no_password, roles });
    Ok(())
}

/// Snapshots have no token signing key. The first leader creates one.
fn import_auth(context: &mut ApplyContext<'_, '_>, key: &Bytes, value: &Bytes) -> Result<(), ImportError> {
    let damaged = ImportError::Row { bucket: Bucket::Auth, what: "its value" };
    match &key[..] {
        ENABLED => context.settings.auth_enabled = value[..] == [1],
        AUTH_REVISION => {
            let revision = decode_u64(value).filter(|revision| *revision <= REVISION_MAX).ok_or(damaged)?;
            context.settings.auth_revision = revision;
        }
        _ => {}
    }
    Ok(())
}
