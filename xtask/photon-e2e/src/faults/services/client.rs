//! Client access to a service, and the processes that it needs.

use std::{borrow::Cow, path::Path};

use anyhow::Result;
use rand::rngs::StdRng;
use tonic::{Code, Status};

use super::{
    backend::MetadataBackend,
    balancers,
    dns::{FlashDns, Zone},
    hosts, nets,
    objects::{self, Bucket},
    program::Program,
    resources::{Api, ResourceWorkload, to_client_log},
    schemas::{ServiceKind, ServiceSchema},
};
use crate::faults::{
    check::{Revision, revisions::assign_revisions},
    history::{Action, Operation, Outcome},
    load::{Shared, strong::Requests},
};

/// The API client of one service.
#[derive(Clone, Debug)]
pub(super) enum ServiceClient {
    Dns(Zone),
    Objects(Bucket),
    Balancers(ResourceWorkload<balancers::Server>),
    Nets(ResourceWorkload<nets::Server>),
    Hosts(ResourceWorkload<hosts::Server>),
}

/// Whether the request definitely had no effect. Other codes may come from the transport and leave the
/// outcome unknown.
pub(super) fn is_definite_failure(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Aborted
            | Code::AlreadyExists
            | Code::FailedPrecondition
            | Code::InvalidArgument
            | Code::NotFound
            | Code::ResourceExhausted
    )
}

impl Requests for ServiceClient {
    async fn execute(&mut self, shared: &Shared, key: &str, action: &Action, rng: &mut StdRng) -> Outcome {
        match self {
            Self::Dns(zone) => zone.execute(shared, key, action, rng).await,
            Self::Objects(bucket) => bucket.execute(shared, key, action, rng).await,
            Self::Balancers(workload) => workload.execute(shared, key, action, rng).await,
            Self::Nets(workload) => workload.execute(shared, key, action, rng).await,
            Self::Hosts(workload) => workload.execute(shared, key, action, rng).await,
        }
    }

    /// Only FlashDNS can write several keys in one request.
    fn writes_pairs(&self) -> bool {
        matches!(self, Self::Dns(_))
    }
}

impl ServiceClient {
    /// Starts a service, and returns its processes and a client.
    pub(super) async fn open(
        metadata: &MetadataBackend,
        schema: ServiceSchema,
        dir: &Path,
    ) -> Result<(Vec<Program>, Self)> {
        Ok(match schema.kind {
            ServiceKind::FlashDns => {
                let (program, dns) = FlashDns::start(metadata, schema, dir).await?;
                (vec![program], Self::Dns(dns.client()?))
            }
            ServiceKind::LightningStor => {
                let (programs, bucket) = objects::start(metadata, schema, dir).await?;
                (programs, Self::Objects(bucket))
            }
            ServiceKind::FiberLb => {
                let (programs, workload) = balancers::start(metadata, schema, dir).await?;
                (programs, Self::Balancers(workload))
            }
            ServiceKind::PrismNet => {
                let (programs, workload) = nets::start(metadata, schema, dir).await?;
                (programs, Self::Nets(workload))
            }
            ServiceKind::PlasmaVmc => {
                let (programs, workload) = hosts::start(metadata, schema, dir).await?;
                (programs, Self::Hosts(workload))
            }
        })
    }

    /// The key prefixes of the resources that tenant clients create. Empty if the service has no tenant
    /// workload.
    pub(super) fn tenant_kinds(&self) -> &'static [&'static str] {
        match self {
            Self::Dns(_) | Self::Objects(_) => &[],
            Self::Balancers(_) => balancers::Server::KINDS,
            Self::Nets(_) => nets::Server::KINDS,
            Self::Hosts(_) => hosts::Server::KINDS,
        }
    }

    /// Makes the operations and the log comparable: assigns revisions to the operations and maps the log to
    /// the clients' keys, as the service requires.
    pub(super) fn normalize_history<'a>(
        &self,
        operations: Vec<Operation>,
        log: &'a [Revision],
    ) -> (Vec<Operation>, Cow<'a, [Revision]>) {
        match self {
            Self::Dns(_) => (operations, log.into()),
            Self::Objects(_) => (assign_revisions(&operations, log), log.into()),
            Self::Balancers(_) => (operations, to_client_log(log, balancers::Server::read).into()),
            Self::Nets(_) => (operations, to_client_log(log, nets::Server::read).into()),
            Self::Hosts(_) => {
                let log = to_client_log(log, hosts::Server::read);
                (assign_revisions(&operations, &log), log.into())
            }
        }
    }
}
