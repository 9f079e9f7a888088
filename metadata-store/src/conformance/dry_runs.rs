//! Checks of a service's store as the tasks of a dry run see it.

use std::sync::Arc;

use super::case::{Case, CheckResult, Violation, commit, ensure, get, json, put, scan_all, unconditional};
use crate::{LazyStore, StoreError, Version};

/// The reads succeed although the dry run may call no RPC.
pub(super) async fn dry_run_reads_but_cannot_commit(case: &Case<'_>) -> CheckResult {
    let key = case.key("thing");
    case.put(&key, "real").await?;
    let store = LazyStore::over(Arc::clone(&case.store));
    let runtime =
        photon_grpc::dry_run::start_runtime(&[]).map_err(|error| Violation::new(error.to_string()))?;

    let prefix = case.prefix.clone();
    let task_key = key.clone();
    let task = runtime.spawn(async move {
        let result = commit(&store, unconditional(vec![put(&task_key, "dry")])).await;
        ensure!(matches!(result, Err(StoreError::Denied { .. })), "the commit was not denied: {result:?}");
        let found = get(&store, &task_key, Version::ABSENT).await?;
        let scanned = scan_all(&store, &prefix, 0).await?;
        ensure!(found.is_some() && scanned == found.as_slice(), "read {found:?}, scanned {scanned:?}");
        Ok(())
    });
    task.await.map_err(|error| Violation::new(error.to_string()))??;

    let value = case.get(&key).await?.map(|record| record.value);
    ensure!(value == Some(json("real")), "the record has changed to {value:?}");
    Ok(())
}
