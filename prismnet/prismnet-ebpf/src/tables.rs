//! All tables of the program.

use std::{collections::BTreeMap, fmt, path::Path, sync::Arc};

use aya::{
    Ebpf,
    maps::{Array, HashMap, LpmTrie, Map, MapData, MapError, PerCpuArray},
};
use prismnet_fabric::{
    REASONS,
    rows::{Part, Role, Rows},
};

use crate::{
    Error, Inspector,
    layout::{self, Prefix, Settings},
    merge::differences,
    table::{Coded, Kept, Table},
};

/// Those that the program writes itself, its settings, and the maps of `isolation`.
pub(crate) const OWN_NAMES: [&str; 15] = [
    "settings",
    "flows",
    "usage",
    "total",
    "fragments",
    "askers",
    "dropped",
    "records",
    "lost",
    "refusals",
    "policies",
    "closed",
    "accounts",
    "meters",
    "host_total",
];
/// Those that rows are written to.
pub(crate) const NAMES: [&str; 12] = [
    "services",
    "remotes",
    "peers",
    "machines",
    "blocks",
    "networks",
    "uplinks",
    "routes",
    "endpoints",
    "floats",
    "sources",
    "ports",
];

/// For each table that projects can fill: the entries that `rows` need, and its capacity in `bpf/layout.h`.
pub fn table_usage(rows: &Rows) -> [(usize, usize); 8] {
    [
        (rows.services.len(), 1 << 20),
        (rows.remotes.len(), 1 << 20),
        (rows.peers.len(), 1 << 18),
        (rows.routes.len(), 1 << 18),
        (rows.endpoints.len(), 1 << 18),
        (rows.sources.len(), 1 << 18),
        (rows.networks.len(), 1 << 14),
        (rows.ports.len(), 1 << 14),
    ]
}

type Parts = BTreeMap<Part, Arc<Rows>>;

pub(crate) struct Tables {
    /// In the order in which rows come. They go in the other one.
    kept: Vec<Box<dyn Kept>>,
    settings: Array<MapData, Settings>,
    dropped: PerCpuArray<MapData, u64>,
    lost: Array<MapData, u64>,
    /// What the tables have. `None`: nobody knows.
    written: Option<Parts>,
}

/// What is in them is the kernel's to show.
impl fmt::Debug for Tables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tables").finish_non_exhaustive()
    }
}

pub(crate) fn take<T: TryFrom<Map, Error = MapError>>(
    program: &mut Ebpf,
    name: &'static str,
) -> Result<T, Error> {
    let map = program.take_map(name).ok_or(Error::Missing(name))?;
    map.try_into().map_err(|error| failed(name, error))
}

pub(crate) fn failed(table: &'static str, error: MapError) -> Error {
    Error::Table { table, source: Box::new(error) }
}

/// A table whose rows are found by their keys.
fn exact<K: Ord + 'static, V: PartialEq + 'static, const KEY: usize, const VALUE: usize>(
    program: &mut Ebpf,
    name: &'static str,
    coded: Coded<K, V, [u8; KEY], [u8; VALUE]>,
    rows: fn(&Rows) -> Vec<(&K, &V)>,
) -> Result<Box<dyn Kept>, Error> {
    let store: HashMap<MapData, [u8; KEY], [u8; VALUE]> = take(program, name)?;
    Ok(Box::new(Table::new(name, store, rows, coded)))
}

/// A table of prefixes, in which the longest one counts.
fn longest<K: Ord + 'static, V: PartialEq + 'static, const KEY: usize, const VALUE: usize>(
    program: &mut Ebpf,
    name: &'static str,
    coded: Coded<K, V, Prefix<KEY>, [u8; VALUE]>,
    rows: fn(&Rows) -> Vec<(&K, &V)>,
) -> Result<Box<dyn Kept>, Error> {
    let store: LpmTrie<MapData, [u8; KEY], [u8; VALUE]> = take(program, name)?;
    Ok(Box::new(Table::new(name, store, rows, coded)))
}

/// How many rows have changed in several tables. What goes wrong at one keeps no other waiting: rows only allow, so what is missing is refused.
fn total(tables: impl Iterator<Item = Result<usize, Error>>) -> Result<usize, Error> {
    let mut total: Result<usize, Error> = Ok(0);
    for count in tables {
        total = total.and_then(|total| Ok(total + count?));
    }
    total
}

impl Tables {
    /// Those of a program that is loaded.
    pub(crate) fn of(program: &mut Ebpf) -> Result<Self, Error> {
        Ok(Self {
            kept: vec![
                longest(program, "services", layout::service, |rows| rows.services.iter().collect())?,
                longest(program, "remotes", layout::remote, |rows| rows.remotes.iter().collect())?,
                exact(program, "peers", layout::peer, |rows| rows.peers.iter().collect())?,
                exact(program, "machines", layout::machine, |rows| {
                    rows.machines.iter().map(|machine| (machine, &())).collect()
                })?,
                exact(program, "blocks", layout::block, |rows| rows.blocks.iter().collect())?,
                exact(program, "networks", layout::network, |rows| rows.networks.iter().collect())?,
                exact(program, "uplinks", layout::uplink, |rows| rows.networks.iter().collect())?,
                longest(program, "routes", layout::route, |rows| rows.routes.iter().collect())?,
                exact(program, "endpoints", layout::endpoint, |rows| rows.endpoints.iter().collect())?,
                exact(program, "floats", layout::float, |rows| rows.endpoints.iter().collect())?,
                longest(program, "sources", layout::source, |rows| rows.sources.iter().collect())?,
                exact(program, "ports", layout::port, |rows| rows.ports.iter().collect())?,
            ],
            settings: take(program, "settings")?,
            dropped: take(program, "dropped")?,
            lost: take(program, "lost")?,
            written: None,
        })
    }

