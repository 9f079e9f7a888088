//! Hashes this replica's state, so that replicas can be compared.

use std::time::Duration;

use flaredb_proto::v1::StateHashResponse;
use tokio::time::timeout;

use super::{Api, spawn_blocking_read};
use crate::status::RequestError;

/// How long hashing the whole state may take.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Handles `StateHash`. Also works on a quarantined replica, which is kept so that it can be compared.
pub(super) async fn state_hash(api: &Api) -> Result<StateHashResponse, RequestError> {
    let region = api.regions.first()?;
    let state = region.state.clone();
    let hash = spawn_blocking_read("", move || {
        let view = state.snapshot()?;
        Ok((view.applied().index, view.hash()?))
    });
    let result = timeout(TIMEOUT, hash).await;
    let (applied_index, hash) = result.map_err(|_elapsed| {
        RequestError::Unavailable(format!("hashing the state takes longer than {} s", TIMEOUT.as_secs()))
    })??;
    Ok(StateHashResponse { applied_index, sha256: hash.to_vec().into() })
}
