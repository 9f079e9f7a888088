//! A new store of etcd's rows, as if the commands had been applied that made them.
//!
//! Each row is taken for one entry of a log that nobody has, so that leases have grants of their own and the new
//! cluster's log goes on behind them. The same rows make the same state at every node.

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

use self::revisions::Progress;
use super::{AUTH_REVISION, Bucket, ENABLED, FINISHED, REVISION_MAX, SCHEDULED, lease_of, number};
use crate::{
    Auth, StoreError,
    apply::{LEASES_MAX, ROLES_MAX, TTL_MAX_S, TTL_MIN_S, USERS_MAX, Work},
    internal::{LeaseRow, RoleRow, Settings, UserRow, outcome::Outcome},
    number::{signed, unsigned},
    store::{FIRST_REVISION, KEYS},
};

/// Rows and bytes that are written at once.
const ROWS_MAX: usize = 1_000;
const BYTES_MAX: usize = 1 << 20;

/// Why rows do not become a store.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// No store has such a row.
    #[error("a row of {} is not in etcd's format: {what}", bucket.name())]
    Row {
        /// Where it is.
        bucket: Bucket,
        /// What is wrong.
        what: &'static str,
    },
    /// ChainFire does not take so many.
    #[error("there are more than {limit} {what}, which is the most that ChainFire takes")]
    TooMany {
        /// Of what.
        what: &'static str,
        /// How many it takes.
        limit: usize,
    },
    /// The store would go on at a revision that does not last.
    #[error("revision {last} cannot be followed by one that is {leap} behind it")]
    Leap {
        /// The last one of the rows.
        last: u64,
        /// How many were to be passed over.
        leap: u64,
    },
    /// There is something in the store already.
    #[error("the store is not empty")]
    Occupied,
    /// The position cannot be told.
    #[error("the new log's beginning cannot be made")]
    Position(#[source] io::Error),
    /// The database cannot be written.
    #[error("the database cannot be written")]
    Engine(#[from] EngineError),
}

/// Where a store goes on behind the last revision of its rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum GoOn {
    /// At the next one: for a copy that no client of the other store will use.
    #[default]
    Next,
    /// So many revisions later, once something changes. History stays, and whoever knows a revision between them is told that
    /// it is compacted.
    Behind(u64),
    /// So many revisions later, at once. All history is forgotten.
    Compacted(u64),
}

/// A store in the making.
#[derive(Debug)]
pub struct Import {
    region: Region,
    /// Position of the last row that was written.
    index: u64,
    waiting: Vec<(Bucket, Bytes, Bytes)>,
    waiting_bytes: usize,
    state: State,
}

/// What the rows so far have made.
#[derive(Debug, Default)]
struct State {
    settings: Settings,
    auth: Arc<Auth>,
    progress: Progress,
}

impl Import {
    /// The buckets that are read, in the order in which their rows must come; of the others, nothing is needed.
    pub const BUCKETS: [Bucket; 6] =
        [Bucket::Meta, Bucket::Lease, Bucket::Key, Bucket::AuthRoles, Bucket::AuthUsers, Bucket::Auth];

    /// Begins a store in a region that has none.
    ///
    /// # Errors
    /// When it has one, or cannot be read.
    pub fn begin(engine: &Engine, region: RegionId) -> Result<Self, ImportError> {
        let region = engine.region(region)?;
        if region.applied() != Applied::default() {
            return Err(ImportError::Occupied);
        }
        let state = State::default();
        let mut import = Self { region, index: 0, waiting: Vec::new(), waiting_bytes: 0, state };
        // On the disk before anything else: no node takes a position without a membership, so none begins with half a
        // store, or with an empty one in its place.
        import.run(1, |_, _| Ok(()))?;
        import.region.take_newest_format()?;
        import.index = import.region.applied().index;
        import.region.flush()?;
        Ok(import)
    }

