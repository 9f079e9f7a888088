//! The operator API for capacity, the scheme, the copies and maintenance.
//!
//! Each call takes a new [`Survey`], which asks every disk for its totals. A survey has two parts:
//! - `view` holds the cluster's records: its disks, their nodes' addresses, the scheme and the maintenance.
//! - `model` adds the disks' totals, and computes health and the effect of failures. It identifies a disk by
//!   its index in `view.ids`.
//!
//! Totals suffice for a placement group whose disks hold the same blocks. The blocks of other groups must be
//! listed, which gives a [`Census`]. If that takes too long, the status is an estimate, and the calls that
//! predict a loss fail.

mod copies;
mod unreadable;

use std::{collections::BTreeSet, time::Duration};

use lightningstor_proto::v1::{
    CheckNodeLossRequest, CheckNodeLossResponse, GetStorageStatusRequest, SetCopiesRequest,
    SetCopiesResponse, SetMaintenanceRequest, SetMaintenanceResponse, SetSchemeRequest, SetSchemeResponse,
    StorageStatus, placement_server::Placement,
};
use photon_runtime::{
    Action,
    advice::{invalid_field, invalid_request},
    feature_level::FeatureGate,
};
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Request, Response, Status};

use super::{authorize_operator, store_status};
use crate::{
    background::{doctor::LOSSES_FIX, planner::findings},
    metadata::{
        keys,
        records::{LossesRecord, MaintenanceRecord, SchemeRecord},
    },
    storage::{
        blocks::Blocks,
        cluster::NO_DISKS,
        placement::{Census, ErasureCode, Health, Obstacle, Scheme},
        survey::{CensusCache, Survey, UNCOUNTED},
    },
};

/// The period over which the progress of a repair is measured, if the leader has no rate yet.
const PROGRESS_PERIOD: Duration = Duration::from_secs(1);
/// How long a request for maintenance waits for a node that has just returned.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(4);
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(500);
/// Predicts a rebuild for the data that is stored now, without a margin for growth.
const CURRENT_DATA_PERCENT: u64 = 100;

/// Implements the `Placement` gRPC service.
#[derive(Debug)]
pub(crate) struct PlacementApi {
    pub(crate) blocks: Blocks,
    /// Opens when all nodes understand the cloud-wide scheme and recorded maintenance.
    gate: FeatureGate,
    census_cache: CensusCache,
}

impl PlacementApi {
    pub(crate) fn new(blocks: Blocks, gate: FeatureGate) -> Self {
        Self { blocks, gate, census_cache: CensusCache::default() }
    }

    async fn survey(&self) -> Result<Survey, Status> {
        let survey = Survey::take(&self.blocks).await;
        if !survey.view.ids.is_empty() {
            return Ok(survey);
        }
        Err(match self.blocks.disks().cluster().has_no_disks() {
            true => Status::failed_precondition(NO_DISKS),
            false => Status::unavailable("this process does not know the cluster's disks yet"),
        })
    }

    fn status_without_disks(&self, losses: &LossesRecord) -> StorageStatus {
        let scheme = self.blocks.scheme(&self.blocks.disks().cluster().view());
        StorageStatus {
            scheme: scheme.code.name().to_owned(),
            active_scheme: ErasureCode::Copies.name().to_owned(),
            failure_domain: "disk".to_owned(),
            data_bytes: losses.bytes,
            unreadable_bytes: losses.bytes,
            warnings: losses_warning(losses).into_iter().chain([NO_DISKS.to_owned()]).collect(),
            ..StorageStatus::default()
        }
    }

    /// Lists the blocks of the placement groups whose totals do not tell how well they are protected.
    async fn census(&self, survey: &Survey) -> Census {
        self.census_cache.census(&self.blocks, survey).await
    }

