//! `photon project delete`: first each service that keeps something for projects closes this one, then its record goes with its tokens.
//!
//! They are in different namespaces of the database, so no commit can have them all. If it is interrupted in between, the project has
//! nothing and gets nothing, and the same command finishes it.

use anyhow::{Context as _, Result};
use fiberlb_proto::v1 as fiberlb;
use flaredb_client::Error;
use flashdns_proto::v1 as flashdns;
use lightningstor_proto::v1 as lightningstor;
use photon_projects::EditError;
use photon_runtime::operator::{Alone, confirm};
use plasmavmc_proto::v1 as plasmavmc;
use prismnet_proto::v1 as prismnet;

use super::{database, open};
use crate::{
    connect::{FiberLb, FlashDns, LightningStor, PlasmaVmc, PrismNet, if_supported},
    context::Context,
    outcome::report,
};

/// Who may have something of a project; `None`: the cloud has no such service.
struct Services {
    dns: Option<FlashDns>,
    storage: Option<LightningStor>,
    balancing: Option<FiberLb>,
    networking: Option<PrismNet>,
    computing: Option<PlasmaVmc>,
}

impl Services {
    async fn of(context: &Context, timeout_s: u64) -> Result<Self> {
        let has_storage = context.lightningstor_endpoint.is_some()
            || keeps_records("lightningstor", context, timeout_s).await?;
        let has_balancing =
            context.fiberlb_endpoint.is_some() || keeps_records("fiberlb", context, timeout_s).await?;
        let has_networking =
            context.prismnet_endpoint.is_some() || keeps_records("prismnet", context, timeout_s).await?;
        let has_computing =
            context.plasmavmc_endpoint.is_some() || keeps_records("plasmavmc", context, timeout_s).await?;
        let has_dns =
            context.flashdns_endpoint.is_some() || keeps_records("flashdns", context, timeout_s).await?;
        Ok(Self {
            dns: has_dns.then(|| FlashDns::of(context, timeout_s)).transpose()?,
            storage: has_storage.then(|| LightningStor::of(context, timeout_s)).transpose()?,
            balancing: has_balancing.then(|| FiberLb::of(context, timeout_s)).transpose()?,
            networking: has_networking.then(|| PrismNet::of(context, timeout_s)).transpose()?,
            computing: has_computing.then(|| PlasmaVmc::of(context, timeout_s)).transpose()?,
        })
    }

    /// Sees to it that nobody creates anything for a project any more; on trial, whether that can be done.
    async fn close(&self, id: &str, is_trial: bool) -> Result<()> {
        // First, as it has ports of the networks.
        if let Some(computing) = &self.computing {
            let request = plasmavmc::CloseProjectRequest { id: id.to_owned(), is_trial };
            computing.projects().close_project(computing.request(request)).await?;
        }
        if let Some(storage) = &self.storage {
            let request = lightningstor::CloseProjectRequest { id: id.to_owned(), is_trial };
            storage.projects().close_project(storage.request(request)).await?;
        }
        if let Some(balancing) = &self.balancing {
            let request = fiberlb::CloseProjectRequest { id: id.to_owned(), is_trial };
            balancing.projects().close_project(balancing.request(request)).await?;
        }
        if let Some(networking) = &self.networking {
            let request = prismnet::CloseProjectRequest { id: id.to_owned(), is_trial };
            networking.projects().close_project(networking.request(request)).await?;
        }
        if let Some(dns) = &self.dns {
            let request = flashdns::CloseProjectRequest { project_id: id.to_owned(), dry_run: is_trial };
            if_supported(dns.project_zones().close_project(dns.request(request)).await)?;
        }
        Ok(())
    }
}

/// Deletes a project that has nothing any more.
///
/// # Errors
/// When it has some, somebody does not answer or refuses the change, or the person has thought better of it.
pub(super) async fn run(named: &str, yes: bool, context: &Context, timeout_s: u64) -> Result<()> {
    let missing = || EditError::Missing { what: "project", name: named.to_owned() };
    let editor = open(context, timeout_s).await?.ok_or_else(missing)?;
    let (project, tokens) = editor.project_with_tokens(named).await?;
    let what = match tokens {
        0 => format!("project {}", project.name),
        1 => format!("project {} and its token", project.name),
        _ => format!("project {} and its {tokens} tokens", project.name),
    };
    let services = Services::of(context, timeout_s).await?;
    let close = async |is_trial| {
        services.close(&project.id, is_trial).await.with_context(|| format!("{what} cannot be deleted"))
    };
    close(true).await?;
    confirm(&format!("This deletes {what}."), yes, Alone::Done)?;
    close(false).await?;
    let deleted = editor.delete_project(&project.id).await;
    deleted
        .with_context(|| format!("{what} cannot be deleted yet, but accepts no new resources; try again"))?;
    Ok(report(&format!("deleted {what}"))?)
}

/// Whether a service that the context does not name has records in the database, and so perhaps something of a project.
async fn keeps_records(service: &str, context: &Context, timeout_s: u64) -> Result<bool> {
    match database(context, timeout_s)?.namespaces().describe(service).await {
        Err(Error::NotFound { .. }) => Ok(false),
        found => Ok(found.map(|_| true)?),
    }
}
