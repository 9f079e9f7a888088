//! Puts the names of the project and the RPC into a member's denial. The policy itself knows only IDs.

use std::sync::Arc;

use http::Uri;

use super::{Authenticator, TokenSource};

tokio::task_local! {
    static CURRENT: MemberCall;
}

pub(crate) struct MemberCall {
    project_id: String,
    uri: Uri,
    projects: Arc<dyn TokenSource>,
}

impl MemberCall {
    pub(crate) fn new(authenticator: &Authenticator, project_id: &str, uri: &Uri) -> Option<Self> {
        let projects = authenticator.fallback.clone()?;
        Some(Self { project_id: project_id.to_owned(), uri: uri.clone(), projects })
    }

    pub(crate) fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, future)
    }

    fn explain(&self, denial: &str) -> String {
        let name = self.projects.project_name(&self.project_id);
        let denial = name.map_or_else(|| denial.to_owned(), |name| denial.replace(&self.project_id, &name));
        match self.uri.path().split_once("/photon.").and_then(|(_, path)| path.split_once('/')) {
            Some((_service, method)) => format!("{denial}, so {method} is denied"),
            None => denial,
        }
    }
}

/// Returns `denial` unchanged outside a member's call.
pub(crate) fn explain_denial(denial: String) -> String {
    CURRENT.try_with(|call| call.explain(&denial)).unwrap_or(denial)
}
