//! A minimal in-process S3 server for image tests, which can truncate its responses.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
};

use photon_runtime::Secret;

use crate::ImagesConfig;

#[derive(Debug, Default)]
pub(super) struct S3State {
    buckets: BTreeSet<String>,
    /// Object contents by path.
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    /// The parts of unfinished uploads, by path and part number.
    pub(super) parts: BTreeMap<(String, u32), Vec<u8>>,
    /// The number of successful GET requests.
    pub(super) reads: usize,
    /// Truncates GET response bodies to this many bytes.
    pub(super) truncate_after: Option<usize>,
}

/// A parsed request with its body.
struct Request {
    method: String,
    path: String,
    query: String,
    range: Option<(usize, usize)>,
    data: Vec<u8>,
}

/// Starts a server that runs until the process exits.
pub(super) fn serve() -> (ImagesConfig, Arc<Mutex<S3State>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = ImagesConfig {
        endpoint: format!("http://{}", listener.local_addr().unwrap()),
        access_key: "PK1".to_owned(),
        secret_key: Secret::new("secret"),
        ..ImagesConfig::default()
    };
    let state = Arc::<Mutex<S3State>>::default();
    let server_state = Arc::clone(&state);
    thread::spawn(move || {
        for stream in listener.incoming() {
            let server_state = Arc::clone(&server_state);
            thread::spawn(move || serve_connection(&server_state, &mut stream.unwrap()));
        }
    });
    (config, state)
}

/// Serves one request, after which the connection is closed.
fn serve_connection(state: &Mutex<S3State>, stream: &mut TcpStream) {
    let Some(request) = read_request(stream) else { return };
    let (status, headers, mut body) = state.lock().unwrap().handle(request);
    let length = body.len();
    if let Some(bytes_max) = state.lock().unwrap().truncate_after.filter(|_| status == 206) {
        body.truncate(bytes_max);
    }
    let head =
        format!("HTTP/1.1 {status} -\r\n{headers}connection: close\r\ncontent-length: {length}\r\n\r\n");
    // The client may already have disconnected.
    drop(stream.write_all(&[head.as_bytes(), &body].concat()));
}

fn read_request(stream: &mut TcpStream) -> Option<Request> {
    let mut stream = BufReader::new(stream);
    let mut request_line = String::new();
    let mut length = 0;
    let mut range = None;
    let mut is_chunked = false;
    stream.read_line(&mut request_line).ok()?;
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).ok()?;
        let Some((name, value)) = line.trim().split_once(": ") else { break };
        match name.to_ascii_lowercase().as_str() {
            "content-length" => length = value.parse().ok()?,
            "content-encoding" => is_chunked = value.contains("aws-chunked"),
            "range" => {
                let (from, to) = value.strip_prefix("bytes=")?.split_once('-')?;
                range = Some((from.parse().ok()?, to.parse::<usize>().ok()? + 1));
            }
            _ => {}
        }
    }
    let mut data = vec![0; length];
    stream.read_exact(&mut data).ok()?;
    if is_chunked {
        let start = data.iter().position(|byte| *byte == b'\n')? + 1;
        let bytes = usize::from_str_radix(std::str::from_utf8(&data[..start]).ok()?.trim(), 16).ok()?;
        data = data[start..start + bytes].to_vec();
    }
    let mut fields = request_line.split(' ');
    let method = fields.next()?.to_owned();
    let target = fields.next()?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    Some(Request { method, path: path.to_owned(), query: query.to_owned(), range, data })
}

impl S3State {
    fn handle(&mut self, request: Request) -> (u16, String, Vec<u8>) {
        let Request { method, path, query, range, data } = request;
        let xml = |text: &str| (200, String::new(), text.as_bytes().to_vec());
        let bucket = path.split('/').nth(1).unwrap_or_default().to_owned();
        let part = query.split('&').find_map(|pair| pair.strip_prefix("partNumber=")?.parse::<u32>().ok());
        if method == "GET" && query.contains("uploads") {
            let keys = self.parts.keys().filter_map(|(path, _)| path.splitn(3, '/').nth(2));
            let entry = |key: &str| format!("<Upload><Key>{key}</Key><UploadId>1</UploadId></Upload>");
            return xml(&format!("<Uploads>{}</Uploads>", keys.map(entry).collect::<String>()));
        }
        if path.matches('/').count() == 1 {
            self.buckets.insert(bucket);
            return xml("");
        }
        match (method.as_str(), part) {
            _ if !self.buckets.contains(&bucket) => {
                (404, String::new(), b"<Error><Code>NoSuchBucket</Code></Error>".to_vec())
            }
            ("PUT", Some(number)) => {
                self.parts.insert((path, number), data);
                (200, format!("etag: \"{number}\"\r\n"), Vec::new())
            }
            ("POST", _) if query.starts_with("uploads") => xml("<Begun><UploadId>1</UploadId></Begun>"),
            ("POST", _) => {
                let parts: Vec<_> =
                    self.parts.extract_if(.., |(part_path, _), _| *part_path == path).collect();
                self.objects.insert(path, parts.into_iter().flat_map(|(_, data)| data).collect());
                xml("<Ended/>")
            }
            ("DELETE", _) => {
                self.parts.retain(|(part_path, _), _| *part_path != path);
                self.objects.remove(&path);
                (204, String::new(), Vec::new())
            }
            _ => match (self.objects.get(&path), range) {
                (Some(data), Some((from, to))) => {
                    self.reads += 1;
                    (206, String::new(), data[from..to].to_vec())
                }
                _ => (404, String::new(), Vec::new()),
            },
        }
    }
}
