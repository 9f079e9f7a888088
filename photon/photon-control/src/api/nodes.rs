//! The `Nodes` service.

use std::{fs, io};

use photon_join_proto::cloud::{self, nodes_server::Nodes};
use photon_projects::Machine;
use photon_records::unix_ms;
use photon_runtime::{Action, Resource, authorize, errors::chain, pki::Certified, principal};
use tonic::{Request, Response, Status};

use super::{Api, Reply, edit_error_status, load};
use crate::{CredentialError, CredentialStore, LAST_BACKUP_FILE};

#[tonic::async_trait]
impl Nodes for Api {
    async fn list_nodes(&self, request: Request<cloud::Empty>) -> Reply<cloud::ListNodesResponse> {
        let records = self.records()?.nodes().await.map_err(|error| edit_error_status(&error))?;
        let to_proto = |Machine { number, name, address, voter, may_vote, joined_unix_ms, .. }| cloud::Node {
            number,
            name,
            address: address.to_string(),
            voter,
            may_vote,
            joined_unix_ms,
        };
        let nodes = records.iter().cloned().map(to_proto).collect();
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
        self.toggle_node_mode("drain", request).await
    }

    async fn set_maintenance(&self, request: Request<cloud::SwitchNodeRequest>) -> Reply<cloud::Outcome> {
        self.toggle_node_mode("maintenance", request).await
    }

    async fn promote_node(&self, request: Request<cloud::NodeRequest>) -> Reply<cloud::Outcome> {
        let node = self.authorize_operator(request, Action::Admin)?.node;
        self.run_subcommand(&["node", "promote"], &node).await
    }

    async fn remove_node(&self, request: Request<cloud::NodeRequest>) -> Reply<cloud::Outcome> {
        let node = self.authorize_operator(request, Action::Admin)?.node;
        self.run_subcommand(&["node", "remove", "--yes"], &node).await
    }
}

impl Api {
    async fn toggle_node_mode(
        &self,
        subcommand: &str,
        request: Request<cloud::SwitchNodeRequest>,
    ) -> Reply<cloud::Outcome> {
        let cloud::SwitchNodeRequest { node, cancel } = self.authorize_operator(request, Action::Admin)?;
        let args: Vec<_> = ["node", subcommand].into_iter().chain(cancel.then_some("--cancel")).collect();
        self.run_subcommand(&args, &node).await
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
