//! The files of `web/` and the rendered manual, embedded in the binary.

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
static MANUAL: Dir<'_> = include_dir!("$OUT_DIR/manual");

pub(crate) async fn serve(app: AppState, uri: Uri, headers: HeaderMap) -> Result {
    let path = match uri.path().trim_start_matches('/') {
        "" => "index.html",
        path => path,
    };
    let content = match (path.strip_prefix("manual/"), &app.assets_dir) {
        (Some(page), _) => embedded(&MANUAL, page),
        (None, Some(_)) if path.contains("..") => None,
        (None, Some(directory)) => tokio::fs::read(directory.join(path)).await.ok().map(Bytes::from),
        (None, None) => embedded(&FILES, path),
    };
    let content = content.ok_or_else(|| Status::not_found("no such file"))?;
    let etag = format!("\"{:x}\"", BuildHasherDefault::<DefaultHasher>::new().hash_one(&content));
    let response_headers = [(CONTENT_TYPE, media_type(path)), (CACHE_CONTROL, "no-cache"), (ETAG, &etag)];
    Ok(match headers.get(IF_NONE_MATCH).is_some_and(|cached| *cached == etag) {
        true => (StatusCode::NOT_MODIFIED, response_headers).into_response(),
        false => (response_headers, content).into_response(),
    })
}

fn embedded(dir: &'static Dir<'static>, path: &str) -> Option<Bytes> {
    dir.get_file(path).map(|file| Bytes::from_static(file.contents()))
}

fn media_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("png") => "image/png",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(dir: &Dir<'static>) -> Vec<&'static str> {
        let nested = dir.dirs().flat_map(texts);
        let own = dir.files().filter_map(|file| std::str::from_utf8(file.contents()).ok());
        own.chain(nested).collect()
    }

    #[test]
    fn links_to_the_manual_reach_a_page_and_its_heading() {
        let sources = [texts(&FILES), texts(&MANUAL)].concat();
        let links: Vec<_> = sources.iter().flat_map(|text| text.split("\"/manual/").skip(1)).collect();
        assert!(links.len() > 100, "only {} links were found", links.len());
        for link in links {
            let link = link.split('"').next().unwrap();
            let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
            let page = MANUAL.get_file(path).and_then(|file| file.contents_utf8());
            let page = page.unwrap_or_else(|| panic!("{link}: no such page"));
            assert!(
                anchor.is_empty() || page.contains(&format!(" id=\"{anchor}\"")),
                "{link}: no such heading"
            );
        }
    }
}
