//! Deletes a project: closes it in each service that holds project resources, then deletes its record and
//! tokens.
//!
//! The services use separate database namespaces, so this cannot be one transaction. After an interruption,
//! the project is empty and accepts no new resources, and running the command again completes the deletion.

use anyhow::{Context as _, Result};
use fiberlb_proto::v1 as fiberlb;
use flaredb_client::{Error, RdbClient};
use flashdns_proto::v1 as flashdns;
use lightningstor_proto::v1 as lightningstor;
use photon_cluster::cloud::{self, ProjectDeletion};
use photon_projects::{EditError, Editor, Project};
use plasmavmc_proto::v1 as plasmavmc;
use prismnet_proto::v1 as prismnet;

use super::Access;
use crate::connect::{FiberLb, FlashDns, LightningStor, PlasmaVmc, PrismNet, if_supported};

/// Clients of the services that may hold project resources. A field is `None` if the cloud lacks that
/// service.
#[derive(Debug)]
struct Services {
    database: RdbClient,
    dns: Option<FlashDns>,
    storage: Option<LightningStor>,
    lb: Option<FiberLb>,
    networking: Option<PrismNet>,
    compute: Option<PlasmaVmc>,
}

impl Services {
    async fn connect(access: &Access) -> Result<Self> {
        let context = &access.context;
        let timeout_s = access.timeout_s;
        let has_storage =
            context.lightningstor_endpoint.is_some() || has_namespace("lightningstor", access).await?;
        let has_lb = context.fiberlb_endpoint.is_some() || has_namespace("fiberlb", access).await?;
        let has_networking = context.prismnet_endpoint.is_some() || has_namespace("prismnet", access).await?;
        let has_compute = context.plasmavmc_endpoint.is_some() || has_namespace("plasmavmc", access).await?;
        let has_dns = context.flashdns_endpoint.is_some() || has_namespace("flashdns", access).await?;
        Ok(Self {
            database: access.database()?,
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
        self.database.projects().close(id, dry_run).await?;
        Ok(())
    }
}

/// The deletion of a project that was found to be empty.
#[derive(Debug)]
pub struct Deletion {
    /// What will be deleted.
    pub summary: ProjectDeletion,
    editor: Editor,
    services: Services,
}

impl Deletion {
    /// Fails if the project still has resources. Changes nothing.
    pub async fn check(access: &Access, name: &str) -> Result<Self> {
        let missing = || EditError::Missing { what: "project", name: name.to_owned() };
        let editor = access.open().await?.ok_or_else(missing)?;
        let (project, token_count) = editor.project_with_tokens(name).await?;
        let description = match token_count {
            0 => format!("project {}", project.name),
            1 => format!("project {} and its token", project.name),
            _ => format!("project {} and its {token_count} tokens", project.name),
        };
        let summary = ProjectDeletion { project_id: project.id, description };
        let deletion = Self { summary, editor, services: Services::connect(access).await? };
        deletion.close(true).await?;
        Ok(deletion)
    }

    /// Deletes the project, and returns the message for the operator.
    pub async fn run(self) -> Result<String> {
        let ProjectDeletion { project_id, description } = &self.summary;
        self.close(false).await?;
        let result = self.editor.delete_project(project_id).await;
        result.with_context(|| {
            format!("{description} cannot be deleted yet, but accepts no new resources; try again")
        })?;
        Ok(format!("deleted {description}"))
    }

    async fn close(&self, dry_run: bool) -> Result<()> {
        let ProjectDeletion { project_id, description } = &self.summary;
        self.services
            .close(project_id, dry_run)
            .await
            .with_context(|| format!("{description} cannot be deleted"))
    }
}

/// Converts a project's record for the API.
pub fn to_proto(Project { id, name, account }: Project) -> cloud::Project {
    cloud::Project { id, name, account }
}

/// Whether `service` has a namespace in the database. If so, it may hold project resources even though the
/// context has no endpoint for it.
async fn has_namespace(service: &str, access: &Access) -> Result<bool> {
    match access.database()?.namespaces().describe(service).await {
        Err(Error::NotFound { .. }) => Ok(false),
        result => Ok(result.map(|_| true)?),
    }
}
