//! Reads an OVA in one pass: a tar archive with an OVF descriptor, the disks and an optional manifest of
//! checksums. Member names are only compared, and never used as paths.

use std::{
    cell::Cell,
    collections::BTreeMap,
    io::{self, Read},
};

use anyhow::{Context as _, Result, bail, ensure};
use ring::digest::{Algorithm, Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256, SHA512};

use super::{
    archive::Sink,
    ovf::{self, DiskFiles},
    proxmox::percent_decode,
};

const MEMBERS_MAX: usize = 1_000;
/// The size limit for the descriptor and the manifest.
const TEXT_BYTES_MAX: u64 = 4 << 20;
/// The size limit for a member's headers, which the tar reader holds in memory.
const HEADER_BYTES_MAX: u64 = 1 << 20;
const NO_DESCRIPTOR: &str = "the archive does not start with an OVF descriptor; pack the .ovf file first. \
    Backups of containers cannot be imported";

/// Lowercase hexadecimal digests by file name. A digest's length identifies its algorithm.
type Manifest = BTreeMap<String, String>;

/// A reader that fails once it has used up an allowance.
struct Limited<'a> {
    input: &'a mut dyn Read,
    allowance: &'a Cell<u64>,
}

impl Read for Limited<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        let rest = self.allowance.get().checked_sub(count as u64);
        self.allowance.set(rest.ok_or_else(|| io::Error::other("a header is too large"))?);
        Ok(count)
    }
}

pub(super) fn read(input: &mut dyn Read, sink: &mut Sink) -> Result<()> {
    let allowance = Cell::new(HEADER_BYTES_MAX);
    let mut archive = tar::Archive::new(Limited { input, allowance: &allowance });
    let mut pending: Option<DiskFiles> = None;
    let mut manifest = Manifest::new();
    let mut digests = BTreeMap::new();
    for (index, member) in archive.entries()?.enumerate() {
        let mut member = member.context("the file is truncated or damaged")?;
        let name = String::from_utf8_lossy(&member.path_bytes()).trim_start_matches("./").to_owned();
        let size = member.size();
        ensure!(pending.is_some() || (size <= TEXT_BYTES_MAX && index < MEMBERS_MAX), NO_DESCRIPTOR);
        ensure!(index < MEMBERS_MAX, "the archive has more than {MEMBERS_MAX} members");
        // The tar of macOS stores a file's attributes as `._NAME`.
        let has_suffix =
            |suffix: &str| name.to_ascii_lowercase().ends_with(suffix) && !name.starts_with("._");
        let is_descriptor = pending.is_none() && has_suffix(".ovf");
        let is_manifest = has_suffix(".mf");
        let disk = pending.as_mut().and_then(|files| take_disk(files, &name));
        let is_verified = is_descriptor || disk.is_some();
        if !is_verified && !is_manifest && member.header().entry_type().is_gnu_sparse() {
            // Reading would expand its holes, which can have any size. The tar reader skips the stored data,
            // whose size is in the header unless an attribute overrides it.
            ensure!(member.pax_extensions()?.is_none(), "the OVA is damaged: {name:?} mixes two tar formats");
            allowance.set(HEADER_BYTES_MAX.saturating_add(member.header().entry_size()?));
            continue;
        }
        let mut hashers = if is_verified { hashers(manifest.get(&name)) } else { Vec::new() };
        let mut text = Vec::new();
        allowance.set(u64::MAX);
        let found = copy(&mut member, &mut |offset, data| {
            hashers.iter_mut().for_each(|hasher| hasher.update(data));
            if is_descriptor || is_manifest {
                ensure!(size <= TEXT_BYTES_MAX, "{name:?} is larger than 4 MiB");
                text.extend_from_slice(data);
            }
            disk.map_or(Ok(()), |disk| sink.write(disk, offset, data))
        })?;
        allowance.set(HEADER_BYTES_MAX);
        ensure!(found == size, "the file is truncated: {name:?} has {found} of its {size} bytes");
        if is_descriptor {
            let (guest, files) = ovf::parse(&String::from_utf8_lossy(&text))?;
            sink.describe(guest)?;
            pending = Some(files);
        } else if is_manifest {
            manifest = parse_manifest(&String::from_utf8_lossy(&text));
        }
        if is_verified {
            digests.insert(name, hashers.into_iter().map(finish_hex).collect::<Vec<_>>());
        }
    }
    if let Some(name) = pending.context(NO_DESCRIPTOR)?.keys().next() {
        bail!("the file is truncated or packed in the wrong order: {name:?} does not follow the descriptor");
    }
    for (name, actual) in &digests {
        let is_intact = manifest.get(name).is_none_or(|expected| actual.contains(expected));
        ensure!(is_intact, "the OVA is damaged: {name:?} does not match the checksum in the manifest");
    }
    Ok(())
}

/// Removes the disk that a member holds. References are URLs, but not every exporter escapes them.
fn take_disk(files: &mut DiskFiles, name: &str) -> Option<u32> {
    let reference = files.keys().find(|file| *file == name || percent_decode(file) == name)?.clone();
    files.remove(&reference)
}

/// Passes each piece of a member to `consume` with its offset, and returns the total length.
fn copy(member: &mut dyn Read, consume: &mut dyn FnMut(u64, &[u8]) -> Result<()>) -> Result<u64> {
    let mut buffer = vec![0; 64 << 10];
    let mut offset = 0;
    loop {
        let count = member.read(&mut buffer)?;
        if count == 0 {
            return Ok(offset);
        }
        consume(offset, &buffer[..count])?;
        offset += count as u64;
    }
}

/// Starts the digest that the manifest expects, or all of them, because the manifest may come last.
fn hashers(expected: Option<&String>) -> Vec<Context> {
    let is_needed =
        |algorithm: &&Algorithm| expected.is_none_or(|hex| hex.len() == 2 * algorithm.output_len());
    [&SHA1_FOR_LEGACY_USE_ONLY, &SHA256, &SHA512].into_iter().filter(is_needed).map(Context::new).collect()
}

fn finish_hex(hasher: Context) -> String {
    hasher.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Parses lines such as VMware's `SHA256(NAME)= DIGEST` and VirtualBox's `SHA1 (NAME) = DIGEST`.
fn parse_manifest(text: &str) -> Manifest {
    let parse_line = |line: &str| {
        let (_algorithm, rest) = line.split_once('(')?;
        let (name, digest) = rest.rsplit_once(')')?;
        let digest = digest.trim_matches([' ', '=']).to_ascii_lowercase();
        Some((name.trim_start_matches("./").to_owned(), digest))
    };
    text.lines().filter_map(parse_line).collect()
}
