//! Downloads from a local server that breaks off its responses.

use std::io::Read as _;

use sha2::{Digest as _, Sha256};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};
use tonic::Code;

use super::*;

const CONTENT: &[u8] = b"0123456789";

/// The server's behaviour, and the offset of each response with image data.
#[derive(Debug, Default)]
struct Script {
    /// The number of bytes after which each of the next responses breaks off.
    cuts: Vec<usize>,
    ignores_ranges: bool,
    is_corrupt: bool,
    offsets: Vec<usize>,
}

struct Fixture {
    script: Arc<Mutex<Script>>,
    entry: CatalogEntry,
    downloads: Downloads,
    _dir: TempDir,
    _server: JoinSet<()>,
}

impl Fixture {
    async fn new(script: Script) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base = format!("http://{}", listener.local_addr().unwrap());
        let script = Arc::new(Mutex::new(script));
        let shared = Arc::clone(&script);
        let mut server = JoinSet::new();
        server.spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                respond(socket, &shared).await;
            }
        });
        let dir = TempDir::new().unwrap();
        let entry = CatalogEntry::new("test:1", "", &format!("{base}/a.raw"), &format!("{base}/SUMS"));
        Self { script, entry, downloads: Downloads::new(dir.path()), _dir: dir, _server: server }
    }

    async fn fetch(&self) -> Result<Vec<u8>, Status> {
        let mut content = Vec::new();
        self.downloads.fetch(&self.entry, &|_, _| ()).await?.read_to_end(&mut content).unwrap();
        Ok(content)
    }
}

async fn respond(socket: TcpStream, script: &Mutex<Script>) {
    let mut socket = BufReader::new(socket);
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") && socket.read_line(&mut request).await.unwrap() > 0 {}
    let response = response(&request, &mut script.lock());
    // The client may already have given up.
    drop(socket.write_all(&response).await);
}

fn response(request: &str, script: &mut Script) -> Vec<u8> {
    let head = |status: &str, length: usize| format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\n\r\n");
    let length = CONTENT.len();
    if request.starts_with("GET /SUMS") {
        let list = format!("{}  a.raw\n", data_encoding::HEXLOWER.encode(&Sha256::digest(CONTENT)));
        return (head("200 OK", list.len()) + &list).into_bytes();
    }
    if request.starts_with("HEAD") {
        return head("200 OK", length).into_bytes();
    }
    let range =
        request.lines().find_map(|line| line.strip_prefix("Range: bytes=")?.strip_suffix('-')?.parse().ok());
    let offset: usize = range.filter(|_| !script.ignores_ranges).unwrap_or(0);
    script.offsets.push(offset);
    let status = match offset {
        0 => "200 OK".to_owned(),
        _ => format!("206 Partial Content\r\nContent-Range: bytes {offset}-{}/{length}", length - 1),
    };
    let count = if script.cuts.is_empty() { length } else { script.cuts.remove(0) };
    let body = CONTENT[offset..].iter().take(count).map(|byte| byte ^ u8::from(script.is_corrupt));
    head(&status, length - offset).into_bytes().into_iter().chain(body).collect()
}

#[tokio::test]
#[ignore = "needs curl"]
async fn download_resumes_within_a_call_and_in_the_next() {
    let fixture = Fixture::new(Script { cuts: vec![3, 2, 0], ..Script::default() }).await;

    let error = fixture.fetch().await.unwrap_err();
    assert!(error.message().starts_with("the image cannot be downloaded: curl"), "{error}");

    assert_eq!(fixture.fetch().await.unwrap(), CONTENT);
    assert_eq!(fixture.fetch().await.unwrap(), CONTENT);
    assert_eq!(fixture.script.lock().offsets, [0, 3, 5, 5]);
}

#[tokio::test]
#[ignore = "needs curl"]
async fn download_restarts_if_the_server_sends_no_ranges() {
    let fixture = Fixture::new(Script { cuts: vec![3], ignores_ranges: true, ..Script::default() }).await;
    assert_eq!(fixture.fetch().await.unwrap(), CONTENT);
}

#[tokio::test]
#[ignore = "needs curl"]
async fn corrupt_download_is_discarded() {
    let fixture = Fixture::new(Script { is_corrupt: true, ..Script::default() }).await;
    assert_eq!(fixture.fetch().await.unwrap_err().code(), Code::DataLoss);

    fixture.script.lock().is_corrupt = false;
    assert_eq!(fixture.fetch().await.unwrap(), CONTENT);
    assert_eq!(fixture.script.lock().offsets, [0, 0]);
}
