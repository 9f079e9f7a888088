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
    files::{apart, part},
    headers::{HEAD_BYTES, Qcow2},
    tools::{QEMU_IMG, STDOUT, Tool, ToolError, lend, stdin_as},
};

/// How long a change may take.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A file that will be a volume. It goes on from `base`: what that is called, and its format.
pub(super) async fn create(
    path: &Path,
    size_bytes: u64,
    base: Option<(&str, &str)>,
) -> Result<WholeFile, VolumeError> {
    let whole = WholeFile::create(path)?;
    let file = whole.file()?;
    lend(&file)?;
    let size = size_bytes.to_string();
    let mut arguments = vec!["create", "-q", "-f", "qcow2"];
    if let Some((name, format)) = base {
        // Nobody looks at the other file, whose size is known.
        arguments.extend(["-u", "-b", name, "-F", format]);
    }
    arguments.extend([STDOUT, &size]);
    run(&arguments, None, Some(&file)).await?;
    Ok(whole)
}

/// The file of a volume, and what its header says.
pub(super) async fn open(path: PathBuf) -> Result<(File, Qcow2), VolumeError> {
    let opened = apart(move || {
        let file = File::options().read(true).write(true).open(path)?;
        lend(&file)?;
        let header = Qcow2::read(&part(&file, 0, HEAD_BYTES)?, file.metadata()?.len());
        Ok((file, header))
    });
    let (file, header) = opened.await?;
    Ok((file, header?))
}

/// Changes a file, and waits until the disk has all of it. The file's name comes behind the arguments, and then what else there is.
pub(super) async fn change(file: File, arguments: &[&str], last: Option<&str>) -> Result<(), VolumeError> {
    let name = stdin_as("qcow2");
    let arguments: Vec<&str> = arguments.iter().copied().chain([name.as_str()]).chain(last).collect();
    run(&arguments, Some(&file), None).await?;
    Ok(apart(move || file.sync_all()).await?)
}

async fn run(arguments: &[&str], input: Option<&File>, output: Option<&File>) -> Result<(), VolumeError> {
    let tool = Tool {
        program: QEMU_IMG,
        arguments,
        input,
        output,
        // With its snapshots, a file may be longer than its disk.
        output_bytes_max: u64::MAX,
        patience: TIMEOUT,
    };
    Ok(tool.run().await?)
}

/// Whether something failed because there is no snapshot of that name.
pub(super) fn is_unknown(error: &VolumeError) -> bool {
    let VolumeError::Tool(ToolError::Failed { words, .. }) = error else { return false };
    words.contains("snapshot not found") || words.contains("Failed to load snapshot")
}

/// What the copy of an image is: no disk that is kept as it is begins as qcow2 does.
pub(super) fn is_qcow2(copy: &Path) -> io::Result<bool> {
    Ok(part(&File::open(copy)?, 0, 4)? == b"QFI\xfb")
}

/// The copies of images that volumes go on from.
pub(super) fn bases(folder: &Path) -> io::Result<BTreeSet<Uuid>> {
    let mut bases = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "base") {
            let copy = fs::read_link(path)?;
            let id: Option<Uuid> =
                copy.parent().and_then(Path::file_name).and_then(|name| name.to_str()?.parse().ok());
            bases.extend(id);
        }
    }
    Ok(bases)
}

pub(super) fn remove(file: &Path) -> io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Gives a new file its name, unless somebody was first, whose guest may have written to theirs.
pub(super) fn name(whole: WholeFile, path: &Path, link: &Path, target: Option<&Path>) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    remove(link)?;
    if let Some(target) = target {
        symlink(target, link)?;
    }
    whole.finish()
}

/// The table of a volume's snapshots, as `qemu-img` prints it.
pub(super) async fn snapshots(file: &File) -> Result<String, VolumeError> {
    let mut printed = File::from(memfd_create("snapshots", MemfdFlags::CLOEXEC).map_err(io::Error::from)?);
    run(&["snapshot", "-l", "-U", &stdin_as("qcow2")], Some(file), Some(&printed)).await?;
    io::Seek::rewind(&mut printed)?;
    Ok(io::read_to_string(printed)?)
}
