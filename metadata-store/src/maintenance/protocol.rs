//! The admin socket of an embedded store: one length-prefixed request and response per connection.

use std::{fs::File, io, os::fd::AsRawFd as _, path::PathBuf, time::Duration};

use bytes::Bytes;
use flaredb_proto::v1::Record;
use prost::{Message, Oneof};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
};

/// The deadline of one connection.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
const MESSAGE_BYTES_MAX: u32 = 32 << 20;

#[derive(Message)]
pub(super) struct Request {
    #[prost(oneof = "Operation", tags = "1, 2, 3, 4")]
    pub(super) operation: Option<Operation>,
}

#[derive(Oneof)]
pub(super) enum Operation {
    #[prost(string, tag = "1")]
    Get(String),
    #[prost(message, tag = "2")]
    Scan(ScanRequest),
    #[prost(message, tag = "3")]
    Commit(CommitRequest),
    #[prost(bool, tag = "4")]
    SetFence(bool),
}

#[derive(Message)]
pub(super) struct ScanRequest {
    #[prost(string, tag = "1")]
    pub(super) prefix: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) from: Bytes,
    #[prost(string, optional, tag = "3")]
    pub(super) token: Option<String>,
}

#[derive(Message)]
pub(super) struct CommitRequest {
    #[prost(message, repeated, tag = "1")]
    pub(super) compares: Vec<Record>,
    #[prost(message, repeated, tag = "2")]
    pub(super) puts: Vec<Record>,
    #[prost(string, repeated, tag = "3")]
    pub(super) deletes: Vec<String>,
}

#[derive(Message)]
pub(super) struct Response {
    #[prost(string, optional, tag = "1")]
    pub(super) error: Option<String>,
    #[prost(message, repeated, tag = "2")]
    pub(super) records: Vec<Record>,
    #[prost(uint64, tag = "3")]
    pub(super) revision: u64,
    #[prost(string, optional, tag = "4")]
    pub(super) next: Option<String>,
}

/// Names the socket through its open directory, because socket paths are limited to 108 bytes.
pub(super) fn socket_path(dir: &File) -> PathBuf {
    format!("/proc/self/fd/{}/admin.sock", dir.as_raw_fd()).into()
}

pub(super) async fn send(stream: &mut UnixStream, message: &impl Message) -> io::Result<()> {
    let bytes = message.encode_to_vec();
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    stream.write_u32(length).await?;
    stream.write_all(&bytes).await
}

pub(super) async fn receive<M: Message + Default>(stream: &mut UnixStream) -> io::Result<M> {
    let length = stream.read_u32().await?;
    if length > MESSAGE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "a message has {length} bytes; the limit is {MESSAGE_BYTES_MAX}"
        )));
    }
    let mut bytes = vec![0; length as usize];
    stream.read_exact(&mut bytes).await?;
    M::decode(Bytes::from(bytes)).map_err(io::Error::other)
}
