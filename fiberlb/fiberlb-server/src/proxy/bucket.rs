//! Serves a bucket as a static site, in place of a member.
//!
//! The rest of the proxy sees a connection that carries one HTTP/1.1 request, so rules, rewrites, compression and
//! logs apply as for any member. Objects are read through LightningSTOR's control API, which checks for each read
//! that the site's project owns the bucket.
//!
//! # Invariants
//! - Only GET and HEAD of current objects reach S3. Of the request, only the path, the range and the conditions do.
//! - A key is the path after exactly one decoding, and has no dot segments.
//! - Each read is a separate call of bounded size, so a paused download holds up no other.
//! - A download never mixes two versions of an object.

mod objects;
mod parse;
mod site;

use std::{
    fmt,
    io::{self, IoSlice},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::{Buf as _, Bytes};
use fiberlb_http::Request;
use futures::{StreamExt as _, stream::LocalBoxStream};
use tokio::io::ReadBuf;

pub(super) use self::objects::ObjectCache;
use self::{objects::Objects, site::SiteRequest};
use super::http2::StreamAdapter;
use crate::plan::Bucket;

pub(super) struct BucketStream {
    /// `None` once the request has been written.
    objects: Option<Objects>,
    response: Option<LocalBoxStream<'static, io::Result<Bytes>>>,
    unread: Bytes,
}

impl BucketStream {
    pub(super) fn new(bucket: &Arc<Bucket>, cache: &Rc<ObjectCache>) -> Self {
        Self { objects: Some(Objects::new(bucket, cache)), response: None, unread: Bytes::new() }
    }
}

impl fmt::Debug for BucketStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BucketStream")
    }
}

impl StreamAdapter for BucketStream {
    fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let initial_capacity = buf.remaining();
        while let Some(response) = self.response.as_mut().filter(|_| buf.remaining() > 0) {
            if self.unread.is_empty() {
                match response.poll_next_unpin(cx) {
                    Poll::Ready(Some(data)) => self.unread = data?,
                    Poll::Ready(None) => self.response = None,
                    Poll::Pending if buf.remaining() < initial_capacity => break,
                    Poll::Pending => return Poll::Pending,
                }
            }
            let bytes = self.unread.len().min(buf.remaining());
            buf.put_slice(&self.unread[..bytes]);
            self.unread.advance(bytes);
        }
        Poll::Ready(Ok(()))
    }

    /// Discards the request's body.
    fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        if let Some(objects) = self.objects.take() {
            let head = slices.iter().map(|slice| &slice[..]).collect::<Vec<_>>().concat();
            let request = Request::read(&head, 0).ok().flatten();
            self.response = Some(site::respond(objects, request.as_ref().map(SiteRequest::new)));
        }
        Ok(slices.iter().map(|slice| slice.len()).sum())
    }

    fn poll_write(&mut self, _cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(self.write(&[IoSlice::new(data)]))
    }

    fn poll_flush(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(&mut self) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn abort(&self) {}
}
