//! The operations of PlasmaVMC that depend on its image: they start other programs, or must work without
//! `/tmp`.

use std::{fs, process::Command};

use anyhow::{Context as _, Result};
use photon_up::layout::Layout;
use serde_json::Value;

use super::services::run_on_host;
use crate::process::output;

pub(super) fn import_compressed_images(layout: &Layout) -> Result<()> {
    let run = |program: &str, arguments: &[&str]| {
        output(Command::new(program).args(arguments).current_dir(&layout.folder))
    };
    run("qemu-img", &["create", "-f", "qcow2", "disk.qcow2", "16M"])?;
    for (compressor, extension) in [("bzip2", "bz2"), ("gzip", "gz"), ("xz", "xz"), ("zstd", "zst")] {
        run(compressor, &["--keep", "disk.qcow2"])?;
        let file = format!("disk.qcow2.{extension}");
        run_on_host(layout, "photon", ["image", "import", &file, "--name", compressor])?;
    }
    Ok(())
}

/// PlasmaVMC lists the bucket before it accepts the target.
pub(super) fn add_backup_target_with_ca(layout: &Layout, s3_tls_port: u16) -> Result<()> {
    let photon = |line: &str| run_on_host(layout, "photon", line.split(' '));
    photon("storage bucket create backups")?;
    let key: Value = serde_json::from_str(&photon("storage key create --output json")?)?;
    let access_key = key["access_key"].as_str().context("no access key")?;
    let secret_key = key["secret_key"].as_str().context("no secret key")?;
    fs::write(layout.folder.join("secret"), secret_key)?;
    photon(&format!(
        "vm backup target add remote s3://backups/instances --endpoint https://127.0.0.1:{s3_tls_port} \
         --ca pki/ca.crt --access-key {access_key} --secret-key-file secret"
    ))?;
    Ok(())
}