    /// Makes the tables what all parts say. Returns how many rows have changed.
    pub(crate) fn apply(&mut self, parts: &Parts) -> Result<usize, Error> {
        let before = self.written.take();
        let written = match &before {
            Some(before) => self.write(before, parts),
            None => self.compare(parts),
        };
        // Whatever has changed may have changed before something went wrong.
        let is_untouched = matches!(written, Ok(0));
        let has_new_settings = self.set(parts, !is_untouched)?;
        let count = written? + usize::from(has_new_settings);
        self.written = Some(parts.clone());
        Ok(count)
    }

    /// Puts right what somebody else has changed. Returns how many rows that were.
    pub(crate) fn repair(&mut self) -> Result<usize, Error> {
        let Some(parts) = self.written.take() else { return Ok(0) };
        self.apply(&parts)
    }

    /// Lets another thread look through the tables, which are in a folder. `None`: nobody knows what they are to say.
    pub(crate) fn look(&self, folder: &Path) -> Result<Option<Inspector>, Error> {
        let Some(parts) = self.written.clone() else { return Ok(None) };
        let tables = self.kept.iter().map(|table| table.twin(folder)).collect::<Result<Vec<_>, _>>()?;
        Ok(Some(Inspector { tables, parts }))
    }

    /// Whether the tables are still to say what they were when a look began.
    pub(crate) fn are_as_in(&self, look: &Inspector) -> bool {
        self.written.as_ref().is_some_and(|written| {
            let mut pairs = written.iter().zip(&look.parts);
            let is_same =
                pairs.all(|((part, rows), (other, known))| part == other && Arc::ptr_eq(rows, known));
            is_same && written.len() == look.parts.len()
        })
    }

    fn write(&mut self, before: &Parts, parts: &Parts) -> Result<usize, Error> {
        let mut changes = Vec::new();
        let (old, new): (Vec<_>, Vec<_>) = (before.iter().collect(), parts.iter().collect());
        differences(&old, &new, |old, new| {
            changes.push((old.map(|(_, rows)| &***rows), new.map(|(_, rows)| &***rows)));
        });
        let written = total(self.kept.iter_mut().map(|table| table.write(&changes)));
        self.clear(written)
    }

    fn compare(&mut self, parts: &Parts) -> Result<usize, Error> {
        let parts: Vec<&Rows> = parts.values().map(|rows| &**rows).collect();
        let written = total(self.kept.iter_mut().map(|table| table.compare(&parts)));
        self.clear(written)
    }

    /// Removes what is gone, whether or not all else could be written: a table that is full would stay so.
    fn clear(&mut self, written: Result<usize, Error>) -> Result<usize, Error> {
        let cleared = total(self.kept.iter_mut().rev().map(|table| table.clear()));
        Ok(written? + cleared?)
    }

    /// Writes what the machine itself has, if that or any row is new. Then everything is decided anew. Returns whether the machine has something new.
    fn set(&mut self, parts: &Parts, has_new_rows: bool) -> Result<bool, Error> {
        let before = self.settings.get(&0, 0).map_err(|error| failed("settings", error))?;
        let interface =
            |role: Role| parts.values().find_map(|rows| rows.interfaces.get(&role)).copied().unwrap_or(0);
        let (epoch, interfaces) = layout::read_settings(&before);
        let wanted = [interface(Role::Overlay), interface(Role::Services)];
        if interfaces == wanted && !has_new_rows {
            return Ok(false);
        }
        let settings = layout::settings(epoch.wrapping_add(1).max(1), wanted);
        self.settings.set(0, settings, 0).map_err(|error| failed("settings", error))?;
        Ok(interfaces != wanted)
    }

    /// Invalidates the decisions that are cached in flows.
    pub(crate) fn next_epoch(&mut self) -> Result<(), Error> {
        let before = self.settings.get(&0, 0).map_err(|error| failed("settings", error))?;
        let (epoch, interfaces) = layout::read_settings(&before);
        let settings = layout::settings(epoch.wrapping_add(1).max(1), interfaces);
        self.settings.set(0, settings, 0).map_err(|error| failed("settings", error))
    }

    /// How many records nobody has read in time.
    pub(crate) fn lost(&self) -> Result<u64, Error> {
        self.lost.get(&0, 0).map_err(|error| failed("lost", error))
    }

    /// How many packets were dropped, in the order of [`REASONS`].
    pub(crate) fn dropped(&self) -> Result<[u64; REASONS.len()], Error> {
        let mut sums = [0; REASONS.len()];
        for (reason, sum) in (0_u32..).zip(&mut sums) {
            let each = self.dropped.get(&reason, 0).map_err(|error| failed("dropped", error))?;
            *sum = each.iter().sum();
        }
        Ok(sums)
    }
}