    /// Estimates the time until repair is done, from the leader's rate or the progress since an earlier survey.
    /// `None` without progress.
    async fn remaining_s(&self, earlier: &Survey, taken_at: Instant) -> Option<u64> {
        let pending_bytes = |survey: &Survey| survey.model.health(&Census::new()).pending_bytes;
        if let Some(bytes_per_s) = self.blocks.disks().repair_rate().await {
            return Some(pending_bytes(earlier).div_ceil(bytes_per_s));
        }
        sleep_until(taken_at + PROGRESS_PERIOD).await;
        let left = pending_bytes(&Survey::take(&self.blocks).await);
        let done = pending_bytes(earlier).saturating_sub(left);
        let remaining_ms = (u128::from(left) * taken_at.elapsed().as_millis()).checked_div(done.into())?;
        u64::try_from(remaining_ms.div_ceil(1_000)).ok()
    }

    /// Checks that all data is readable without the `absent` disks, which include those of the node at `address`.
    async fn check_absence(&self, survey: &Survey, absent: &[usize], address: &str) -> Result<(), Status> {
        let Survey { view, model, .. } = survey;
        // The only node of a cloud has no way to keep its objects available.
        if view.topology.counts_only(&view.disks_at(address)) {
            return Ok(());
        }
        let census = self.census(survey).await;
        let loss = model.loss(&census, absent);
        if loss.unreadable_bytes > 0 || loss.affects_new_data {
            return Err(unreadable_error(survey, absent, address));
        }
        ensure_complete(&census, survey)
    }

    /// Adds a node's disks to the record of maintenance, or removes them. Returns false after a concurrent change
    /// of the record, which the next attempt then takes into account.
    async fn try_set_maintenance(&self, request: &SetMaintenanceRequest) -> Result<bool, Status> {
        let cluster = self.blocks.disks().cluster();
        let stored = cluster.get::<MaintenanceRecord>(keys::MAINTENANCE).await;
        let (record, version) = stored.map_err(|error| store_status(&error))?;
        let record = record.unwrap_or_default();
        let survey = self.survey().await?;
        let view = &survey.view;
        let node_disks = view.disks_at(&request.address);
        let is_in_maintenance = |disk: usize| record.disks.contains(&view.ids[disk].to_string());
        let other_disks = (0..view.ids.len()).filter(|disk| !node_disks.contains(disk));
        let mut absent: Vec<_> = other_disks.filter(|disk| is_in_maintenance(*disk)).collect();
        if !request.is_cancelled && !node_disks.is_empty() {
            absent.extend(node_disks);
            self.check_absence(&survey, &absent, &request.address).await?;
            // Record nothing during an upgrade: an older node may get the call that ends the maintenance,
            // and would not clear the record.
            if view.scheme.is_none() && !self.gate.is_open() {
                return Ok(true);
            }
        }
        let disks: BTreeSet<_> = absent.iter().map(|disk| view.ids[*disk]).collect();
        let updated = MaintenanceRecord { disks: disks.iter().map(ToString::to_string).collect() };
        if updated != record {
            let is_stored = cluster.put(keys::MAINTENANCE, version, &updated).await;
            if !is_stored.map_err(|error| store_status(&error))? {
                return Ok(false);
            }
        }
        cluster.await_view(|view| view.maintenance == disks).await;
        Ok(true)
    }
}

fn losses_warning(losses: &LossesRecord) -> Option<String> {
    losses.problem().map(|problem| format!("{problem}; {LOSSES_FIX}"))
}

/// Returns the warnings of the storage status, each with its fix.
fn warnings(survey: &Survey, health: &Health, losses: &LossesRecord) -> Vec<String> {
    let findings = findings(survey, health);
    let mut warnings = Vec::from_iter(losses_warning(losses));
    warnings.extend(findings.iter().map(|finding| format!("{}; {}", finding.problem, finding.fix)));
    if health.is_estimate {
        warnings.push("the disks differ in many blocks, so these figures are estimates; for exact ones: photon storage doctor".to_owned());
    } else if health.fragment_bytes > 0 {
        warnings.push("some blocks have too few shards, from unfinished uploads or lost objects; to tell which: photon storage doctor".to_owned());
    }
    warnings
}

