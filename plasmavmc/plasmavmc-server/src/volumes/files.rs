//! Offline operations on volume files with `qemu-img`, never while a guest has them open.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, ErrorKind},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::Duration,
};

use photon_runtime::WholeFile;
use rustix::fs::{MemfdFlags, memfd_create};
use uuid::Uuid;

use super::VolumeError;
use crate::images::{
    files::{read_range, run_blocking},
    headers::{HEAD_BYTES, Qcow2},
    tools::{QEMU_IMG, STDOUT, Tool, ToolError, grant_tool_access, stdin_as},
};

/// The time limit for one `qemu-img` run.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Creates an uncommitted qcow2 file. `base` is the name and format of its backing file.
pub(super) async fn create(
    path: &Path,
    size_bytes: u64,
    base: Option<(&str, &str)>,
) -> Result<WholeFile, VolumeError> {
    let new_file = WholeFile::create(path)?;
    let file = new_file.file()?;
    grant_tool_access(&file)?;
    let size = size_bytes.to_string();
    let mut arguments = vec!["create", "-q", "-f", "qcow2"];
    if let Some((name, format)) = base {
        // `-u` skips opening the backing file, which is not needed because the size is given.
        arguments.extend(["-u", "-b", name, "-F", format]);
    }
    arguments.extend([STDOUT, &size]);
    run_qemu_img(&arguments, None, Some(&file)).await?;
    Ok(new_file)
}

/// Opens a volume's file, and parses and validates its header.
pub(super) async fn open(path: PathBuf) -> Result<(File, Qcow2), VolumeError> {
    let task = run_blocking(move || {
        let file = File::options().read(true).write(true).open(path)?;
        grant_tool_access(&file)?;
        let header = Qcow2::read(&read_range(&file, 0, HEAD_BYTES)?, file.metadata()?.len());
        Ok((file, header))
    });
    let (file, header) = task.await?;
    Ok((file, header?))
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

/// Moves a new file to `path` and creates its backing link. Does nothing if `path` exists, because a guest
/// may already have written to that file.
pub(super) fn publish(
    new_file: WholeFile,
    path: &Path,
    link: &Path,
    target: Option<&Path>,
) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    remove_if_exists(link)?;
    if let Some(target) = target {
        symlink(target, link)?;
    }
    new_file.finish()
}

/// The table of a volume's snapshots, as `qemu-img` prints it.
pub(super) async fn snapshot_table(file: &File) -> Result<String, VolumeError> {
    let mut output = File::from(memfd_create("snapshots", MemfdFlags::CLOEXEC).map_err(io::Error::from)?);
    run_qemu_img(&["snapshot", "-l", "-U", &stdin_as("qcow2")], Some(file), Some(&output)).await?;
    io::Seek::rewind(&mut output)?;
    Ok(io::read_to_string(output)?)
}
