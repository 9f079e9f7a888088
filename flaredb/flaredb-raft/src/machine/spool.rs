//! Buffers an incoming snapshot on disk until the state machine installs it.
//!
//! A snapshot replaces a replica's state only after it has arrived completely. Until then its chunks are
//! stored in a file, each with its length and checksum. The file is deleted when its owner is dropped; files
//! left by a crash are removed at the next start.
//!
//! Before any of the old state is deleted, the file is [`Sealed`]: it is synced together with its log
//! position and renamed so that the next start finds it. Otherwise a crash during the installation would lose
//! the state permanently, because the log may already be purged.

use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Read, Seek as _, SeekFrom, Write as _},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use prost::Message as _;

use crate::{
    codec::{HostState, invalid},
    proto::v1,
    state_machine::StateMachine,
    types::position,
};

/// Maximum accepted chunk size. A state machine may exceed the requested size by one record.
pub(crate) const CHUNK_BYTES_MAX: usize = 24 << 20;
/// Set in the length of a chunk that is stored as a Zstandard frame.
const COMPRESSED: u32 = 1 << 31;
const SEALED_SUFFIX: &str = ".sealed";
/// Size of a sealed file's trailer: the length and checksum of the encoded position that precedes it.
const TRAILER_BYTES: u64 = 8;

/// A file that is deleted on drop.
#[derive(Debug)]
struct TempFile(Option<PathBuf>);

impl TempFile {
    fn path(&self) -> io::Result<&Path> {
        self.0.as_deref().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            remove(path);
        }
    }
}

fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        tracing::warn!(path = %path.display(), %error, "a spooled snapshot could not be removed");
    }
}

/// A spool that is being filled.
#[derive(Debug)]
pub(crate) struct SpoolWriter {
    file: BufWriter<File>,
    temp_file: TempFile,
}

impl SpoolWriter {
    pub(crate) fn create(path: PathBuf) -> io::Result<Self> {
        let file = BufWriter::new(File::create(&path)?);
        Ok(Self { file, temp_file: TempFile(Some(path)) })
    }

    pub(crate) fn write(&mut self, chunk: &Bytes, is_compressed: bool) -> io::Result<()> {
        let length = u32::try_from(chunk.len()).map_err(io::Error::other)?;
        let flags = if is_compressed { COMPRESSED } else { 0 };
        self.file.write_all(&(length | flags).to_le_bytes())?;
        self.file.write_all(&crc32fast::hash(chunk).to_le_bytes())?;
        self.file.write_all(chunk)
    }

    pub(crate) fn finish(mut self) -> io::Result<Spool> {
        let bytes = self.file.stream_position()?;
        self.file.flush()?;
        Ok(Spool { temp_file: self.temp_file, bytes })
    }
}

/// A complete spool.
#[derive(Debug)]
pub(crate) struct Spool {
    temp_file: TempFile,
    bytes: u64,
}

impl Spool {
    /// Makes the spool durable until it is installed. May be retried after a `StorageFull` error.
    pub(crate) fn seal(&mut self, region_id: u64, state: &HostState) -> io::Result<Sealed> {
        let path = self.temp_file.path()?.to_owned();
        let dir = path.parent().ok_or_else(|| invalid("the spool path has no parent directory"))?;
        let mut file = File::options().write(true).open(&path)?;
        file.set_len(self.bytes)?;
        file.seek(SeekFrom::End(0))?;
        let position = v1::HostState::from(state).encode_to_vec();
        let length = u32::try_from(position.len()).map_err(io::Error::other)?;
        let footer =
            [&position[..], &length.to_le_bytes(), &crc32fast::hash(&position).to_le_bytes()].concat();
        file.write_all(&footer)?;
        let destination = sealed_path(dir, region_id);
        // Erase the error kind: a failed sync must never be retried, even on a full disk.
        file.sync_all().and_then(|()| fs::rename(&path, &destination)).map_err(io::Error::other)?;
        self.temp_file.0 = None;
        File::open(dir)?.sync_all().map_err(io::Error::other)?;
        Ok(Sealed { path: destination, bytes: self.bytes, state: state.clone() })
    }
}

