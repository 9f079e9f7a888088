//! A backend that records the bytes that it receives and the requests that it parses from them.

use std::{io, mem, net::SocketAddr, sync::Arc};

use anyhow::Result;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
const BUFFER_BYTES: usize = 64 << 10;

/// A running recorder, which stops on drop.
pub(super) struct Recorder {
    pub(super) address: SocketAddr,
    record: Arc<Mutex<Record>>,
    _server: JoinSet<()>,
}

/// The data received on all connections, in arrival order.
#[derive(Default)]
pub(super) struct Record {
    pub(super) bytes: Vec<u8>,
    /// A summary of each request: method, target, host and body.
    pub(super) requests: Vec<String>,
}

impl Recorder {
    /// Listens on a free loopback port.
    pub(super) async fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let record = Arc::default();
        let mut server = JoinSet::new();
        server.spawn(serve(listener, Arc::clone(&record)));
        Ok(Self { address, record, _server: server })
    }

    /// Returns and clears the recording.
    pub(super) fn take(&self) -> Record {
        mem::take(&mut *self.record.lock())
    }
}

async fn serve(listener: TcpListener, record: Arc<Mutex<Record>>) {
    let mut clients = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        clients.spawn(serve_connection(client, Arc::clone(&record)));
        while clients.try_join_next().is_some() {}
    }
}

async fn serve_connection(mut client: TcpStream, record: Arc<Mutex<Record>>) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut pending = Vec::new();
    loop {
        let length = client.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        pending.extend_from_slice(&buffer[..length]);
        let mut responses = Vec::new();
        {
            let mut record = record.lock();
            record.bytes.extend_from_slice(&buffer[..length]);
            while let Some((request, bytes)) = parse_request(&pending) {
                record.requests.push(request);
                pending.drain(..bytes);
                responses.extend_from_slice(RESPONSE);
            }
        }
        client.write_all(&responses).await?;
    }
}

/// Returns the summary and length of the first request, if it is complete. Assumes well-formed proxy output.
fn parse_request(input: &[u8]) -> Option<(String, usize)> {
    let head_bytes = find(input, b"\r\n\r\n")? + 4;
    let head = String::from_utf8_lossy(&input[..head_bytes]);
    let header = |needle: &str| {
        let mut headers = head.lines().filter_map(|line| line.split_once(':'));
        headers.find_map(|(name, value)| name.eq_ignore_ascii_case(needle).then(|| value.trim()))
    };
    let body = &input[head_bytes..];
    let (data, data_bytes) = if header("transfer-encoding").is_some() {
        decode_chunked(body)?
    } else {
        let length = header("content-length").map_or(Some(0), |length| length.parse::<usize>().ok())?;
        (body.get(..length)?.to_vec(), length)
    };
    let mut request_line = head.split(' ');
    let method = request_line.next()?;
    let target = request_line.next()?;
    let host = header("host").unwrap_or("no host");
    let data = String::from_utf8_lossy(&data);
    Some((format!("{method} {target} for {host} with {data:?}"), head_bytes + data_bytes))
}

/// Decodes a chunked body. Returns the data and the encoded length, including trailers.
fn decode_chunked(body: &[u8]) -> Option<(Vec<u8>, usize)> {
    let mut data = Vec::new();
    let mut offset = 0;
    loop {
        let line = line(body.get(offset..)?)?;
        offset += line.len() + 2;
        let digits = line.split(|byte| *byte == b';').next()?;
        let size = usize::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()?;
        if size == 0 {
            break;
        }
        data.extend_from_slice(body.get(offset..)?.get(..size)?);
        offset += size + 2;
    }
    loop {
        let trailer = line(body.get(offset..)?)?;
        offset += trailer.len() + 2;
        if trailer.is_empty() {
            return Some((data, offset));
        }
    }
}

fn line(text: &[u8]) -> Option<&[u8]> {
    find(text, b"\r\n").map(|end| &text[..end])
}

fn find(text: &[u8], needle: &[u8]) -> Option<usize> {
    text.windows(needle.len()).position(|part| part == needle)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_requests_are_parsed() {
        let plain = "PUT /a HTTP/1.1\r\nHost: b\r\nContent-Length: 2\r\n\r\nhi";
        let chunked = "PUT /a HTTP/1.1\r\nhost: b\r\ntransfer-encoding: chunked\r\n\r\n1;c\r\nh\r\n1\r\ni\r\n0\r\nd: e\r\n\r\n";
        for request in [plain, chunked] {
            let parsed = parse_request(format!("{request}GET").as_bytes());
            assert_eq!(parsed, Some(("PUT /a for b with \"hi\"".to_owned(), request.len())));
            assert_eq!(parse_request(&request.as_bytes()[..request.len() - 1]), None);
        }
    }
}
