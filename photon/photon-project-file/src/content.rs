//! Loads the data that a file refers to, and derives the value by which it is compared.

use std::{
    collections::BTreeMap,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, Result, bail, ensure};
use md5::{Digest as _, Md5};
use photon_client::syntax::{names::url, text_file};
use photon_records::declarations::digest;
use photon_runtime::output::remark;
use serde_json::json;

use crate::{
    apps::bundle::Bundle,
    field::Content,
    template::{self, Piece, Scope, Variables},
};

/// The limit on all content except images.
pub(crate) const BYTES_MAX: u64 = 1 << 20;

pub(crate) enum Source {
    File(PathBuf),
    Environment(String),
    Inline(String),
}

/// Has no `Debug`, since it may be secret.
#[derive(Clone)]
pub(crate) enum Data {
    Bytes(Vec<u8>),
    Template(Vec<Piece>),
    Location(PathBuf),
    Bundle(Arc<Bundle>),
    Secrets(BTreeMap<String, String>),
}

/// Resolves a path against the directory of the project file. `~/` is the home directory.
pub(crate) fn resolve(project_file: &Path, path: &str) -> PathBuf {
    match path.strip_prefix("~/").zip(std::env::home_dir()) {
        Some((relative, home)) => home.join(relative),
        None if url(Path::new(path)).is_some() => path.into(),
        None => project_file.with_file_name("").join(path),
    }
}

pub(crate) fn load(content: Content, source: Source, variables: &mut Variables) -> Result<(String, Data)> {
    let bytes = match source {
        Source::File(path) if content == Content::Image => {
            let value = image_digest(&path).with_context(|| unreadable(&path))?;
            return Ok((value, Data::Location(path)));
        }
        _ if content == Content::Image => bail!("expected a path or a URL"),
        // It is read once its exclusions are known.
        Source::File(path) if content == Content::Directory => {
            return Ok((String::new(), Data::Location(path)));
        }
        _ if content == Content::Directory => bail!("expected a path"),
        Source::File(path) => read(&path, BYTES_MAX)?,
        Source::Environment(name) => template::environment(&name)?.into_bytes(),
        Source::Inline(text) if content == Content::UserData => text.into_bytes(),
        Source::Inline(text) => variables.substitute(&text, Scope::Text)?.into_bytes(),
    };
    // The APIs would take empty content as clearing the setting.
    ensure!(!bytes.is_empty() || content == Content::Object, "the content is empty");
    match (content, text_file::decode(&bytes)) {
        (Content::UserData, _) => user_data(bytes, variables),
        (Content::Object, _) => Ok((hex(&Md5::digest(&bytes)), Data::Bytes(bytes))),
        (Content::Passwords, Some(text)) => Ok((passwords_digest(&text), Data::Bytes(text.into_bytes()))),
        (Content::Public, Some(text)) => Ok((text.clone(), Data::Bytes(text.into_bytes()))),
        _ => Ok((digest(&bytes), Data::Bytes(bytes))),
    }
}

/// Loads one entry of [`Content::Secrets`]. The line end that an editor adds is no part of it.
pub(crate) fn load_secret(source: Source, variables: &mut Variables) -> Result<String> {
    let (_, Data::Bytes(bytes)) = load(Content::Secret, source, variables)? else { bail!("expected text") };
    let text = text_file::decode(&bytes).filter(|text| !text.contains('\0')).context("expected text")?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

pub(crate) fn read(path: &Path, bytes_max: u64) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let result = File::open(path).and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes));
    result.with_context(|| unreadable(path))?;
    ensure!(bytes.len() as u64 <= bytes_max, "{} is larger than {} MiB", path.display(), bytes_max >> 20);
    Ok(bytes)
}

fn unreadable(path: &Path) -> String {
    let text = path.to_string_lossy();
    // The user may have written a secret in place of its path.
    if text.contains(['\n', ':', '#', '{']) || text.contains("-----") {
        return "no file has this path; to give the content itself, write { text = \"...\" }".to_owned();
    }
    format!("{text} cannot be read")
}

fn user_data(bytes: Vec<u8>, variables: &mut Variables) -> Result<(String, Data)> {
    let (bytes, is_known_format) = text_file::normalize_user_data(bytes);
    if !is_known_format {
        remark("warning: cloud-init ignores user data that begins with neither #cloud-config nor #!");
    }
    let Ok(text) = str::from_utf8(&bytes) else { return Ok((digest(&bytes), Data::Bytes(bytes))) };
    // A checkout with other line ends must not replace the instance.
    let pieces = variables.split(text, Scope::UserData)?;
    let compared = template::with_placeholders(&pieces).replace("\r\n", "\n");
    Ok((digest(compared.as_bytes()), Data::Template(pieces)))
}

/// Returns the digest of the digests that FiberLB reports for an htpasswd file. FiberLB validates the file.
fn passwords_digest(text: &str) -> String {
    let mut digests = json!({});
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let mut columns = line.split(':');
        let user = columns.next().unwrap_or_default();
        let hash = columns.next().unwrap_or_default();
        let hash = if hash.starts_with("$$") { hash.replace("$$", "$") } else { hash.to_owned() };
        digests[format!("password:{user}")] = digest(hash.as_bytes()).into();
    }
    digest(digests.to_string().as_bytes())
}

/// A URL is compared as text, without a download.
fn image_digest(path: &Path) -> Result<String> {
    if let Some(url) = url(path) {
        return Ok(digest(url.as_bytes()));
    }
    ensure!(path.metadata()?.is_file(), "it is not a regular file");
    let mut file = File::open(path)?;
    let mut context = ring::digest::Context::new(&ring::digest::SHA256);
    let mut buffer = vec![0; 1 << 20];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex(context.finish().as_ref())),
            count => context.update(&buffer[..count]),
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
