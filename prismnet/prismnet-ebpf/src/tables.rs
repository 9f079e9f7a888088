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
    merge::for_each_difference,
    table::{DynTable, Encoder, Table},
};

/// The names of the maps that the program writes, of its settings, and of those that hold no [`Rows`].
pub(crate) const STATE_MAPS: [&str; 27] = [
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
    "untimed",
    "policies",
    "closed",
    "accounts",
    "meters",
    "host_total",
    "forwards",
    "forward_targets",
    "lans",
    "lan_ports",
    "lan_macs",
    "lan_reserved",
    "lan_stations",
    "lan_neighbors",
    "leases",
    "lan_evidence",
    "lan_uses",
];
/// The names of the maps that hold [`Rows`].
pub(crate) const ROW_MAPS: [&str; 12] = [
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
    /// Rows are written in this order and deleted in reverse order.
    row_tables: Vec<Box<dyn DynTable>>,
    settings: Array<MapData, Settings>,
    dropped: PerCpuArray<MapData, u64>,
    lost: Array<MapData, u64>,
    /// The tables' contents, if known.
    written: Option<Parts>,
}

/// Omits the tables' contents, which are in the kernel.
impl fmt::Debug for Tables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tables").finish_non_exhaustive()
    }
}

pub(crate) fn take_map<T: TryFrom<Map, Error = MapError>>(
    program: &mut Ebpf,
    name: &'static str,
) -> Result<T, Error> {
    let map = program.take_map(name).ok_or(Error::Missing(name))?;
    map.try_into().map_err(|error| table_error(name, error))
}

pub(crate) fn table_error(table: &'static str, error: MapError) -> Error {
    Error::Table { table, source: Box::new(error) }
}

/// Takes an exact-match table from the program.
fn hash_table<K: Ord + 'static, V: PartialEq + 'static, const KEY: usize, const VALUE: usize>(
    program: &mut Ebpf,
    name: &'static str,
    encode: Encoder<K, V, [u8; KEY], [u8; VALUE]>,
    rows: fn(&Rows) -> Vec<(&K, &V)>,
) -> Result<Box<dyn DynTable>, Error> {
    let map: HashMap<MapData, [u8; KEY], [u8; VALUE]> = take_map(program, name)?;
    Ok(Box::new(Table::new(name, map, rows, encode)))
}

/// Takes a longest-prefix-match table from the program.
fn lpm_table<K: Ord + 'static, V: PartialEq + 'static, const KEY: usize, const VALUE: usize>(
    program: &mut Ebpf,
    name: &'static str,
    encode: Encoder<K, V, Prefix<KEY>, [u8; VALUE]>,
    rows: fn(&Rows) -> Vec<(&K, &V)>,
) -> Result<Box<dyn DynTable>, Error> {
    let map: LpmTrie<MapData, [u8; KEY], [u8; VALUE]> = take_map(program, name)?;
    Ok(Box::new(Table::new(name, map, rows, encode)))
}

/// Sums the changed rows of several tables, or returns the first error. Later tables are still updated after
/// an error. That is safe because rows only allow traffic, so a missing row denies it.
fn sum_changes(tables: impl Iterator<Item = Result<usize, Error>>) -> Result<usize, Error> {
    let mut total: Result<usize, Error> = Ok(0);
    for count in tables {
        total = total.and_then(|total| Ok(total + count?));
    }
    total
}

impl Tables {
    pub(crate) fn from_program(program: &mut Ebpf) -> Result<Self, Error> {
        Ok(Self {
            row_tables: vec![
                lpm_table(program, "services", layout::service, |rows| rows.services.iter().collect())?,
                lpm_table(program, "remotes", layout::remote, |rows| rows.remotes.iter().collect())?,
                hash_table(program, "peers", layout::peer, |rows| rows.peers.iter().collect())?,
                hash_table(program, "machines", layout::node, |rows| {
                    rows.machines.iter().map(|node| (node, &())).collect()
                })?,
                hash_table(program, "blocks", layout::block, |rows| rows.blocks.iter().collect())?,
                hash_table(program, "networks", layout::network, |rows| rows.networks.iter().collect())?,
                hash_table(program, "uplinks", layout::uplink, |rows| rows.networks.iter().collect())?,
                lpm_table(program, "routes", layout::route, |rows| rows.routes.iter().collect())?,
                hash_table(program, "endpoints", layout::endpoint, |rows| rows.endpoints.iter().collect())?,
                hash_table(program, "floats", layout::floating_ip, |rows| rows.endpoints.iter().collect())?,
                lpm_table(program, "sources", layout::source, |rows| rows.sources.iter().collect())?,
                hash_table(program, "ports", layout::port, |rows| rows.ports.iter().collect())?,
            ],
            settings: take_map(program, "settings")?,
            dropped: take_map(program, "dropped")?,
            lost: take_map(program, "lost")?,
            written: None,
        })
    }

