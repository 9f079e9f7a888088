//! A stored object as the source of a copy, read straight from the disks.

use std::{io, ops::Range};

use futures::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, HeaderValue};
use lightningstor_client::{
    Data, ObjectDownload, S3Error,
    copy::{Read, Source},
};
use lightningstor_md5::{Md5, Piece, update};

use super::ReplicationError;
use crate::{
    metadata::head::Head,
    objects::{ObjectError, Objects},
    rules::tags,
    storage::encryption::ObjectKey,
};

pub(super) struct LocalObject<'a> {
    objects: &'a Objects,
    pub(super) head: Head,
    key: Option<ObjectKey>,
}

impl<'a> LocalObject<'a> {
    pub(super) fn new(objects: &'a Objects, head: Head) -> Result<Self, ReplicationError> {
        match objects.decryption_key(&head, None) {
            Err(ObjectError::NeedsKey) => Err(ReplicationError::CustomerKey),
            key => Ok(Self { objects, head, key: key? }),
        }
    }

    /// The headers of a response to GET, as far as a copy needs them.
    pub(super) fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        let mut set = |name: &str, value: &str| {
            if let (Ok(name), Ok(value)) =
                (name.parse::<http::HeaderName>(), HeaderValue::from_bytes(value.as_bytes()))
            {
                headers.insert(name, value);
            }
        };
        set("content-type", "binary/octet-stream");
        set("etag", &self.head.summary.etag());
        set("x-amz-tagging-count", &self.head.tags().len().to_string());
        self.head.details.headers.iter().for_each(|field| set(&field.name, &field.value));
        headers
    }

    fn read(&self, range: Range<u64>) -> Data {
        self.objects.read(&self.head, range, self.key.clone()).map_err(io::Error::other).boxed()
    }
}

impl Source for LocalObject<'_> {
    fn head(&self) -> Read<'_, (HeaderMap, u64)> {
        Box::pin(async { Ok((self.headers(), self.head.summary.bytes)) })
    }

    fn tags(&self) -> Read<'_, Option<HeaderValue>> {
        let tags = HeaderValue::try_from(tags::format(&self.head.tags())).ok();
        Box::pin(async { Ok(tags.filter(|tags| !tags.is_empty())) })
    }

    fn first_part(&self) -> Read<'_, Option<(u64, u64)>> {
        Box::pin(async {
            Ok(self.head.parts().next().map(|first| (self.head.summary.parts.into(), first.end)))
        })
    }

    fn open<'a>(&'a self, range: Option<Range<u64>>, _etag: Option<&'a str>) -> Read<'a, ObjectDownload> {
        let range = range.unwrap_or(0..self.head.summary.bytes);
        Box::pin(async {
            Ok(ObjectDownload {
                headers: self.headers(),
                bytes: range.end - range.start,
                data: self.read(range),
            })
        })
    }

    fn md5(&self, range: Range<u64>) -> Read<'_, Option<[u8; 16]>> {
        Box::pin(async {
            let mut md5 = Md5::default();
            let mut data = self.read(range);
            while let Some(chunk) = data.try_next().await.map_err(S3Error::Unread)? {
                update(&mut [Piece { of: &mut md5, data: &chunk }]);
                tokio::task::yield_now().await;
            }
            Ok(Some(md5.finish()))
        })
    }
}
