//! A buffer of unread data that was translated to HTTP/1.1.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes};
use tokio::io::ReadBuf;

#[derive(Debug, Default)]
pub(super) struct Queue(VecDeque<Bytes>);

impl Queue {
    pub(super) fn push(&mut self, data: impl Into<Bytes>) {
        self.0.push_back(data.into());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Moves as much data as fits into `buf`.
    pub(super) fn read(&mut self, buf: &mut ReadBuf<'_>) {
        while let Some(first) = self.0.front_mut()
            && buf.remaining() > 0
        {
            let bytes = first.len().min(buf.remaining());
            buf.put_slice(&first[..bytes]);
            first.advance(bytes);
            if first.is_empty() {
                self.0.pop_front();
            }
        }
    }
}
