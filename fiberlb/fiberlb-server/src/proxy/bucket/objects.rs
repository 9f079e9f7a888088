//! Reads a bucket's objects from LightningSTOR, and keeps small ones for half a second.

use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    io,
    ops::Range,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, stream};
use lightningstor_proto::v1::{
    GetSiteObjectRequest, GetSiteObjectResponse, SiteObjectHeader, site_objects_client::SiteObjectsClient,
};
use tokio::time::Instant;
use tonic::Status;

use super::parse::missing_range;
use crate::plan::Bucket;

const CACHE_LIFETIME: Duration = Duration::from_millis(500);
const CACHE_BYTES_MAX: usize = 16 << 20;
const CACHED_OBJECT_BYTES_MAX: usize = 256 << 10;
/// The memory of an entry besides its key and data.
const ENTRY_BYTES: usize = 1_024;
const READ_BYTES: u32 = 1 << 20;
/// While a worker serves more requests than this, each holds less data.
const LARGE_READS_MAX: usize = 64;
const SMALL_READ_BYTES: u32 = 64 << 10;

/// S3's response, with the start of its body.
#[derive(Debug)]
pub(super) struct Object(GetSiteObjectResponse);

impl Object {
    pub(super) fn status(&self) -> u32 {
        self.0.status
    }

    pub(super) fn data(&self) -> &Bytes {
        &self.0.data
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        str::from_utf8(&self.0.headers.iter().find(|header| header.name == name)?.value).ok()
    }

    /// The length of the whole body, which is 0 for an error.
    pub(super) fn length(&self) -> u64 {
        let length = self.header("content-length").filter(|_| matches!(self.status(), 200 | 206));
        length.and_then(|length| length.parse().ok()).unwrap_or_default()
    }

    /// The bytes of the object that belong to the body, and are not in `data`.
    fn missing(&self) -> Range<u64> {
        missing_range(self.header("content-range"), self.length(), self.data().len() as u64)
    }
}

/// A worker's recent responses to unconditional requests, by project, bucket and key.
#[derive(Debug, Default)]
pub(in crate::proxy) struct ObjectCache {
    entries: RefCell<HashMap<String, (Instant, Rc<Object>)>>,
    bytes: Cell<usize>,
}

fn entry_bytes(key: &str, object: &Object) -> usize {
    ENTRY_BYTES + key.len() + object.data().len()
}

impl ObjectCache {
    fn get(&self, key: &str) -> Option<Rc<Object>> {
        let entries = self.entries.borrow();
        let (_, object) = entries.get(key).filter(|(read_at, _)| read_at.elapsed() < CACHE_LIFETIME)?;
        Some(Rc::clone(object))
    }

    fn put(&self, key: String, read_at: Instant, object: &Rc<Object>) {
        let mut entries = self.entries.borrow_mut();
        if let Some((_, replaced)) = entries.remove(&key) {
            self.bytes.set(self.bytes.get() - entry_bytes(&key, &replaced));
        }
        let bytes = self.bytes.get() + entry_bytes(&key, object);
        if bytes <= CACHE_BYTES_MAX {
            self.bytes.set(bytes);
            entries.insert(key, (read_at, Rc::clone(object)));
        }
    }

    /// Frees the expired entries.
    pub(in crate::proxy) fn sweep(&self) {
        let mut entries = self.entries.borrow_mut();
        entries.retain(|_, (read_at, _)| read_at.elapsed() < CACHE_LIFETIME);
        self.bytes.set(entries.iter().map(|(key, (_, object))| entry_bytes(key, object)).sum());
    }
}

pub(super) fn header(name: &str, value: &[u8]) -> SiteObjectHeader {
    SiteObjectHeader { name: name.to_ascii_lowercase(), value: Bytes::copy_from_slice(value) }
}

/// One request's access to a bucket.
#[derive(Debug)]
pub(super) struct Objects {
    bucket: Arc<Bucket>,
    /// Its reference count is the number of the worker's requests to buckets.
    cache: Rc<ObjectCache>,
}

impl Objects {
    pub(super) fn new(bucket: &Arc<Bucket>, cache: &Rc<ObjectCache>) -> Self {
        Self { bucket: Arc::clone(bucket), cache: Rc::clone(cache) }
    }

    fn read_bytes(&self) -> u32 {
        if Rc::strong_count(&self.cache) > LARGE_READS_MAX { SMALL_READ_BYTES } else { READ_BYTES }
    }

    async fn read(
        &self,
        key: &str,
        headers: Vec<SiteObjectHeader>,
        data_bytes_max: u32,
    ) -> Result<Object, Status> {
        let Bucket { project, name, storage } = &*self.bucket;
        let channel =
            storage.clone().ok_or_else(|| Status::unavailable("buckets need the setting storage_api"))?;
        let request = GetSiteObjectRequest {
            project_id: project.clone(),
            bucket: name.clone(),
            key: key.to_owned(),
            headers,
            data_bytes_max,
        };
        Ok(Object(SiteObjectsClient::new(channel).get_site_object(request).await?.into_inner()))
    }

    /// Runs a HEAD request if `is_head`, and otherwise a GET request.
    pub(super) async fn get(
        &self,
        key: &str,
        headers: Vec<SiteObjectHeader>,
        is_head: bool,
    ) -> Result<Rc<Object>, Status> {
        if is_head || !headers.is_empty() {
            return self.read(key, headers, if is_head { 0 } else { self.read_bytes() }).await.map(Rc::new);
        }
        let cache_key = format!("{}/{}/{key}", self.bucket.project, self.bucket.name);
        if let Some(object) = self.cache.get(&cache_key) {
            return Ok(object);
        }
        let read_at = Instant::now();
        let object = Rc::new(Box::pin(self.read(key, headers, self.read_bytes())).await?);
        let is_small = object.missing().is_empty() && object.data().len() <= CACHED_OBJECT_BYTES_MAX;
        if is_small && matches!(object.status(), 200 | 404) {
            self.cache.put(cache_key, read_at, &object);
        }
        Ok(object)
    }

    /// Reads the rest of a body. Fails if the object is replaced meanwhile.
    pub(super) fn rest(self, key: String, object: &Object) -> impl Stream<Item = io::Result<Bytes>> + use<> {
        let tag = header("if-match", object.header("etag").unwrap_or_default().as_bytes());
        stream::try_unfold((self, key, tag, object.missing()), |(objects, key, tag, missing)| async move {
            if missing.is_empty() {
                return Ok(None);
            }
            let bytes = objects.read_bytes();
            let last = missing.end.min(missing.start.saturating_add(bytes.into())) - 1;
            let range = header("range", format!("bytes={}-{last}", missing.start).as_bytes());
            let part = Box::pin(objects.read(&key, vec![tag.clone(), range], bytes))
                .await
                .map_err(io::Error::other)?;
            if part.status() != 206 || part.data().is_empty() {
                return Err(io::Error::other(format!("S3 answered {} during a download", part.status())));
            }
            let missing = missing.start.saturating_add(part.data().len() as u64)..missing.end;
            Ok(Some((part.0.data, (objects, key, tag, missing))))
        })
    }
}
