//! A project's metadata budgets in FiberLB, PrismNET and PlasmaVMC.

use std::collections::HashMap;

use anyhow::Result;
use clap::Args;
use fiberlb_proto::v1 as fiberlb;
use photon_records::MetadataKind;
use plasmavmc_proto::v1 as plasmavmc;
use prismnet_proto::v1 as prismnet;

use super::{ProjectUsage, unlimited_or};
use crate::{
    connect::{FiberLb, PlasmaVmc, PrismNet},
    context::Context,
    storage::parse_size,
};

/// Metadata budgets.
#[derive(Debug, Args)]
pub(super) struct MetadataLimits {
    /// Maximum number of records in each of FiberLB, PrismNET and PlasmaVMC, or `unlimited`.
    #[arg(long, value_name = "NUMBER", group = "limits", value_parser = |text: &str| unlimited_or(text, str::parse))]
    metadata_records: Option<u64>,
    /// Maximum total size of the records in each of those services, e.g. 256M, or `unlimited`.
    #[arg(long, value_name = "SIZE", group = "limits", value_parser = |text: &str| unlimited_or(text, parse_size))]
    metadata_bytes: Option<u64>,
}

impl MetadataLimits {
    /// Sends the given limits to each of the three services that the context has.
    pub(super) async fn set(&self, project: &str, context: &Context, timeout_s: u64) -> Result<()> {
        let values =
            [(MetadataKind::Records, self.metadata_records), (MetadataKind::Bytes, self.metadata_bytes)];
        let limits: HashMap<_, _> =
            values.into_iter().filter_map(|(kind, limit)| Some((kind.name().to_owned(), limit?))).collect();
        if limits.is_empty() {
            return Ok(());
        }
        if context.prismnet_endpoint.is_some() {
            let networks = PrismNet::from_context(context, timeout_s)?;
            let limits =
                limits.clone().into_iter().map(|(resource, limit)| prismnet::Limit { resource, limit });
            let request =
                prismnet::LimitProjectRequest { project: project.to_owned(), limits: limits.collect() };
            networks.projects().limit_project(networks.request(request)).await?;
        }
        if context.plasmavmc_endpoint.is_some() {
            let compute = PlasmaVmc::from_context(context, timeout_s)?;
            let request = plasmavmc::LimitProjectRequest { project: project.to_owned(), limits };
            compute.projects().limit_project(compute.request(request)).await?;
        }
        // A context with none of the three gets the error for a missing FiberLB.
        let has_others = context.prismnet_endpoint.is_some() || context.plasmavmc_endpoint.is_some();
        if context.fiberlb_endpoint.is_some() || !has_others {
            let lb = FiberLb::from_context(context, timeout_s)?;
            let request = fiberlb::LimitProjectRequest {
                project: project.to_owned(),
                metadata_records_max: self.metadata_records,
                metadata_bytes_max: self.metadata_bytes,
                ..Default::default()
            };
            lb.projects().limit_project(lb.request(request)).await?;
        }
        Ok(())
    }
}

impl ProjectUsage {
    /// Adds a service's quota if it is a metadata budget.
    pub(super) fn add_metadata(&mut self, service: &str, resource: &str, used: u64, limit: u64) {
        if MetadataKind::from_name(resource).is_some() {
            self.push(&format!("{service} {}", resource.replace('_', " ")), Some(used), Some(limit));
        }
    }
}
