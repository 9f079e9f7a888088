//! The namespace `default`, which every cluster has.
//!
//! Until its first write, it is an empty placeholder that is not stored. That write creates it with the
//! ordinary command. So new, upgraded and restored clusters need no migration, replicas of older releases
//! stay identical, and an unused `default` does not block a restore.

use flaredb_engine::{NamespaceId, NamespaceInfo};
use flaredb_proto::{
    DEFAULT_NAMESPACE,
    v1::{
        CreateNamespaceRequest, NamespaceMode, ScanRequest, ScanResponse, flare_request::Command,
        flare_response::Outcome, refused::Reason,
    },
};

use crate::{
    region::{self, Region, Route},
    status::RequestError,
};

/// The id of `default` while it is not stored.
pub(crate) const PLACEHOLDER: NamespaceId = NamespaceId(0);

/// Returns the stored namespace, or else the placeholder.
pub(crate) fn describe(region: &Region) -> Result<NamespaceInfo, RequestError> {
    // Read the placeholder first: its revision must predate a concurrent first write.
    let placeholder =
        flaredb_node::reads::lookup_now(|| region.state.placeholder_namespace(DEFAULT_NAMESPACE));
    let placeholder = placeholder.map_err(|error| RequestError::from_read_error(DEFAULT_NAMESPACE, error))?;
    Ok(region.state.namespace(DEFAULT_NAMESPACE).unwrap_or(placeholder))
}

/// Stores the namespace, unless a concurrent request already has.
pub(crate) async fn create(region: &Region, route: Route) -> Result<NamespaceInfo, RequestError> {
    let request = CreateNamespaceRequest {
        name: DEFAULT_NAMESPACE.to_owned(),
        mode: NamespaceMode::Strong.into(),
        ..CreateNamespaceRequest::default()
    };
    match region.propose_via(route, Command::CreateNamespace(request)).await {
        Ok(Outcome::Refused(refused)) if refused.reason() != Reason::NamespaceExists => {
            return Err(region::command_error(DEFAULT_NAMESPACE, &refused));
        }
        Ok(_) => {}
        // The caller's own write has not been proposed, so it is safe to retry.
        Err(RequestError::Indeterminate) => {
            return Err(RequestError::Unavailable(
                "the leader did not respond; nothing was written".to_owned(),
            ));
        }
        Err(error) => return Err(error),
    }
    region.read_index().await?;
    describe(region)
}

/// Scans the placeholder, which yields a single empty page.
pub(crate) fn scan(placeholder: &NamespaceInfo, request: &ScanRequest) -> Result<ScanResponse, RequestError> {
    let requested = request.revision;
    let revision = placeholder.revision;
    if requested > revision {
        return Err(RequestError::FutureRevision { requested, newest: revision });
    }
    // A scan that began before the namespace was deleted must not end as if it were complete.
    if (1..revision).contains(&requested) {
        return Err(RequestError::TooOld { requested, oldest: placeholder.oldest_revision });
    }
    Ok(ScanResponse { revision, folds: request.fold.is_some(), ..ScanResponse::default() })
}
