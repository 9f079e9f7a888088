//! Point reads. Cached records are read on the calling task, and all others on a thread pool.

use std::slice;

use bytes::Bytes;
use flaredb_engine::{NamespaceInfo, Versioned, cache_only};
use flaredb_proto::{
    limits::GET_BYTES_ENOUGH,
    v1::{GetManyRequest, GetManyResponse, GetRequest, GetResponse},
};
use futures::future::try_join_all;

use super::get_pool;
use crate::{
    default_namespace::PLACEHOLDER,
    region::{Region, check_not_moved},
    status::RequestError,
};

/// How many cached records a call reads before it yields to other tasks.
const READS_PER_YIELD: usize = 16;
/// Fewer reads do not justify waking another thread.
const READS_PER_THREAD_MIN: usize = 8;
/// The number of threads that one call may occupy.
const THREADS_MAX: usize = 8;

pub(super) async fn get(region: &Region, request: &GetRequest) -> Result<GetResponse, RequestError> {
    let namespace = region.readable_namespace(&request.namespace).await?;
    if let Some(response) = read_cached(region, &namespace, &request.key)? {
        return Ok(response);
    }
    let mut reads = Box::pin(read_uncached(region, &namespace, slice::from_ref(&request.key))).await?;
    Ok(reads.swap_remove(0))
}

pub(super) async fn get_many(
    region: &Region,
    request: &GetManyRequest,
) -> Result<GetManyResponse, RequestError> {
    let namespace = region.readable_namespace(&request.namespace).await?;
    let mut reads = Vec::with_capacity(request.keys.len());
    let mut uncached = Vec::new().into_iter();
    let mut bytes = 0;
    for (index, key) in request.keys.iter().enumerate() {
        if index > 0 && index.is_multiple_of(READS_PER_YIELD) && uncached.as_slice().is_empty() {
            tokio::task::yield_now().await;
            // The namespace may have moved while this task yielded.
            check_not_moved(&region.local_namespace(&namespace.name)?)?;
        }
        let mut response = uncached.next();
        if response.is_none() {
            response = read_cached(region, &namespace, key)?;
        }
        if response.is_none() {
            // One miss suggests more, so the remaining keys share the cost of switching threads.
            uncached = Box::pin(read_uncached(region, &namespace, &request.keys[index..])).await?.into_iter();
            response = uncached.next();
        }
        let Some(response) = response else { break };
        bytes += response.value.len();
        reads.push(response);
        if bytes >= GET_BYTES_ENOUGH {
            break;
        }
    }
    Ok(GetManyResponse { reads })
}

/// Returns `None` if the read needs the disk.
fn read_cached(
    region: &Region,
    namespace: &NamespaceInfo,
    key: &[u8],
) -> Result<Option<GetResponse>, RequestError> {
    if namespace.id == PLACEHOLDER {
        return Ok(Some(GetResponse { revision: namespace.revision, ..GetResponse::default() }));
    }
    let result = cache_only(|| region.state.get(namespace.id, key).map(to_response)).transpose();
    result.map_err(|error| RequestError::from_read_error(&namespace.name, error))
}

/// Reads the leading `keys`, at least one, in parallel. Omits keys only after enough bytes for a response.
async fn read_uncached(
    region: &Region,
    namespace: &NamespaceInfo,
    keys: &[Bytes],
) -> Result<Vec<GetResponse>, RequestError> {
    let part_len = keys.len().div_ceil(THREADS_MAX).max(READS_PER_THREAD_MIN);
    let mut parts = Vec::new();
    for part in keys.chunks(part_len) {
        let state = region.state.clone();
        let id = namespace.id;
        let part = part.to_vec();
        parts.push(get_pool::run(move || state.get_many(id, &part, GET_BYTES_ENOUGH)));
    }
    let mut reads = Vec::with_capacity(keys.len());
    for part in try_join_all(parts).await? {
        let part = part.map_err(|error| RequestError::from_read_error(&namespace.name, error))?;
        let is_cut_short = part.len() < part_len;
        reads.extend(part.into_iter().map(to_response));
        if is_cut_short {
            break;
        }
    }
    // The namespace may have moved while the reads waited.
    check_not_moved(&region.local_namespace(&namespace.name)?)?;
    Ok(reads)
}

fn to_response((record, revision): (Option<Versioned>, u64)) -> GetResponse {
    match record {
        None => GetResponse { revision, ..GetResponse::default() },
        Some(record) => GetResponse { found: true, value: record.value, version: record.version, revision },
    }
}