/// Returns the error for a maintenance of the node at `address` that would make data unreadable.
fn unreadable_error(survey: &Survey, absent: &[usize], address: &str) -> Status {
    let Survey { view, model, .. } = survey;
    let is_unavailable = |disk: &usize| absent.contains(disk) || !model.disks[*disk].responds();
    let unavailable_disks = (0..view.ids.len()).filter(is_unavailable);
    let mut other_nodes: BTreeSet<_> = unavailable_disks.map(|disk| view.address_of(disk)).collect();
    other_nodes.remove(address);
    let fix = if other_nodes.is_empty() && !view.topology.spans_nodes() {
        "first keep them on two nodes: photon storage copies --at-least 2".to_owned()
    } else if other_nodes.is_empty() {
        "wait until `photon storage status` shows no degraded data".to_owned()
    } else {
        let others = Vec::from_iter(other_nodes).join(", ");
        format!("first bring back the nodes that are off or in maintenance: {others}")
    };
    Status::failed_precondition(format!("without this node, some objects would be unreadable; {fix}"))
}

/// Fails if the census was given up, because a loss could then go unnoticed.
fn ensure_complete(census: &Census, survey: &Survey) -> Result<(), Status> {
    if survey.model.is_counted(census) { Ok(()) } else { Err(Status::failed_precondition(UNCOUNTED)) }
}

#[tonic::async_trait]
impl Placement for PlacementApi {
    async fn get_storage_status(
        &self,
        request: Request<GetStorageStatusRequest>,
    ) -> Result<Response<StorageStatus>, Status> {
        authorize_operator(&request, Action::Read)?;
        let losses: LossesRecord = self.blocks.disks().cluster().cached(keys::LOSSES).unwrap_or_default();
        if self.blocks.disks().cluster().has_no_disks() {
            return Ok(Response::new(self.status_without_disks(&losses)));
        }
        let survey = self.survey().await?;
        let taken_at = Instant::now();
        let Survey { view, model, .. } = &survey;
        let seen = model.health(&self.census(&survey).await);
        let health =
            unreadable::include_missing_disks(self.blocks.disks().cluster().store(), seen, &losses).await;
        let is_repairing = health.pending_bytes > 0;
        let remaining_s = if is_repairing { self.remaining_s(&survey, taken_at).await } else { None };
        let in_maintenance = view.maintenance.iter().filter_map(|disk| view.disks.get(disk));
        let in_maintenance: BTreeSet<_> = in_maintenance.map(|info| info.record.address.clone()).collect();
        let target = model.target();
        let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        Ok(Response::new(StorageStatus {
            scheme: model.scheme.code.name().to_owned(),
            active_scheme: target.name().to_owned(),
            scheme_cost: model.topology.width(target) as f64 / target.data_shards() as f64,
            failure_domain: if model.topology.spans_nodes() { "node" } else { "disk" }.to_owned(),
            scheme_failures_tolerated: count(model.topology.promised_tolerance(target)),
            failures_tolerated: count(health.tolerance),
            data_bytes: health.data_bytes,
            raw_used_bytes: model.disks.iter().map(|disk| disk.used_bytes).sum(),
            raw_bytes: model.disks.iter().map(|disk| disk.capacity()).sum(),
            usable_bytes: model.usable_bytes(),
            // Manifests need repair too, but do not count as data.
            degraded_bytes: health.degraded_bytes.min(health.data_bytes),
            unreadable_bytes: health.unreadable_bytes,
            moving_bytes: health.moving_bytes.min(health.data_bytes),
            remaining_s,
            maintenance_addresses: in_maintenance.into_iter().collect(),
            warnings: warnings(&survey, &seen, &losses),
            copies: count(model.topology.promise().copies),
            copies_max: count(
                view.promise.as_ref().and_then(|promise| promise.copies_max).unwrap_or_default(),
            ),
        }))
    }

