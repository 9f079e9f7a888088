//! Offline operations on volume files with `qemu-img`, never while a guest has them open.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::fs::{MemfdFlags, memfd_create};
use uuid::Uuid;

use super::VolumeError;
use crate::images::{
    InvalidImage,
    files::{read_range, run_blocking},
    headers::{HEAD_BYTES, Qcow2},
    tools::{QEMU_IMG, STDOUT, Tool, ToolError, grant_tool_access, stdin_as},
};

/// The time limit for one `qemu-img` run.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Formats an empty file as qcow2. `base` is the name and format of its backing file.
pub(super) async fn format(
    file: File,
    size_bytes: u64,
    base: Option<(&str, &str)>,
) -> Result<(), VolumeError> {
    let size = size_bytes.to_string();
    let mut arguments = vec!["create", "-q", "-f", "qcow2"];
    if let Some((name, format)) = base {
        // `-u` skips opening the backing file, which is not needed because the size is given.
        arguments.extend(["-u", "-b", name, "-F", format]);
    }
    arguments.extend([STDOUT, &size]);
    run_qemu_img(&arguments, None, Some(&file)).await
}

/// Opens a volume's file, and parses and validates its header. Blocks.
pub(super) fn open(path: &Path) -> io::Result<(File, Result<Qcow2, InvalidImage>)> {
    let file = File::options().read(true).write(true).open(path)?;
    grant_tool_access(&file)?;
    let header = Qcow2::read(&read_range(&file, 0, HEAD_BYTES)?, file.metadata()?.len());
    Ok((file, header))
}

/// Runs `qemu-img <arguments> <file> [last_argument]` and syncs the file.
pub(super) async fn modify(
    file: File,
    arguments: &[&str],
    last_argument: Option<&str>,
) -> Result<(), VolumeError> {
    let name = stdin_as("qcow2");
    let arguments: Vec<&str> =
        arguments.iter().copied().chain([name.as_str()]).chain(last_argument).collect();
    run_qemu_img(&arguments, Some(&file), None).await?;
    Ok(run_blocking(move || file.sync_all()).await?)
}

/// Creates (`-c`) or deletes (`-d`) a snapshot. Keeps the file's modification time, which tells backups
/// whether the content has changed.
pub(super) async fn modify_snapshots(file: File, action: &str, snapshot: Uuid) -> Result<(), VolumeError> {
    let handle = file.try_clone()?;
    let (modified, handle) = run_blocking(move || Ok((handle.metadata()?.modified()?, handle))).await?;
    modify(file, &["snapshot", "-q", action, &snapshot.to_string()], None).await?;
    // A failure only makes the next backup read the volume again.
    drop(run_blocking(move || handle.set_modified(modified)).await);
    Ok(())
}

async fn run_qemu_img(
    arguments: &[&str],
    input: Option<&File>,
    output: Option<&File>,
) -> Result<(), VolumeError> {
    let tool = Tool {
        program: QEMU_IMG,
        arguments,
        input,
        output,
        // Snapshots can make a file larger than its virtual size.
        output_bytes_max: u64::MAX,
        time_limit: TIMEOUT,
    };
    Ok(tool.run().await?)
}

/// Returns whether `qemu-img` failed because the snapshot does not exist.
pub(super) fn is_snapshot_not_found(error: &VolumeError) -> bool {
    let VolumeError::Tool(ToolError::Failed { message, .. }) = error else { return false };
    message.contains("snapshot not found") || message.contains("Failed to load snapshot")
}

/// Detects a cached image's format by its magic number. No image that is stored as raw starts with the qcow2
/// magic.
pub(super) fn is_qcow2(image_path: &Path) -> io::Result<bool> {
    Ok(read_range(&File::open(image_path)?, 0, 4)? == b"QFI\xfb")
}

/// Returns the IDs of the images that the `.base` links in a directory point to.
pub(super) fn backing_image_ids(dir: &Path) -> io::Result<BTreeSet<Uuid>> {
    let mut ids = BTreeSet::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "base") {
            let image_path = fs::read_link(path)?;
            let id: Option<Uuid> =
                image_path.parent().and_then(Path::file_name).and_then(|name| name.to_str()?.parse().ok());
            ids.extend(id);
        }
    }
    Ok(ids)
}

pub(super) fn remove_if_exists(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Returns whether a directory entry exists, without following a symlink into a pool.
pub(super) fn has_entry(path: &Path) -> io::Result<bool> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        result => result.map(|_metadata| true),
    }
}

/// Returns a symlink's target, or `None` if there is no symlink at `path`.
pub(super) fn read_link_if_any(path: &Path) -> io::Result<Option<PathBuf>> {
    match fs::read_link(path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidInput) => Ok(None),
        result => result.map(Some),
    }
}

/// Replaces a symlink, or removes it if there is no target.
pub(super) fn set_link(link: &Path, target: Option<&Path>) -> io::Result<()> {
    remove_if_exists(link)?;
    target.map_or(Ok(()), |target| symlink(target, link))
}

/// The table of a volume's snapshots, as `qemu-img` prints it.
pub(super) async fn snapshot_table(file: &File) -> Result<String, VolumeError> {
    inspect(file, &["snapshot", "-l", "-U"]).await
}

/// Returns the output of `qemu-img <arguments> <file>`.
pub(super) async fn inspect(file: &File, arguments: &[&str]) -> Result<String, VolumeError> {
    let name = stdin_as("qcow2");
    let arguments = [arguments, &[name.as_str()]].concat();
    let mut output = File::from(memfd_create("qemu-img", MemfdFlags::CLOEXEC).map_err(io::Error::from)?);
    run_qemu_img(&arguments, Some(file), Some(&output)).await?;
    io::Seek::rewind(&mut output)?;
    Ok(io::read_to_string(output)?)
}
