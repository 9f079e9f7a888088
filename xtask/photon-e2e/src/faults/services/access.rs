//! Client access to a service, and the processes that it needs.

use std::{borrow::Cow, path::Path};

use anyhow::Result;
use rand::rngs::StdRng;
use tonic::{Code, Status};

use super::{
    backend::Home,
    balancers,
    dns::{FlashDns, Zone},
    forms::{Form, Writer},
    hosts, nets,
    objects::{self, Bucket},
    program::Program,
    resources::{Api, ResourceWorkload, of_clients},
};
use crate::faults::{
    check::{Revision, dated::dated},
    history::{Did, Operation, Outcome},
    load::{Shared, strong::Requests},
};

/// What they ask.
#[derive(Clone, Debug)]
pub(super) enum Access {
    Dns(Zone),
    Objects(Bucket),
    Balancers(ResourceWorkload<balancers::Server>),
    Nets(ResourceWorkload<nets::Server>),
    Hosts(ResourceWorkload<hosts::Server>),
}

/// Whether what was asked for has certainly not happened. What the connection says instead of the server may be anything.
pub(super) fn is_refused(status: &Status) -> bool {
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

impl Requests for Access {
    async fn ask(&mut self, shared: &Shared, key: &str, did: &Did, random: &mut StdRng) -> Outcome {
        match self {
            Self::Dns(zone) => zone.ask(shared, key, did, random).await,
            Self::Objects(bucket) => bucket.ask(shared, key, did, random).await,
            Self::Balancers(things) => things.ask(shared, key, did, random).await,
            Self::Nets(things) => things.ask(shared, key, did, random).await,
            Self::Hosts(things) => things.ask(shared, key, did, random).await,
        }
    }

    /// S3 writes one object at a time, and the others one thing.
    fn writes_pairs(&self) -> bool {
        matches!(self, Self::Dns(_))
    }
}

impl Access {
    /// How a service is asked that has its records at home, and its processes.
    ///
    /// # Errors
    /// When the store does not let it have its records, or a process does not serve.
    pub(super) async fn open(home: &Home, form: Form, folder: &Path) -> Result<(Vec<Program>, Self)> {
        Ok(match form.writer {
            Writer::FlashDns => {
                let (program, dns) = FlashDns::start(home, form, folder).await?;
                (vec![program], Self::Dns(dns.client()?))
            }
            Writer::LightningStor => {
                let (programs, bucket) = objects::start(home, form, folder).await?;
                (programs, Self::Objects(bucket))
            }
            Writer::FiberLb => {
                let (programs, things) = balancers::start(home, form, folder).await?;
                (programs, Self::Balancers(things))
            }
            Writer::PrismNet => {
                let (programs, things) = nets::start(home, form, folder).await?;
                (programs, Self::Nets(things))
            }
            Writer::PlasmaVmc => {
                let (programs, things) = hosts::start(home, form, folder).await?;
                (programs, Self::Hosts(things))
            }
        })
    }

    /// What its tenants want, by what the keys begin with; nothing if it has none.
    pub(super) fn wanted(&self) -> &'static [&'static str] {
        match self {
            Self::Dns(_) | Self::Objects(_) => &[],
            Self::Balancers(_) => balancers::Server::KINDS,
            Self::Nets(_) => nets::Server::KINDS,
            Self::Hosts(_) => hosts::Server::KINDS,
        }
    }

    /// The history as the clients' notes know it, and the notes with its revisions.
    pub(super) fn matched<'a>(
        &self,
        notes: Vec<Operation>,
        log: &'a [Revision],
    ) -> (Vec<Operation>, Cow<'a, [Revision]>) {
        match self {
            Self::Dns(_) => (notes, log.into()),
            Self::Objects(_) => (dated(&notes, log), log.into()),
            Self::Balancers(_) => (notes, of_clients(log, balancers::Server::read).into()),
            Self::Nets(_) => (notes, of_clients(log, nets::Server::read).into()),
            Self::Hosts(_) => {
                let log = of_clients(log, hosts::Server::read);
                (dated(&notes, &log), log.into())
            }
        }
    }
}