fn sealed_path(dir: &Path, region_id: u64) -> PathBuf {
    dir.join(format!("region-{region_id}{SEALED_SUFFIX}"))
}

/// A complete spool that outlives the process.
#[derive(Debug)]
pub(crate) struct Sealed {
    path: PathBuf,
    /// Total size of the chunks, including their headers.
    bytes: u64,
    state: HostState,
}

impl Sealed {
    /// Finds the snapshot that a previous process was installing, if any.
    pub(crate) fn find(dir: &Path, region_id: u64) -> io::Result<Option<Self>> {
        let path = sealed_path(dir, region_id);
        let mut file = match File::open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            result => result?,
        };
        let damaged = || invalid("a sealed snapshot has a missing or corrupt log position");
        let length = file.metadata()?.len();
        let trailer_offset = length.checked_sub(TRAILER_BYTES).ok_or_else(damaged)?;
        file.seek(SeekFrom::Start(trailer_offset))?;
        let position_bytes = read_u32_le(&mut file)?;
        let checksum = read_u32_le(&mut file)?;
        let bytes = trailer_offset.checked_sub(u64::from(position_bytes)).ok_or_else(damaged)?;
        file.seek(SeekFrom::Start(bytes))?;
        let mut position = Vec::new();
        file.take(u64::from(position_bytes)).read_to_end(&mut position)?;
        if crc32fast::hash(&position) != checksum {
            return Err(damaged());
        }
        let state = v1::HostState::decode(&position[..]).map_err(io::Error::other)?;
        Ok(Some(Self { path, bytes, state: HostState::try_from(state)? }))
    }

    /// Whether this snapshot is newer than the applied index `applied`.
    pub(crate) fn is_ahead_of(&self, applied: u64) -> bool {
        position(self.state.last_applied.as_ref()) > applied
    }

    /// Replaces the state machine's data. Blocks.
    pub(crate) fn install(&self, machine: &dyn StateMachine) -> io::Result<()> {
        let mut writer = machine.install()?;
        for chunk in self.chunks()? {
            writer.write(chunk?)?;
        }
        writer.finish(self.state.to_applied())
    }

    pub(crate) fn applied(&self) -> crate::Applied {
        self.state.to_applied()
    }

    /// The chunks in the order in which they were written.
    pub(crate) fn chunks(&self) -> io::Result<impl Iterator<Item = io::Result<Bytes>>> {
        let mut file = BufReader::new(File::open(&self.path)?.take(self.bytes));
        Ok(std::iter::from_fn(move || read_chunk(&mut file).transpose()))
    }

    /// Deletes the file. Call this only after the state machine has persisted the snapshot.
    pub(crate) fn delete(self) {
        remove(&self.path);
    }
}

fn read_u32_le(file: &mut impl Read) -> io::Result<u32> {
    let mut word = [0; 4];
    file.read_exact(&mut word)?;
    Ok(u32::from_le_bytes(word))
}

fn read_chunk(file: &mut impl Read) -> io::Result<Option<Bytes>> {
    let mut header = [0; 8];
    if file.read(&mut header[..1])? == 0 {
        return Ok(None);
    }
    file.read_exact(&mut header[1..])?;
    let [l0, l1, l2, l3, c0, c1, c2, c3] = header;
    let length_and_flags = u32::from_le_bytes([l0, l1, l2, l3]);
    let length = usize::try_from(length_and_flags & !COMPRESSED).unwrap_or(usize::MAX);
    if length > CHUNK_BYTES_MAX {
        return Err(invalid("a spooled chunk exceeds the maximum chunk size"));
    }
    let mut chunk = vec![0; length];
    file.read_exact(&mut chunk)?;
    match crc32fast::hash(&chunk) == u32::from_le_bytes([c0, c1, c2, c3]) {
        true if length_and_flags & COMPRESSED == 0 => Ok(Some(chunk.into())),
        true => Ok(Some(zstd::bulk::decompress(&chunk, decompressed_bytes(&chunk)?)?.into())),
        false => Err(invalid("a spooled chunk does not match its checksum")),
    }
}