    /// Updates the tables to hold the rows of `parts`. Returns the number of changed rows.
    pub(crate) fn apply(&mut self, parts: &Parts) -> Result<usize, Error> {
        let previous = self.written.take();
        let written = match &previous {
            Some(previous) => self.write(previous, parts),
            None => self.resync(parts),
        };
        // A failed write may still have changed some rows.
        let is_untouched = matches!(written, Ok(0));
        let has_new_settings = self.update_settings(parts, !is_untouched)?;
        let count = written? + usize::from(has_new_settings);
        self.written = Some(parts.clone());
        Ok(count)
    }

    /// Reverts external changes. Returns the number of repaired rows.
    pub(crate) fn repair(&mut self) -> Result<usize, Error> {
        let Some(parts) = self.written.take() else { return Ok(0) };
        self.apply(&parts)
    }

    /// Reopens the tables pinned in `dir` for inspection on another thread. Returns `None` if their expected
    /// rows are unknown.
    pub(crate) fn inspector(&self, dir: &Path) -> Result<Option<Inspector>, Error> {
        let Some(parts) = self.written.clone() else { return Ok(None) };
        let tables = self.row_tables.iter().map(|table| table.reopen(dir)).collect::<Result<Vec<_>, _>>()?;
        Ok(Some(Inspector { tables, parts }))
    }

    /// Returns whether the desired rows are unchanged since the inspection began.
    pub(crate) fn is_unchanged_since(&self, inspector: &Inspector) -> bool {
        self.written.as_ref().is_some_and(|written| {
            let mut pairs = written.iter().zip(&inspector.parts);
            let is_same = pairs.all(|((part, rows), (other_part, other_rows))| {
                part == other_part && Arc::ptr_eq(rows, other_rows)
            });
            is_same && written.len() == inspector.parts.len()
        })
    }

    fn write(&mut self, previous: &Parts, parts: &Parts) -> Result<usize, Error> {
        let mut changes = Vec::new();
        let old: Vec<_> = previous.iter().collect();
        let new: Vec<_> = parts.iter().collect();
        for_each_difference(&old, &new, |old, new| {
            changes.push((old.map(|(_, rows)| &***rows), new.map(|(_, rows)| &***rows)));
        });
        let written = sum_changes(self.row_tables.iter_mut().map(|table| table.write(&changes)));
        self.remove_stale(written)
    }

    fn resync(&mut self, parts: &Parts) -> Result<usize, Error> {
        let parts: Vec<&Rows> = parts.values().map(|rows| &**rows).collect();
        let written = sum_changes(self.row_tables.iter_mut().map(|table| table.resync(&parts)));
        self.remove_stale(written)
    }

    /// Deletes stale rows even if writing failed. Otherwise a full table would stay full.
    fn remove_stale(&mut self, written: Result<usize, Error>) -> Result<usize, Error> {
        let cleared = sum_changes(self.row_tables.iter_mut().rev().map(|table| table.remove_stale()));
        Ok(written? + cleared?)
    }

    /// Writes the settings with a new epoch, which invalidates cached decisions, if the node's interfaces or
    /// any rows changed. Returns whether the interfaces changed.
    fn update_settings(&mut self, parts: &Parts, has_new_rows: bool) -> Result<bool, Error> {
        let previous = self.settings.get(&0, 0).map_err(|error| table_error("settings", error))?;
        let interface =
            |role: Role| parts.values().find_map(|rows| rows.interfaces.get(&role)).copied().unwrap_or(0);
        let (epoch, interfaces) = layout::read_settings(&previous);
        let desired = [interface(Role::Overlay), interface(Role::Services)];
        if interfaces == desired && !has_new_rows {
            return Ok(false);
        }
        let settings = layout::settings(epoch.wrapping_add(1).max(1), desired);
        self.settings.set(0, &settings, 0).map_err(|error| table_error("settings", error))?;
        Ok(interfaces != desired)
    }

    /// Invalidates the decisions that are cached in flows.
    pub(crate) fn next_epoch(&mut self) -> Result<(), Error> {
        let previous = self.settings.get(&0, 0).map_err(|error| table_error("settings", error))?;
        let (epoch, interfaces) = layout::read_settings(&previous);
        let settings = layout::settings(epoch.wrapping_add(1).max(1), interfaces);
        self.settings.set(0, &settings, 0).map_err(|error| table_error("settings", error))
    }

    /// Returns the number of flow log records lost because the ring buffer was full.
    pub(crate) fn lost(&self) -> Result<u64, Error> {
        self.lost.get(&0, 0).map_err(|error| table_error("lost", error))
    }

    /// How many packets were dropped, in the order of [`REASONS`].
    pub(crate) fn dropped(&self) -> Result<[u64; REASONS.len()], Error> {
        let mut sums = [0; REASONS.len()];
        for (reason, sum) in (0_u32..).zip(&mut sums) {
            let per_cpu = self.dropped.get(&reason, 0).map_err(|error| table_error("dropped", error))?;
            *sum = per_cpu.iter().sum();
        }
        Ok(sums)
    }
}
