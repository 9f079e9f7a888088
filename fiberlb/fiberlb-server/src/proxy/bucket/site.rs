//! Maps a request to an object: index pages, the page for missing paths, and the headers that clients get.

use std::{fmt::Write as _, io, time::SystemTime};

use bytes::Bytes;
use fiberlb_http::Request;
use futures::{
    StreamExt as _,
    stream::{self, LocalBoxStream},
};
use http::StatusCode;
use lightningstor_proto::v1::SiteObjectHeader;
use tonic::Code;

use super::{
    objects::{Object, Objects, header},
    parse::key_for,
};
use crate::handling::INDEX_PAGE;

/// The object that is served with status 404 for a missing path.
const MISSING_PAGE: &str = "404.html";
const REQUEST_HEADERS: [&str; 6] =
    ["if-match", "if-modified-since", "if-none-match", "if-range", "if-unmodified-since", "range"];
const CONTENT_HEADERS: [&str; 3] = ["content-disposition", "content-encoding", "content-language"];
/// The page for missing paths gets none of these, because they describe another path.
const OBJECT_HEADERS: [&str; 5] = ["accept-ranges", "content-range", "etag", "expires", "last-modified"];
/// For objects that were uploaded without a type, by the end of their key.
const CONTENT_TYPES: [(&str, &str); 8] = [
    (".css", "text/css"),
    (".html", "text/html"),
    (".js", "text/javascript"),
    (".json", "application/json"),
    (".mjs", "text/javascript"),
    (".svg", "image/svg+xml"),
    (".txt", "text/plain"),
    (".wasm", "application/wasm"),
];

type Response = LocalBoxStream<'static, io::Result<Bytes>>;

/// The parts of a request that a static site reads.
#[derive(Debug)]
pub(super) struct SiteRequest {
    is_read: bool,
    is_head: bool,
    target: String,
    headers: Vec<SiteObjectHeader>,
}

impl SiteRequest {
    pub(super) fn new(request: &Request<'_>) -> Self {
        let mut headers = Vec::new();
        for (name, value) in request.headers() {
            if name.eq_ignore_ascii_case("if-none-match") {
                // Compression weakens tags, and this condition ignores that (RFC 9110 §13.1.2).
                headers.push(header(name, String::from_utf8_lossy(value).replace("W/\"", "\"").as_bytes()));
            } else if REQUEST_HEADERS.iter().any(|known| name.eq_ignore_ascii_case(known)) {
                headers.push(header(name, value));
            }
        }
        let is_head = request.method == "HEAD";
        Self {
            is_read: is_head || request.method == "GET",
            is_head,
            target: request.target.to_owned(),
            headers,
        }
    }
}

/// Produces the bytes of the response. `request` is `None` if it is malformed.
pub(super) fn respond(objects: Objects, request: Option<SiteRequest>) -> Response {
    let response = async move {
        let Some(request) = request else { return plain(StatusCode::BAD_REQUEST, "", false) };
        let is_head = request.is_head;
        Box::pin(find(objects, request)).await.unwrap_or_else(|status| {
            tracing::debug!(error = status.message(), "could not read a site's bucket");
            let is_gone = status.code() == Code::NotFound;
            plain(
                if is_gone { StatusCode::BAD_GATEWAY } else { StatusCode::SERVICE_UNAVAILABLE },
                "",
                is_head,
            )
        })
    };
    stream::once(response).flatten().boxed_local()
}

async fn find(objects: Objects, request: SiteRequest) -> Result<Response, tonic::Status> {
    let SiteRequest { is_read, is_head, target, headers } = request;
    if !is_read {
        return Ok(plain(StatusCode::METHOD_NOT_ALLOWED, "Allow: GET, HEAD\r\n", false));
    }
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    let Some(key) = key_for(path) else { return Ok(plain(StatusCode::BAD_REQUEST, "", is_head)) };
    let object = objects.get(&key, headers, is_head).await?;
    let status = u16::try_from(object.status()).ok().and_then(|status| StatusCode::from_u16(status).ok());
    match status.map(|status| (status, status.as_u16())) {
        Some((status, 200 | 206 | 304 | 412 | 416)) => {
            return Ok(send(objects, key, &object, status, is_head));
        }
        // S3 refuses a key that is too long.
        Some((_, 400 | 404)) => {}
        Some((status, 403)) => return Ok(plain(status, "", is_head)),
        _ => return Ok(plain(StatusCode::SERVICE_UNAVAILABLE, "", is_head)),
    }
    if !path.ends_with('/')
        && objects.get(&format!("{key}/{INDEX_PAGE}"), Vec::new(), true).await?.status() == 200
    {
        // The URL is relative, because the listener may have stripped a prefix.
        let location = format!("Location: ./{}/{query}\r\n", path.rsplit('/').next().unwrap_or_default());
        return Ok(plain(StatusCode::PERMANENT_REDIRECT, &location, is_head));
    }
    let page = objects.get(MISSING_PAGE, Vec::new(), is_head).await?;
    Ok(match page.status() {
        200 => send(objects, MISSING_PAGE.to_owned(), &page, StatusCode::NOT_FOUND, is_head),
        _ => plain(StatusCode::NOT_FOUND, "", is_head),
    })
}

/// Begins a head. The proxy must not keep the stream for another request.
fn begin_head(status: StatusCode) -> String {
    let date = httpdate::fmt_http_date(SystemTime::now());
    format!("HTTP/1.1 {status}\r\nConnection: close\r\nDate: {date}\r\n")
}

/// A response whose text is its status. `headers` are complete lines.
fn plain(status: StatusCode, headers: &str, is_head: bool) -> Response {
    let text = format!("{status}\n");
    let body = if is_head { "" } else { &text };
    let head = begin_head(status);
    let response =
        format!("{head}{headers}Content-Type: text/plain\r\nContent-Length: {}\r\n\r\n{body}", text.len());
    stream::iter([Ok(response.into())]).boxed_local()
}

fn content_type<'a>(key: &str, object: &'a Object) -> &'a str {
    let stored = object.header("content-type").unwrap_or("application/octet-stream");
    let by_key = CONTENT_TYPES.iter().find(|(extension, _)| key.ends_with(extension));
    by_key.filter(|_| stored.ends_with("/octet-stream")).map_or(stored, |(_, content_type)| content_type)
}

fn send(objects: Objects, key: String, object: &Object, status: StatusCode, is_head: bool) -> Response {
    let mut head = begin_head(status);
    let mut add = |name: &str, value: &str| head.extend([name, ": ", value, "\r\n"]);
    let has_content = matches!(object.status(), 200 | 206);
    let object_headers = OBJECT_HEADERS.iter().filter(|_| status != StatusCode::NOT_FOUND);
    for name in object_headers.chain(CONTENT_HEADERS.iter().filter(|_| has_content)) {
        if let Some(value) = object.header(name) {
            add(name, value);
        }
    }
    if has_content {
        add("content-type", content_type(&key, object));
    }
    // Without this, browsers would guess a lifetime, and show an upload late.
    match object.header("cache-control").filter(|_| status != StatusCode::NOT_FOUND) {
        Some(value) => add("cache-control", value),
        None if object.header("expires").is_none() => add("cache-control", "no-cache"),
        None => {}
    }
    if status != StatusCode::NOT_MODIFIED {
        _ = write!(head, "content-length: {}\r\n", object.length());
    }
    head.push_str("\r\n");
    let start = stream::iter([Ok(head.into()), Ok(object.data().clone())]);
    if is_head { start.boxed_local() } else { start.chain(objects.rest(key, object)).boxed_local() }
}
