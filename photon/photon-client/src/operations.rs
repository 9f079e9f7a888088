//! The operator's commands for projects, tokens, domains and nodes.
//!
//! The control plane runs this code for its callers. The CLI runs it only for a cloud whose API is down, older
//! or absent. Results are the API's messages, so the CLI prints both cases alike.

pub mod credentials;
pub mod domains;
pub mod exposure;
pub mod nodes;
pub mod projects;
pub mod tokens;

use std::{sync::Arc, time::Duration};

use anyhow::{Result, ensure};
use flaredb_client::RdbClient;
use metadata_store::{FlareDbStore, Namespace, OpenError, migrate::Migration};
use photon_projects::{Editor, NAMESPACE};

use crate::{
    connect::{Credentials, failover},
    context::Context,
    failure::Misuse,
    reporter::Reporter,
    session::is_login,
};

const NOT_AN_OPERATOR: &str =
    "this requires an operator's token from tokens.toml; to get one, run on a voter: photon login --print";
const NO_FLAREDB: &str = "the context has no FlareDB, which keeps projects and their tokens. A cloud without it has \
    the project default alone, and operators by photon pki token. If it has one: photon context update NAME \
    --flaredb-endpoint URL";

/// An operator's access to the stores and services of a cloud.
#[derive(Debug)]
pub struct Access {
    /// The endpoints and credentials.
    pub context: Context,
    /// The time limit of each call.
    pub timeout_s: u64,
    /// Receives results and progress.
    pub reporter: Reporter,
}

impl Access {
    /// Opens the records of projects, tokens and nodes. Returns `None` if their namespace does not exist yet.
    pub async fn open(&self) -> Result<Option<Editor>> {
        Ok(self.open_store(NAMESPACE).await?.map(|store| Editor::new(Arc::new(store))))
    }

    /// Like [`Self::open`], but creates the namespace if it is missing, which requires write access.
    pub async fn open_or_create(&self) -> Result<Editor> {
        Ok(Editor::new(Arc::new(FlareDbStore::over(self.database()?, NAMESPACE, true).await?)))
    }

    /// Opens a namespace in FlareDB, if it exists.
    pub async fn open_store(&self, namespace: Namespace) -> Result<Option<FlareDbStore>> {
        match FlareDbStore::over(self.database()?, namespace, false).await {
            Err(OpenError::Namespace { .. }) => Ok(None),
            result => Ok(Some(result?)),
        }
    }

    /// Returns the migration of a service's records from ChainFire to FlareDB.
    pub fn migration(&self, service: Namespace) -> Result<Migration> {
        Credentials::read(&self.context)?.migration(&self.context, service, self.timeout())
    }

    fn database(&self) -> Result<RdbClient> {
        let context = &self.context;
        let voters = failover::roster(context).into_iter().filter(|node| node.voter);
        let endpoints = failover::with_node_endpoints(context.flaredb_endpoints.clone(), voters);
        let message = if is_login(context) { NOT_AN_OPERATOR } else { NO_FLAREDB };
        ensure!(!endpoints.is_empty(), Misuse(message.to_owned()));
        Credentials::read(context)?.flaredb(endpoints, self.timeout())
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_s)
    }
}
