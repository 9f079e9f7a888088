//! The files of `web/`, embedded in the binary.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use axum::response::IntoResponse as _;
use bytes::Bytes;
use http::{
    HeaderMap, StatusCode, Uri,
    header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH},
};
use include_dir::{Dir, include_dir};
use tonic::Status;

use crate::{AppState, error::Result};

static FILES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/web");

pub(crate) async fn serve(app: AppState, uri: Uri, headers: HeaderMap) -> Result {
    let path = match uri.path().trim_start_matches('/') {
        "" => "index.html",
        path => path,
    };
    let content = match &app.assets_dir {
        Some(_) if path.contains("..") => None,
        Some(directory) => tokio::fs::read(directory.join(path)).await.ok().map(Bytes::from),
        None => FILES.get_file(path).map(|file| Bytes::from_static(file.contents())),
    };
    let content = content.ok_or_else(|| Status::not_found("no such file"))?;
    let etag = format!("\"{:x}\"", BuildHasherDefault::<DefaultHasher>::new().hash_one(&content));
    let response_headers = [(CONTENT_TYPE, media_type(path)), (CACHE_CONTROL, "no-cache"), (ETAG, &etag)];
    Ok(match headers.get(IF_NONE_MATCH).is_some_and(|cached| *cached == etag) {
        true => (StatusCode::NOT_MODIFIED, response_headers).into_response(),
        false => (response_headers, content).into_response(),
    })
}

fn media_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}
