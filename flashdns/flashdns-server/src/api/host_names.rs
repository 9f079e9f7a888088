//! The `HostNames` service.

use std::collections::{BTreeMap, BTreeSet};

use flashdns_proto::v1::{self, host_names_server::HostNames};
use photon_projects::{
    domains::normalize,
    tenancy::{Balancing, Caller, Dns, Domain as _},
};
use photon_runtime::{Action, Resource};
use tonic::{Request, Response, Status};

use super::{Api, Reply, projects::project_id, status};
use crate::{clock, editor::HOST_NAMES_MAX};

const NAME_BYTES_MAX: usize = 255;

fn admit<T>(request: &Request<T>) -> Result<(), Status> {
    Caller::<Dns>::admit_to(request, Action::Write, &Resource::Namespace(Balancing::SERVICE)).map(drop)
}

/// Normalizes a host name. Returns `None` for text that no client would look up, such as an IPv6 address.
fn host_name(text: &str) -> Option<String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte));
    (is_plain && (1..=NAME_BYTES_MAX).contains(&text.len())).then(|| normalize(text))
}

#[tonic::async_trait]
impl HostNames for Api {
    async fn claim_host_names(
        &self,
        request: Request<v1::ProjectHostNames>,
    ) -> Reply<v1::ClaimHostNamesResponse> {
        admit(&request)?;
        let request = request.into_inner();
        if request.names.len() > HOST_NAMES_MAX {
            return Err(status::invalid("names", request.names.len(), "at most 2,000"));
        }
        let names: Vec<String> = request.names.iter().filter_map(|name| host_name(name)).collect();
        self.editor.claim_hosts(project_id(&request.project_id)?, &names, clock::unix_s()).await?;
        Ok(Response::new(v1::ClaimHostNamesResponse {}))
    }

    async fn set_host_names(
        &self,
        request: Request<v1::SetHostNamesRequest>,
    ) -> Reply<v1::SetHostNamesResponse> {
        admit(&request)?;
        let mut in_use: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for report in request.into_inner().projects {
            let project = project_id(&report.project_id)?.to_owned();
            let names = report.names.iter().filter_map(|name| host_name(name));
            in_use.entry(project).or_default().extend(names);
        }
        self.editor.set_hosts(in_use, clock::unix_s()).await?;
        Ok(Response::new(v1::SetHostNamesResponse {}))
    }

    async fn check_acme_domain(
        &self,
        request: Request<v1::CheckAcmeDomainRequest>,
    ) -> Reply<v1::CheckAcmeDomainResponse> {
        admit(&request)?;
        let request = request.into_inner();
        let invalid = || status::invalid("name", status::quoted(&request.name), "a host name or wildcard");
        let name = host_name(&request.name).ok_or_else(invalid)?;
        self.editor.check_acme_domain(project_id(&request.project_id)?, &name).await?;
        Ok(Response::new(v1::CheckAcmeDomainResponse {}))
    }
}
