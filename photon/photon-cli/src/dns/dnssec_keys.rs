//! The files of `photon dns dnssec import` and `export`.

use std::{
    fs::{self, DirBuilder},
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use flashdns_proto::v1::{self, DnssecKeyFile};
use photon_runtime::pki::write_private;
use serde::Serialize;

use super::display::print_notes;
use crate::{
    connect::FlashDns,
    output::{Output, Row},
};

#[derive(Serialize)]
struct FileRow {
    path: String,
}

impl Row for FileRow {
    const COLUMNS: &'static [&'static str] = &["FILE"];

    fn cells(&self) -> Vec<String> {
        vec![self.path.clone()]
    }
}

/// Reads the files, and the `.key` file beside each private key that has one.
pub(super) fn read(paths: &[PathBuf]) -> Result<Vec<DnssecKeyFile>> {
    let public_files = paths.iter().filter_map(|path| {
        let is_private =
            path.extension().is_some_and(|extension| extension == "private" || extension == "pem");
        Some(path.with_extension("key"))
            .filter(|public| is_private && public.is_file() && !paths.contains(public))
    });
    let read = |path: PathBuf| {
        let text =
            photon_runtime::read_text(&path).with_context(|| format!("could not read {}", path.display()))?;
        Ok(DnssecKeyFile { name: path.file_name().unwrap_or_default().to_string_lossy().into_owned(), text })
    };
    paths.iter().cloned().chain(public_files).map(read).collect()
}

/// Writes a zone's keys into `dir`, readable only by the user.
pub(super) async fn export(
    client: &FlashDns,
    request: v1::RevealDnssecKeysRequest,
    dir: &Path,
    output: Output,
) -> Result<()> {
    let response = client.dnssec_keys().reveal_dnssec_keys(client.request(request)).await;
    let v1::RevealDnssecKeysResponse { files, notes } =
        response.context("could not export the keys")?.into_inner();
    let result = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    result.with_context(|| format!("could not create {}", dir.display()))?;
    for DnssecKeyFile { name, .. } in &files {
        ensure!(Path::new(name).file_name() == Some(name.as_ref()), "the server sent the file name {name:?}");
        let path = dir.join(name);
        ensure!(fs::symlink_metadata(&path).is_err(), "{} exists; choose another directory", path.display());
    }
    let mut rows = Vec::new();
    for DnssecKeyFile { name, text } in files {
        let path = dir.join(name);
        write_private(&path, text.as_bytes())
            .with_context(|| format!("could not write {}", path.display()))?;
        rows.push(FileRow { path: path.display().to_string() });
    }
    print_notes(&notes);
    Ok(output.rows(&rows)?)
}