    /// Takes the next row.
    ///
    /// # Errors
    /// [`ImportError`]; what there is of the store is of no use then.
    pub fn row(&mut self, bucket: Bucket, key: Bytes, value: Bytes) -> Result<(), ImportError> {
        self.waiting_bytes += key.len() + value.len();
        self.waiting.push((bucket, key, value));
        let is_enough = self.waiting.len() >= ROWS_MAX || self.waiting_bytes > BYTES_MAX;
        if is_enough { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> Result<(), ImportError> {
        let rows = std::mem::take(&mut self.waiting);
        self.waiting_bytes = 0;
        let mut next = rows.iter();
        self.run(rows.len(), |progress, work| {
            next.next().map_or(Ok(()), |(bucket, key, value)| take(progress, work, *bucket, key, value))
        })
    }

    /// Does one thing at each of the next positions, in one write.
    fn run(
        &mut self,
        entries: usize,
        mut apply: impl FnMut(&mut Progress, &mut Work<'_, '_>) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        let (nothing, first) = (Bytes::new(), self.index + 1);
        let entries: Vec<_> =
            (first..).zip(0..entries).map(|(index, _)| Entry { index, command: Some(&nothing) }).collect();
        self.index = entries.last().map_or(self.index, |last| last.index);
        let applied = Applied { index: self.index, host: Bytes::new() };
        let State { settings, auth, progress } = &mut self.state;
        let mut fault = None;
        let written = self.region.apply_with(&entries, applied, |transaction, index, _| {
            let keys = transaction.ensure_namespace(KEYS, FIRST_REVISION)?;
            let mut work = Work { transaction, keys, index, settings, auth };
            apply(progress, &mut work).map_err(|error| {
                fault = Some(error);
                EngineError::Corrupt { what: "snapshot" }
            })
        });
        match fault {
            Some(fault) => Err(fault),
            None => Ok(written.map(drop)?),
        }
    }

    /// Ends the store; `position` says where it is that the log goes on behind so many entries.
    ///
    /// # Errors
    /// As [`Import::row`].
    pub fn finish(self, position: impl FnOnce(u64) -> io::Result<Applied>) -> Result<(), ImportError> {
        self.finish_at(GoOn::Next, position)
    }

    /// The same for a store that does not go on at the next revision.
    ///
    /// # Errors
    /// As [`Import::row`], and [`ImportError::Leap`].
    pub fn finish_at(
        mut self,
        go_on: GoOn,
        position: impl FnOnce(u64) -> io::Result<Applied>,
    ) -> Result<(), ImportError> {
        self.write()?;
        self.run(1, |progress, work| {
            progress.end(work)?;
            leap(work, go_on)?;
            work.transaction.skip_to(work.keys, unsigned(work.settings.compacted));
            // Nobody has found out anything at 0, and at 1 nothing had changed.
            let changed = !work.auth.users.is_empty() || !work.auth.roles.is_empty();
            let auth_revision = work.settings.auth_revision.max(if changed { 2 } else { 0 });
            work.settings.auth_revision = auth_revision;
            work.save_settings();
            Ok(())
        })?;
        let mut is_free = false;
        while !is_free {
            self.run(1, |_, work| {
                is_free = matches!(work.free().map_err(of_store)?, Outcome::Freed(freed) if freed.all);
                Ok(())
            })?;
        }
        let applied = position(self.index).map_err(ImportError::Position)?;
        self.region.apply_with(&[], applied, |_, _, _| Ok(()))?;
        self.region.flush()?;
        Ok(())
    }
}

fn leap(work: &mut Work<'_, '_>, go_on: GoOn) -> Result<(), ImportError> {
    let (_, last) = revisions::reached(work);
    let behind = |leap| {
        let next = last.checked_add(leap).filter(|next| *next <= REVISION_MAX);
        next.map(signed).ok_or(ImportError::Leap { last, leap })
    };
    match go_on {
        GoOn::Next => {}
        GoOn::Behind(leap) => work.settings.go_on(signed(last), behind(leap)? + 1),
        GoOn::Compacted(leap) => {
            work.settings.compacted = behind(leap)?;
            (work.settings.left_at, work.settings.goes_on_at) = (0, 0);
        }
    }
    Ok(())
}

fn of_store(error: StoreError) -> ImportError {
    match error {
        StoreError::Engine(error) => error.into(),
        _ => EngineError::Corrupt { what: "new store" }.into(),
    }
}

fn take(
    progress: &mut Progress,
    work: &mut Work<'_, '_>,
    bucket: Bucket,
    key: &Bytes,
    value: &Bytes,
) -> Result<(), ImportError> {
    match bucket {
        Bucket::Meta => meta(work, key, value),
        Bucket::Lease => lease(work, key, value),
        Bucket::Key => progress.row(work, key, value),
        Bucket::AuthRoles => role(work, key, value),
        Bucket::AuthUsers => user(work, key, value),
        Bucket::Auth => auth(work, key, value),
        Bucket::Alarm | Bucket::Cluster | Bucket::Members | Bucket::MembersRemoved => Ok(()),
    }
}

fn decode<T: Message + Default>(bucket: Bucket, value: &Bytes) -> Result<T, ImportError> {
    T::decode(value.clone()).map_err(|_damaged| ImportError::Row { bucket, what: "its value" })
}

/// A compaction that was begun is one that is done: what it has not forgotten yet is forgotten here.
fn meta(work: &mut Work<'_, '_>, key: &Bytes, value: &Bytes) -> Result<(), ImportError> {
    if [FINISHED, SCHEDULED].contains(&&key[..]) {
        let compacted = value.first_chunk().map(|revision| u64::from_be_bytes(*revision));
        let compacted = compacted.filter(|revision| *revision <= REVISION_MAX);
        let damaged = ImportError::Row { bucket: Bucket::Meta, what: "the compacted revision" };
        work.settings.compacted = work.settings.compacted.max(signed(compacted.ok_or(damaged)?));
    }
    Ok(())
}

fn lease(work: &mut Work<'_, '_>, key: &Bytes, value: &Bytes) -> Result<(), ImportError> {
    let bucket = Bucket::Lease;
    let lease: leasepb::Lease = decode(bucket, value)?;
    if lease.id == 0 || lease_of(key) != Some(lease.id) {
        return Err(ImportError::Row { bucket, what: "the lease's number" });
    }
    if work.settings.leases >= LEASES_MAX {
        return Err(too_many("leases", usize::try_from(LEASES_MAX).unwrap_or(usize::MAX)));
    }
    let left_ms = u64::try_from(lease.remaining_ttl).unwrap_or_default().saturating_mul(1_000);
    let ttl_s = lease.ttl.clamp(TTL_MIN_S, TTL_MAX_S);
    work.add_lease(lease.id, &LeaseRow { ttl_s, epoch: work.index, keys: 0, left_ms });
    Ok(())
}

fn too_many(what: &'static str, limit: usize) -> ImportError {
    ImportError::TooMany { what, limit }
}

fn name(bucket: Bucket, name: &Bytes) -> Result<String, ImportError> {
    String::from_utf8(name.to_vec())
        .map_err(|_bytes| ImportError::Row { bucket, what: "its name is not UTF-8" })
}

fn role(work: &mut Work<'_, '_>, key: &Bytes, value: &Bytes) -> Result<(), ImportError> {
    let bucket = Bucket::AuthRoles;
    let Role { key_permission: mut permissions, .. } = decode(bucket, value)?;
    // Some versions of etcd took ranges in which nothing is.
    permissions.retain(|own| {
        !own.key.is_empty() && !KeyRange::new(own.key.clone(), own.range_end.clone()).is_empty()
    });
    permissions.sort_by(|one, two| (&one.key, &one.range_end).cmp(&(&two.key, &two.range_end)));
    if work.auth.roles.len() >= ROLES_MAX {
        return Err(too_many("roles", ROLES_MAX));
    }
    work.put_role(&name(bucket, key)?, RoleRow { permissions });
    Ok(())
}

fn user(work: &mut Work<'_, '_>, key: &Bytes, value: &Bytes) -> Result<(), ImportError> {
    let bucket = Bucket::AuthUsers;
    let User { password, mut roles, options, .. } = decode(bucket, value)?;
    roles.sort();
    roles.dedup();
    if work.auth.users.len() >= USERS_MAX {
        return Err(too_many("users", USERS_MAX));
    }
    let no_password = options.is_some_and(|options| options.no_password);
    let password_hash = name(bucket, &password)?;
    work.put_user(&name(bucket, key)?, UserRow { password_hash, no_password, roles });
    Ok(())
}

/// The key of tokens is not there: the first leader makes one.
fn auth(work: &mut Work<'_, '_>, key: &Bytes, value: &Bytes) -> Result<(), ImportError> {
    let damaged = ImportError::Row { bucket: Bucket::Auth, what: "its value" };
    match &key[..] {
        ENABLED => work.settings.auth_enabled = value[..] == [1],
        AUTH_REVISION => {
            let revision = number(value).filter(|revision| *revision <= REVISION_MAX).ok_or(damaged)?;
            work.settings.auth_revision = revision;
        }
        _ => {}
    }
    Ok(())
}