/// Returns the size that a compressed chunk declares, if it is within the limit.
pub(crate) fn decompressed_bytes(frame: &[u8]) -> io::Result<usize> {
    let declared = zstd::zstd_safe::get_frame_content_size(frame).ok().flatten();
    let bytes = declared.and_then(|bytes| usize::try_from(bytes).ok());
    bytes
        .filter(|bytes| *bytes <= CHUNK_BYTES_MAX)
        .ok_or_else(|| invalid("a compressed chunk has no valid size"))
}

/// Creates the spool directory and removes any unsealed files left by a crash.
pub(crate) fn clean(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    for file in fs::read_dir(dir)? {
        let file = file?;
        if !file.file_name().to_string_lossy().ends_with(SEALED_SUFFIX) {
            fs::remove_file(file.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        journal::Journal,
        types::{CommittedLeaderId, LogId, StoredMembership},
    };

    /// Encodes a command in the journal's chunk format.
    fn chunk(command: &str) -> Bytes {
        let length = u32::try_from(command.len()).unwrap();
        [&length.to_be_bytes()[..], command.as_bytes()].concat().into()
    }

    fn spool(dir: &Path, commands: &[&str]) -> Spool {
        let mut writer = SpoolWriter::create(dir.join("spool")).unwrap();
        for command in commands {
            writer.write(&chunk(command), false).unwrap();
        }
        writer.finish().unwrap()
    }

    fn state_at(index: u64) -> HostState {
        let last_applied = Some(LogId::new(CommittedLeaderId { term: 3, node_id: 2 }, index));
        HostState { last_applied, membership: StoredMembership::default() }
    }

    #[test]
    fn spool_is_deleted_on_drop_unless_sealed() {
        let dir = tempfile::tempdir().unwrap();
        let files = || fs::read_dir(dir.path()).unwrap().count();
        drop(spool(dir.path(), &["one"]));
        assert_eq!(files(), 0);
        let sealed = spool(dir.path(), &["one"]).seal(7, &state_at(4)).unwrap();
        clean(dir.path()).unwrap();
        assert_eq!(files(), 1);
        sealed.delete();
        assert_eq!(files(), 0);
    }

    #[test]
    fn sealed_spool_is_found_and_installed() {
        let dir = tempfile::tempdir().unwrap();
        drop(spool(dir.path(), &["one", "", "three"]).seal(7, &state_at(4)).unwrap());
        assert!(Sealed::find(dir.path(), 8).unwrap().is_none(), "the spool belongs to another region");
        let sealed = Sealed::find(dir.path(), 7).unwrap().unwrap();
        assert!(sealed.is_ahead_of(4) && !sealed.is_ahead_of(5));
        let journal = Journal::default();
        sealed.install(&journal).unwrap();
        assert_eq!(journal.commands(), ["one", "", "three"]);
        assert_eq!(journal.applied().unwrap(), state_at(4).to_applied());
    }

    #[test]
    fn flipped_bit_is_detected() {
        let dir = tempfile::tempdir().unwrap();
        let sealed = spool(dir.path(), &["one", "two"]).seal(7, &state_at(4)).unwrap();
        let original = fs::read(&sealed.path).unwrap();
        let flip = |offset: usize| {
            let mut bytes = original.clone();
            bytes[offset] ^= 1;
            fs::write(&sealed.path, bytes).unwrap();
        };
        flip(usize::try_from(sealed.bytes).unwrap() - 1);
        assert!(sealed.install(&Journal::default()).is_err());
        flip(usize::try_from(sealed.bytes).unwrap());
        assert!(Sealed::find(dir.path(), 7).is_err());
    }
}
