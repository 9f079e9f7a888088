//! `photon project delete`: closes the project in each service that holds project resources, then deletes its
//! record and tokens.
//!
//! The services use separate database namespaces, so this cannot be one transaction. After an interruption,
//! the project is empty and accepts no new resources, and running the command again completes the deletion.

use anyhow::{Context as _, Result};
use fiberlb_proto::v1 as fiberlb;
use flaredb_client::Error;
use flashdns_proto::v1 as flashdns;
use lightningstor_proto::v1 as lightningstor;
use photon_projects::EditError;
use photon_runtime::operator::{NonInteractive, confirm};
use plasmavmc_proto::v1 as plasmavmc;
use prismnet_proto::v1 as prismnet;

use super::{database, open};
use crate::{
    connect::{FiberLb, FlashDns, LightningStor, PlasmaVmc, PrismNet, if_supported},
    context::Context,
    outcome::report,
};

/// Clients of the services that may hold project resources. A field is `None` if the cloud lacks that
/// service.
struct Services {
    dns: Option<FlashDns>,
    storage: Option<LightningStor>,
    lb: Option<FiberLb>,
    networking: Option<PrismNet>,
    compute: Option<PlasmaVmc>,
}

impl Services {
    async fn from_context(context: &Context, timeout_s: u64) -> Result<Self> {
        let has_storage = context.lightningstor_endpoint.is_some()
            || has_namespace("lightningstor", context, timeout_s).await?;
        let has_lb =
            context.fiberlb_endpoint.is_some() || has_namespace("fiberlb", context, timeout_s).await?;
        let has_networking =
            context.prismnet_endpoint.is_some() || has_namespace("prismnet", context, timeout_s).await?;
        let has_compute =
            context.plasmavmc_endpoint.is_some() || has_namespace("plasmavmc", context, timeout_s).await?;
        let has_dns =
            context.flashdns_endpoint.is_some() || has_namespace("flashdns", context, timeout_s).await?;
        Ok(Self {
            dns: has_dns.then(|| FlashDns::from_context(context, timeout_s)).transpose()?,
            storage: has_storage.then(|| LightningStor::from_context(context, timeout_s)).transpose()?,
            lb: has_lb.then(|| FiberLb::from_context(context, timeout_s)).transpose()?,
            networking: has_networking.then(|| PrismNet::from_context(context, timeout_s)).transpose()?,
            compute: has_compute.then(|| PlasmaVmc::from_context(context, timeout_s)).transpose()?,
        })
    }

    /// Closes the project in every service, so that no new resources can be created in it. A dry run only
    /// checks that this is possible.
    async fn close(&self, id: &str, dry_run: bool) -> Result<()> {
        // PlasmaVMC goes first because it owns network ports.
        if let Some(compute) = &self.compute {
            let request = plasmavmc::CloseProjectRequest { id: id.to_owned(), is_trial: dry_run };
            compute.projects().close_project(compute.request(request)).await?;
        }
        if let Some(storage) = &self.storage {
            let request = lightningstor::CloseProjectRequest { id: id.to_owned(), is_trial: dry_run };
            storage.projects().close_project(storage.request(request)).await?;
        }
        if let Some(lb) = &self.lb {
            let request = fiberlb::CloseProjectRequest { id: id.to_owned(), is_trial: dry_run };
            lb.projects().close_project(lb.request(request)).await?;
        }
        if let Some(networking) = &self.networking {
            let request = prismnet::CloseProjectRequest { id: id.to_owned(), is_trial: dry_run };
            networking.projects().close_project(networking.request(request)).await?;
        }
        if let Some(dns) = &self.dns {
            let request = flashdns::CloseProjectRequest { project_id: id.to_owned(), dry_run };
            if_supported(dns.project_zones().close_project(dns.request(request)).await)?;
        }
        Ok(())
    }
}

/// Deletes a project after confirmation. Fails if the project still has resources.
pub(super) async fn run(name: &str, yes: bool, context: &Context, timeout_s: u64) -> Result<()> {
    let missing = || EditError::Missing { what: "project", name: name.to_owned() };
    let editor = open(context, timeout_s).await?.ok_or_else(missing)?;
    let (project, token_count) = editor.project_with_tokens(name).await?;
    let description = match token_count {
        0 => format!("project {}", project.name),
        1 => format!("project {} and its token", project.name),
        _ => format!("project {} and its {token_count} tokens", project.name),
    };
    let services = Services::from_context(context, timeout_s).await?;
    let close = async |dry_run| {
        services.close(&project.id, dry_run).await.with_context(|| format!("{description} cannot be deleted"))
    };
    close(true).await?;
    confirm(&format!("This deletes {description}."), yes, NonInteractive::Done)?;
    close(false).await?;
    let result = editor.delete_project(&project.id).await;
    result.with_context(|| {
        format!("{description} cannot be deleted yet, but accepts no new resources; try again")
    })?;
    Ok(report(&format!("deleted {description}"))?)
}

/// Whether `service` has a namespace in the database. If so, it may hold project resources even though the
/// context has no endpoint for it.
async fn has_namespace(service: &str, context: &Context, timeout_s: u64) -> Result<bool> {
    match database(context, timeout_s)?.namespaces().describe(service).await {
        Err(Error::NotFound { .. }) => Ok(false),
        result => Ok(result.map(|_| true)?),
    }
}
