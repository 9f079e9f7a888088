//! Builds the placement [`Model`] from the disks' inventories. The cost does not depend on the stored data.

mod census;
mod damage;
mod listing;
mod promise;

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use lightningstor_extents::{BlockId, DataId, Options};
use lightningstor_proto::v1::ShardTotal;
use tokio::time::{sleep, timeout};

pub(crate) use self::{
    census::{CensusCache, UNCOUNTED},
    damage::Damage,
    listing::Listing,
    promise::COPIES_FINDING,
};
use crate::storage::{
    blocks::Blocks,
    cluster::View,
    disks::{Disks, damaged_blocks},
    placement::{Contact, Contents, DiskSpace, ErasureCode, GROUPS, Holding, Member, Model, State, Tally},
    shards::ShardId,
};

const INVENTORY_TIMEOUT: Duration = Duration::from_secs(3);
/// A write in flight makes a group's disks differ, so such groups are fetched again, up to this often.
const REPEATS_MAX: usize = 4;
const REPEAT_DELAY: Duration = Duration::from_millis(50);

/// The cluster's records and what its disks hold.
#[derive(Debug, Clone)]
pub(crate) struct Survey {
    pub(crate) view: Arc<View>,
    pub(crate) model: Model,
    /// The `disks.redundancy` of each disk's process, if it is known.
    pub(crate) configured_codes: Vec<Option<ErasureCode>>,
    pub(crate) damage: Arc<Damage>,
}

#[derive(Debug, Default)]
struct Report {
    space: DiskSpace,
    totals: Vec<ShardTotal>,
    configured_code: Option<ErasureCode>,
    damaged: Vec<BlockId>,
    has_more_damage: bool,
}

impl Survey {
    pub(crate) async fn take(blocks: &Blocks) -> Self {
        let view = blocks.disks().cluster().view();
        let reports = join_all((0..view.ids.len()).map(|disk| fetch(blocks, &view, disk, true))).await;
        let disks = spaces(&view, &reports);
        let mut groups = contents(&reports);
        let mut irregular: Vec<_> = (0..GROUPS).filter(|group| !groups[*group].is_uniform()).collect();
        for _ in 0..REPEATS_MAX {
            let count = irregular.len();
            if count == 0 {
                break;
            }
            sleep(REPEAT_DELAY).await;
            let repeated =
                join_all((0..disks.len()).map(|disk| fetch(blocks, &view, disk, disks[disk].responds())))
                    .await;
            if repeated.iter().zip(&disks).any(|(report, disk)| report.space.contact != disk.contact) {
                break;
            }
            let mut latest = contents(&repeated);
            for group in &irregular {
                groups[*group] = std::mem::take(&mut latest[*group]);
            }
            irregular.retain(|group| !groups[*group].is_uniform());
            if irregular.len() == count {
                break;
            }
        }
        let map = Arc::clone(&view.indexed_map);
        let mut model = Model::new(view.topology.clone(), map, blocks.scheme(&view), disks, groups.into());
        let damage = Arc::new(Damage::new(&reports));
        model.damaged_groups = damage.groups();
        Self {
            view,
            model,
            damage,
            configured_codes: reports.iter().map(|report| report.configured_code).collect(),
        }
    }
}

async fn fetch(blocks: &Blocks, view: &View, index: usize, is_included: bool) -> Report {
    let disks = blocks.disks();
    let disk = view.ids[index];
    // An offline disk may hold data that was deleted since.
    if !is_included || view.topology.members()[index].state == State::Offline || disks.is_unresponsive(disk) {
        return Report::default();
    }
    let mut report = Report::default();
    match timeout(INVENTORY_TIMEOUT, disks.inventory(disk)).await {
        Ok(Ok(Some(inventory))) => {
            report.space.contact = Contact::Current;
            report.space.used_bytes = inventory.totals.iter().map(|total| total.bytes).sum();
            report.space.free_bytes = inventory.free_bytes;
            report.damaged = damaged_blocks(&inventory);
            report.has_more_damage = inventory.has_more_damage;
            report.totals = inventory.totals;
            let own_code = disks.is_local(disk).then(|| blocks.configured_code());
            report.configured_code = ErasureCode::from_name(&inventory.configured_scheme).or(own_code);
        }
        Ok(Ok(None)) => {
            let usage = disks.usage(disk);
            let free_bytes = usage.as_ref().map_or(view.disks[&disk].record.bytes, |usage| usage.free_bytes);
            report.space.contact = Contact::Outdated;
            report.space.used_bytes = usage.map_or(0, |usage| usage.used_bytes);
            report.space.free_bytes = free_bytes.saturating_sub(Options::default().free_bytes_min);
        }
        _ => return report,
    }
    if !disks.is_writable(disk) {
        report.space.is_unwritable = true;
        report.space.free_bytes = 0;
    }
    report
}

/// The disks on one device all report its free space, so each gets an equal part.
fn spaces(view: &View, reports: &[Report]) -> Vec<DiskSpace> {
    let disks = || view.topology.members().iter().zip(reports);
    let space = |(member, report): (&Member, &Report)| {
        let is_sharing = |(other, report): &(&Member, &Report)| {
            other.device == member.device && other.state == member.state && report.space.free_bytes > 0
        };
        let free_bytes = report.space.free_bytes / disks().filter(is_sharing).count().max(1) as u64;
        DiskSpace { free_bytes, ..report.space }
    };
    disks().map(space).collect()
}

fn contents(reports: &[Report]) -> Vec<Contents> {
    let mut groups = vec![Contents::default(); GROUPS];
    for (disk, report) in reports.iter().enumerate() {
        for &ShardTotal { group, kind, blocks, bytes, digest } in &report.totals {
            let shard = ShardId::from_block_id(BlockId { data: DataId([0; 16]), index: kind });
            if let Some((contents, shard)) = groups.get_mut(group as usize).zip(shard) {
                let tally = Tally { blocks, bytes, digest };
                contents.0.push(Holding {
                    piece: shard.piece(disk),
                    is_manifest: shard.is_manifest(),
                    tally,
                });
            }
        }
    }
    groups
}

/// A number that changes when a new survey would differ, apart from the records. It needs no request.
pub(crate) fn disks_version(disks: &Disks) -> u64 {
    let mut hasher = DefaultHasher::new();
    for disk in &disks.cluster().view().ids {
        let usage = disks.usage(*disk).unwrap_or_default();
        // Other programs constantly change the free space of a shared file system a little.
        let free_bytes = usage.available_bytes.unwrap_or(usage.free_bytes);
        let free_order = free_bytes.checked_ilog2().unwrap_or_default();
        let free_step = (free_order, free_bytes >> free_order.saturating_sub(4));
        (disks.is_writable(*disk), usage.inventory_version, usage.used_bytes, free_step).hash(&mut hasher);
    }
    hasher.finish()
}
