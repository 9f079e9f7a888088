//! Finds a project's ID and name. Every service tells them to any caller who can see the project.

use std::thread;

use anyhow::Result;
use futures::{
    FutureExt as _,
    future::{LocalBoxFuture, select_ok},
};
use tonic::Status;

use crate::{
    cli::block_on,
    connect::{FiberLb, LightningStor, PlasmaVmc, PrismNet},
    context::{self, Context},
    failure::Misuse,
};

const NAME_TIMEOUT_S: u64 = 3;

#[derive(Debug)]
pub(crate) struct Project {
    pub(crate) id: String,
    pub(crate) name: String,
}

pub(crate) trait FindProject {
    /// `project` is a name or an ID. Empty means the caller's default.
    async fn find_project(&self, project: &str) -> Result<Project, Status>;
}

impl FindProject for LightningStor {
    async fn find_project(&self, project: &str) -> Result<Project, Status> {
        let request =
            self.request(lightningstor_proto::v1::GetProjectRequest { project: project.to_owned() });
        let found = self.projects().get_project(request).await?.into_inner().project.unwrap_or_default();
        Ok(Project { id: found.id, name: found.name })
    }
}

impl FindProject for FiberLb {
    async fn find_project(&self, project: &str) -> Result<Project, Status> {
        let request = self.request(fiberlb_proto::v1::GetProjectRequest { project: project.to_owned() });
        let found = self.projects().get_project(request).await?.into_inner();
        Ok(Project { id: found.id, name: found.name })
    }
}

impl FindProject for PrismNet {
    async fn find_project(&self, project: &str) -> Result<Project, Status> {
        let request = self.request(prismnet_proto::v1::GetProjectRequest { project: project.to_owned() });
        let found = self.projects().get_project(request).await?.into_inner();
        Ok(Project { id: found.id, name: found.name })
    }
}

impl FindProject for PlasmaVmc {
    async fn find_project(&self, project: &str) -> Result<Project, Status> {
        let request = self.request(plasmavmc_proto::v1::GetProjectRequest { project: project.to_owned() });
        let found = self.projects().get_project(request).await?.into_inner();
        Ok(Project { id: found.id, name: found.name })
    }
}

/// Returns the first answer of the context's services, so that one that is down does not matter.
pub(crate) async fn find(context: &Context, project: &str, timeout_s: u64) -> Result<Project> {
    let attempts = [
        attempt(LightningStor::from_context(context, timeout_s), project),
        attempt(FiberLb::from_context(context, timeout_s), project),
        attempt(PrismNet::from_context(context, timeout_s), project),
        attempt(PlasmaVmc::from_context(context, timeout_s), project),
    ];
    if attempts.iter().all(Option::is_none) {
        let message =
            "no service of the context can look up a project; use: photon context update NAME --project NAME";
        return Err(Misuse(message.to_owned()).into());
    }
    let (found, _slower) = select_ok(attempts.into_iter().flatten()).await?;
    Ok(found)
}

fn attempt<'a>(
    client: Result<impl FindProject + 'a>,
    project: &'a str,
) -> Option<LocalBoxFuture<'a, Result<Project, Status>>> {
    let client = client.ok()?;
    Some(async move { client.find_project(project).await }.boxed_local())
}

/// Finds a name for code that formats text. It uses a thread, because the caller may be inside a runtime.
pub(super) fn name_blocking(context: Option<&str>, project: &str) -> Option<String> {
    let look_up = || {
        let mut name = None;
        let result = block_on(async {
            name = Some(find(&context::load(context)?, project, NAME_TIMEOUT_S).await?.name);
            Ok(())
        });
        result.ok().and(name)
    };
    thread::scope(|scope| scope.spawn(look_up).join().ok()?)
}
