//! Loop detection, like HTTP's `Via`: a replicated change names the replications that it has passed through,
//! and a bucket rejects one that names its own. Chains of replications work, and cycles come to rest.

use http::{HeaderMap, HeaderValue, StatusCode};
use uuid::Uuid;

const HEADER: &str = "x-photon-replicated-via";
/// The longest cycle that is detected.
const HOPS_MAX: usize = 8;
/// The rejection has its own status, because the response to HEAD has no error document.
pub(crate) const RETURNED: StatusCode = StatusCode::FAILED_DEPENDENCY;

tokio::task_local! {
    /// The replications that the current S3 request names, latest first.
    pub(crate) static HOPS: Vec<Uuid>;
}

pub(crate) fn parse(headers: &HeaderMap) -> Vec<Uuid> {
    let Some(text) = headers.get(HEADER).and_then(|value| value.to_str().ok()) else { return Vec::new() };
    text.split(',').take(HOPS_MAX).filter_map(|id| id.parse().ok()).collect()
}

/// The value of [`HOPS`], which is empty outside a request.
pub(crate) fn current() -> Vec<Uuid> {
    HOPS.try_with(Vec::clone).unwrap_or_default()
}

/// The headers with which `replication` forwards a change that arrived through `earlier`.
pub(super) fn headers(replication: Uuid, earlier: &[Uuid]) -> HeaderMap {
    let hops: Vec<_> = std::iter::once(&replication).chain(earlier).map(Uuid::to_string).collect();
    let mut headers = HeaderMap::new();
    if let Ok(value) = HeaderValue::try_from(hops.join(",")) {
        headers.insert(HEADER, value);
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_chain_keeps_its_latest_hops() {
        let hops = (1..=20).map(Uuid::from_u128).fold(Vec::new(), |hops, id| parse(&headers(id, &hops)));
        assert_eq!(hops, (13..=20).rev().map(Uuid::from_u128).collect::<Vec<_>>());
    }
}
