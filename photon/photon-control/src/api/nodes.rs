//! The `Nodes` service.

use std::{fs, io};

use photon_client::{
    operations::nodes::{self, Operation},
    reporter::Reporter,
};
use photon_join_proto::cloud::{self, nodes_server::Nodes};
use photon_records::unix_ms;
use photon_runtime::{Action, Resource, authorize, errors::chain, pki::Certified, principal};
use tonic::{Code, Request, Response, Status};

use super::{Api, Reply, edit_error_status, load};
use crate::{CredentialError, CredentialStore, LAST_BACKUP_FILE};

#[tonic::async_trait]
impl Nodes for Api {
    async fn list_nodes(&self, request: Request<cloud::Empty>) -> Reply<cloud::ListNodesResponse> {
        let records = self.records()?.nodes().await.map_err(|error| edit_error_status(&error))?;
        let nodes = records.iter().map(nodes::to_proto).collect();
        Ok(Response::new(cloud::ListNodesResponse { nodes, is_operator: self.has_file_token(&request) }))
    }

    async fn inspect_node(&self, request: Request<cloud::Empty>) -> Reply<cloud::Inspection> {
        authorize(principal(&request)?, Action::Read, &Resource::Cluster)?;
        let disk = rustix::fs::statvfs(&self.pki).map_err(io::Error::from)?;
        let earliest = first_to_expire(&CredentialStore::new(&self.pki));
        let (certificate_expires_unix_s, certificate) =
            earliest.map_err(|error| Status::internal(chain(&error).to_string()))?;
        let backup = fs::read_to_string(self.pki.with_file_name(LAST_BACKUP_FILE)).unwrap_or_default();
        Ok(Response::new(cloud::Inspection {
            unix_ms: unix_ms(),
            disk_bytes: disk.f_blocks * disk.f_frsize,
            disk_free_bytes: disk.f_bavail * disk.f_frsize,
            certificate,
            certificate_expires_unix_s,
            backup_unix_ms: backup.parse().unwrap_or_default(),
            ..load::read()
        }))
    }

    async fn diagnose(&self, request: Request<cloud::Empty>) -> Reply<cloud::Diagnosis> {
        authorize(principal(&request)?, Action::Read, &Resource::Cluster)?;
        self.records()?;
        Ok(Response::new(self.cached_diagnosis().await?))
    }

    async fn drain_node(&self, request: Request<cloud::SwitchNodeRequest>) -> Reply<cloud::Outcome> {
        let cloud::SwitchNodeRequest { node, cancel } = self.authorize_operator(request, Action::Admin)?;
        self.run_node_operation(node, Operation::Drain { cancel }).await
    }

    async fn set_maintenance(&self, request: Request<cloud::SwitchNodeRequest>) -> Reply<cloud::Outcome> {
        let cloud::SwitchNodeRequest { node, cancel } = self.authorize_operator(request, Action::Admin)?;
        self.run_node_operation(node, Operation::Maintenance { cancel }).await
    }

    async fn promote_node(&self, request: Request<cloud::NodeRequest>) -> Reply<cloud::Outcome> {
        let node = self.authorize_operator(request, Action::Admin)?.node;
        self.run_node_operation(node, Operation::Promote).await
    }

    async fn remove_node(&self, request: Request<cloud::NodeRequest>) -> Reply<cloud::Outcome> {
        let node = self.authorize_operator(request, Action::Admin)?.node;
        self.run_node_operation(node, Operation::Remove).await
    }
}

impl Api {
    /// Returns the operation's results, followed by its remarks.
    async fn run_node_operation(&self, node: String, operation: Operation) -> Reply<cloud::Outcome> {
        let (reporter, mut updates) = Reporter::stream();
        let running =
            self.start_operation(reporter, async move |access| nodes::run(&access, &node, operation).await)?;
        let mut results = Vec::new();
        let mut remarks = Vec::new();
        while let Some(update) = updates.recv().await {
            results.extend(Some(update.result).filter(|text| !text.is_empty()));
            remarks.extend(Some(update.remark).filter(|text| !text.is_empty()));
        }
        running.finish(Code::Unknown).await?;
        Ok(Response::new(cloud::Outcome { message: [results, remarks].concat().join("\n") }))
    }
}

fn first_to_expire(credential_store: &CredentialStore) -> Result<(u64, String), CredentialError> {
    let authority = ("ca".to_owned(), Certified::of_pem(&credential_store.authority_pem()?)?);
    let certificates = credential_store.certificates()?.into_iter().chain([authority]);
    Ok(certificates
        .map(|(name, certificate)| (certificate.expires_unix_s, format!("{name}.crt")))
        .min()
        .unwrap_or_default())
}