    async fn set_scheme(
        &self,
        request: Request<SetSchemeRequest>,
    ) -> Result<Response<SetSchemeResponse>, Status> {
        authorize_operator(&request, Action::Admin)?;
        let SetSchemeRequest { scheme, reduces_redundancy } = request.into_inner();
        let code = ErasureCode::from_name(&scheme).ok_or_else(|| {
            invalid_field("scheme", format!("{scheme:?} is not one of 4+2, 2+1 and copies"))
        })?;
        self.gate.require("a cloud-wide scheme").await?;
        let cluster = self.blocks.disks().cluster();
        let (stored, version) =
            cluster.get::<SchemeRecord>(keys::SCHEME).await.map_err(|error| store_status(&error))?;
        let name = code.name();
        // The operator's consent to less redundancy stays valid while the scheme is the same.
        let converts_all =
            reduces_redundancy || stored.is_some_and(|record| record.scheme == name && record.converts_all);
        let model = self.survey().await?.model.with_scheme(Scheme { code, is_recorded: true, converts_all });
        let problem = match model.obstacle() {
            _ if !converts_all && model.scheme_weakens_data() => Some(
                "stored objects would tolerate fewer failures of nodes or zones; accept that with: photon storage scheme SCHEME --reduce-redundancy",
            ),
            Some(Obstacle::Space) => Some("stored objects would not fit; add disks, or delete objects"),
            Some(Obstacle::Upgrade) => {
                Some("nodes of an earlier release could not read the objects; upgrade them")
            }
            Some(Obstacle::Consent) | None => None,
        };
        if let Some(problem) = problem {
            return Err(Status::failed_precondition(format!("with {name}, {problem}")));
        }
        let record = SchemeRecord { scheme: name.to_owned(), is_set_by_operator: true, converts_all };
        let stored = cluster.set(keys::SCHEME, &record).await;
        stored.map_err(|error| store_status(&error))?;
        cluster
            .await_view(|view| view.scheme_version > version && self.blocks.scheme(view).code == code)
            .await;
        Ok(Response::new(SetSchemeResponse {}))
    }

    async fn set_copies(
        &self,
        request: Request<SetCopiesRequest>,
    ) -> Result<Response<SetCopiesResponse>, Status> {
        authorize_operator(&request, Action::Admin)?;
        Box::pin(self.choose_copies(request.into_inner())).await.map(Response::new)
    }

    async fn check_node_loss(
        &self,
        request: Request<CheckNodeLossRequest>,
    ) -> Result<Response<CheckNodeLossResponse>, Status> {
        authorize_operator(&request, Action::Read)?;
        let survey = self.survey().await?;
        let mut absent = Vec::new();
        for address in BTreeSet::from_iter(request.into_inner().addresses) {
            let disks = survey.view.disks_at(&address);
            if disks.is_empty() {
                return Err(Status::not_found(format!(
                    "no disk has the address {address:?}; `photon storage disk list` shows all"
                )));
            }
            absent.extend(disks);
        }
        let census = self.census(&survey).await;
        ensure_complete(&census, &survey)?;
        let loss = survey.model.loss(&census, &absent);
        Ok(Response::new(CheckNodeLossResponse {
            unreadable_bytes: loss.unreadable_bytes,
            lost_bytes: loss.lost_bytes,
            rebuild_fits: survey.model.rebuild_fits(&absent, CURRENT_DATA_PERCENT),
        }))
    }

    async fn set_maintenance(
        &self,
        request: Request<SetMaintenanceRequest>,
    ) -> Result<Response<SetMaintenanceResponse>, Status> {
        authorize_operator(&request, Action::Admin)?;
        let request = request.into_inner();
        if request.address.is_empty() {
            return Err(invalid_request(
                "address",
                "address is required; `photon storage disk list` shows all",
            ));
        }
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            match self.try_set_maintenance(&request).await {
                Ok(true) => return Ok(Response::new(SetMaintenanceResponse {})),
                Ok(false) => {}
                Err(status) if Instant::now() >= deadline => return Err(status),
                Err(_) => sleep(CATCH_UP_INTERVAL).await,
            }
        }
    }
}
