//! A local checkpoint of the served zones, so that a restart can answer before the metadata store is
//! reachable.
//!
//! The checkpoint is only a cache, and the first listing of the store supersedes it. A torn or corrupt file,
//! or one in another format version, is rejected as a whole. A new file is synced and then atomically renamed
//! over the old one.
//!
//! Format, with big-endian integers:
//! - header: magic, revision (`u64`), write time in Unix ms (`i64`), zone count (`u32`)
//! - each zone: its record as JSON (`u32` length), version (`u64`), record set count (`u32`)
//! - each record set: owner in wire format (`u8` length), type (`u16`), TTL (`u32`), record count (`u16`),
//!   and each RDATA with a `u16` length
//! - trailer: the CRC-32 of all preceding bytes

use std::{
    fs::{self, File},
    io::{self, BufWriter},
    path::{Path, PathBuf},
};

use flashdns_core::{Name, NameError, RrSet};
use metadata_store::Version;
use serde::{Deserialize, Serialize};

use crate::{
    metadata::{records::ZoneRecord, settings::Settings},
    served_zones::ZoneVersion,
};

const MAGIC: &[u8; 8] = b"FDNSCKP1";
const FILE_NAME: &str = "zones.checkpoint";

/// Larger files are rejected as corrupt.
const FILE_BYTES_MAX: u64 = 8 << 30;

/// A record set from a checkpoint, in wire format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SavedRrSet {
    pub(crate) owner: Vec<u8>,
    pub(crate) rtype: u16,
    pub(crate) ttl: u32,
    pub(crate) data: Vec<Box<[u8]>>,
}

impl SavedRrSet {
    pub(crate) fn into_rrset(self) -> Result<RrSet, NameError> {
        let SavedRrSet { owner, rtype, ttl, data } = self;
        Ok(RrSet { owner: Name::from_wire(&owner)?, rtype, ttl, data })
    }
}

/// One zone of a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SavedZone {
    pub(crate) record: ZoneRecord,
    pub(crate) version: Version,
    pub(crate) sets: Vec<SavedRrSet>,
    /// With DNSSEC, `sets` include the signatures.
    pub(crate) settings: Settings,
}

/// The JSON of a zone. Older releases ignore the settings.
#[derive(Serialize, Deserialize)]
struct ZoneHeader {
    #[serde(flatten)]
    record: ZoneRecord,
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    settings: Settings,
}

/// A decoded checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    pub(crate) revision: Version,
    pub(crate) written_unix_ms: i64,
    pub(crate) zones: Vec<SavedZone>,
}

/// An error from reading or writing a checkpoint. If reading fails, the process starts without one.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CheckpointError {
    /// The file cannot be read or written.
    #[error("{path}", path = path.display())]
    Io {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The file is corrupt or has an unsupported format.
    #[error("{path}: {what}; delete it and it will be recreated", path = path.display())]
    Damaged { path: PathBuf, what: &'static str },
}

/// Loads and saves this process's checkpoint file.
#[derive(Debug, Clone)]
pub(crate) struct CheckpointStore {
    path: PathBuf,
}

impl CheckpointStore {
    /// Opens the store in `data_dir`, creating the directory if needed.
    pub(crate) fn open(data_dir: &Path) -> Result<CheckpointStore, CheckpointError> {
        let checkpoints = CheckpointStore { path: data_dir.join(FILE_NAME) };
        fs::create_dir_all(data_dir).map_err(|source| checkpoints.io(source))?;
        Ok(checkpoints)
    }

    /// The last checkpoint, if there is one.
    pub(crate) fn load(&self) -> Result<Option<Checkpoint>, CheckpointError> {
        let size = match fs::metadata(&self.path) {
            Ok(metadata) => metadata.len(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(self.io(source)),
        };
        if size > FILE_BYTES_MAX {
            return Err(self.damaged("too large"));
        }
        let bytes = fs::read(&self.path).map_err(|source| self.io(source))?;
        decode(&bytes).map(Some).map_err(|reason| self.damaged(reason))
    }

    /// Replaces the checkpoint with `zones`, as of store revision `revision`.
    pub(crate) fn save_zones(
        &self,
        revision: Version,
        written_unix_ms: i64,
        zones: &[ZoneVersion],
    ) -> Result<(), CheckpointError> {
        self.save(|writer| {
            writer.head(revision, written_unix_ms, zones.len())?;
            for ZoneVersion { record, version, zone, settings } in zones {
                writer.zone(record, settings, *version, zone.rrset_count())?;
                for set in zone.rrsets() {
                    let RrSet { owner, rtype, ttl, data } = &set;
                    writer.set(owner.as_wire(), *rtype, *ttl, data.iter().map(|data| &**data))?;
                }
            }
            Ok(())
        })
    }

    /// Writes a temporary file with `fill` and renames it over the checkpoint.
    fn save(
        &self,
        fill: impl FnOnce(&mut Writer<BufWriter<File>>) -> io::Result<()>,
    ) -> Result<(), CheckpointError> {
        let temp_path = self.path.with_extension("new");
        self.write(&temp_path, fill).map_err(|source| CheckpointError::Io { path: temp_path, source })
    }

    fn write(
        &self,
        temp_path: &Path,
        fill: impl FnOnce(&mut Writer<BufWriter<File>>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut writer = Writer {
            inner: BufWriter::with_capacity(1 << 18, File::create(temp_path)?),
            crc: crc32fast::Hasher::new(),
        };
        fill(&mut writer)?;
        let file = writer.finish()?.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.sync_all()?;
        fs::rename(temp_path, &self.path)?;
        // The rename is durable only after the directory is synced.
        self.path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
    }

    fn io(&self, source: io::Error) -> CheckpointError {
        CheckpointError::Io { path: self.path.clone(), source }
    }

    fn damaged(&self, reason: &'static str) -> CheckpointError {
        CheckpointError::Damaged { path: self.path.clone(), what: reason }
    }
}

/// Writes the checkpoint format and computes its checksum.
#[derive(Debug)]
pub(crate) struct Writer<W> {
    inner: W,
    crc: crc32fast::Hasher,
}

impl<W: io::Write> Writer<W> {
    pub(crate) fn head(&mut self, revision: Version, written_unix_ms: i64, zones: usize) -> io::Result<()> {
        self.bytes(MAGIC)?;
        self.bytes(&revision.0.to_be_bytes())?;
        self.bytes(&written_unix_ms.to_be_bytes())?;
        self.bytes(&length::<u32>(zones)?.to_be_bytes())
    }

    /// Writes a zone header. Exactly `sets` calls to [`Writer::set`] must follow.
    pub(crate) fn zone(
        &mut self,
        record: &ZoneRecord,
        settings: &Settings,
        version: Version,
        sets: usize,
    ) -> io::Result<()> {
        let json = serde_json::to_vec(&ZoneHeader { record: record.clone(), settings: settings.clone() })?;
        self.bytes(&length::<u32>(json.len())?.to_be_bytes())?;
        self.bytes(&json)?;
        self.bytes(&version.0.to_be_bytes())?;
        self.bytes(&length::<u32>(sets)?.to_be_bytes())
    }

    /// Writes one record set of the current zone.
    pub(crate) fn set<'a>(
        &mut self,
        owner: &[u8],
        rtype: u16,
        ttl: u32,
        data: impl ExactSizeIterator<Item = &'a [u8]>,
    ) -> io::Result<()> {
        self.bytes(&length::<u8>(owner.len())?.to_be_bytes())?;
        self.bytes(owner)?;
        self.bytes(&rtype.to_be_bytes())?;
        self.bytes(&ttl.to_be_bytes())?;
        self.bytes(&length::<u16>(data.len())?.to_be_bytes())?;
        for record in data {
            self.bytes(&length::<u16>(record.len())?.to_be_bytes())?;
            self.bytes(record)?;
        }
        Ok(())
    }

    fn finish(mut self) -> io::Result<W> {
        self.inner.write_all(&self.crc.finalize().to_be_bytes())?;
        Ok(self.inner)
    }

    fn bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.crc.update(bytes);
        self.inner.write_all(bytes)
    }
}

fn length<T: TryFrom<usize>>(length: usize) -> io::Result<T> {
    T::try_from(length).map_err(|_too_long| io::Error::from(io::ErrorKind::InvalidInput))
}

fn decode(file: &[u8]) -> Result<Checkpoint, &'static str> {
    let (body, checksum) = file.split_last_chunk::<4>().ok_or("truncated")?;
    if !body.starts_with(MAGIC) {
        return Err("unsupported checkpoint version");
    }
    if crc32fast::hash(body) != u32::from_be_bytes(*checksum) {
        return Err("checksum mismatch");
    }
    // The checksum matched, but lengths are still checked.
    let mut reader = Reader(&body[MAGIC.len()..]);
    let checkpoint = reader.checkpoint().ok_or("inconsistent lengths")?;
    if reader.0.is_empty() { Ok(checkpoint) } else { Err("inconsistent lengths") }
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn checkpoint(&mut self) -> Option<Checkpoint> {
        let revision = Version(u64::from_be_bytes(self.array()?));
        let written_unix_ms = i64::from_be_bytes(self.array()?);
        let count = u32::from_be_bytes(self.array()?);
        let zones = (0..count).map(|_| self.zone()).collect::<Option<Vec<SavedZone>>>()?;
        Some(Checkpoint { revision, written_unix_ms, zones })
    }

    fn zone(&mut self) -> Option<SavedZone> {
        let length = u32::from_be_bytes(self.array()?);
        let json = self.take(usize::try_from(length).ok()?)?;
        let ZoneHeader { record, settings } = serde_json::from_slice(json).ok()?;
        let version = Version(u64::from_be_bytes(self.array()?));
        let count = u32::from_be_bytes(self.array()?);
        let sets = (0..count).map(|_| self.set()).collect::<Option<Vec<SavedRrSet>>>()?;
        Some(SavedZone { record, version, sets, settings })
    }

    fn set(&mut self) -> Option<SavedRrSet> {
        let [length] = self.array()?;
        let owner = self.take(usize::from(length))?.to_vec();
        let rtype = u16::from_be_bytes(self.array()?);
        let ttl = u32::from_be_bytes(self.array()?);
        let count = u16::from_be_bytes(self.array()?);
        let data = (0..count).map(|_| self.record()).collect::<Option<Vec<Box<[u8]>>>>()?;
        Some(SavedRrSet { owner, rtype, ttl, data })
    }

    fn record(&mut self) -> Option<Box<[u8]>> {
        let length = u16::from_be_bytes(self.array()?);
        self.take(usize::from(length)).map(Box::from)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*head)
    }

    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(head)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::records::{Id, SoaRecord};

    fn record() -> ZoneRecord {
        ZoneRecord {
            name: "example.".to_owned(),
            id: Id::random(),
            root: Id::random(),
            serial: 7,
            soa: SoaRecord {
                primary: "ns1.example.".to_owned(),
                mailbox: "hostmaster.example.".to_owned(),
                refresh_s: 1,
                retry_s: 2,
                expire_s: 3,
                minimum_s: 4,
                ttl_s: 5,
            },
            record_sets: 2,
            created_unix_ms: 1,
            change_seq: 1,
        }
    }

    fn sample_checkpoint() -> Checkpoint {
        let sets = vec![
            SavedRrSet {
                owner: b"\x07example\0".to_vec(),
                rtype: 2,
                ttl: 60,
                data: vec![b"\x01a\0".as_slice().into()],
            },
            SavedRrSet {
                owner: b"\x01w\x07example\0".to_vec(),
                rtype: 1,
                ttl: 0,
                data: vec![[1, 2, 3, 4].into(), [5; 4].into()],
            },
        ];
        let zone = SavedZone { record: record(), version: Version(9), sets, settings: Settings::default() };
        Checkpoint { revision: Version(12), written_unix_ms: 1_700_000_000_000, zones: vec![zone] }
    }

    fn save(checkpoints: &CheckpointStore, checkpoint: &Checkpoint) {
        let fill = |writer: &mut Writer<BufWriter<File>>| {
            writer.head(checkpoint.revision, checkpoint.written_unix_ms, checkpoint.zones.len())?;
            for zone in &checkpoint.zones {
                writer.zone(&zone.record, &zone.settings, zone.version, zone.sets.len())?;
                for set in &zone.sets {
                    writer.set(&set.owner, set.rtype, set.ttl, set.data.iter().map(|data| &**data))?;
                }
            }
            Ok(())
        };
        checkpoints.save(fill).unwrap();
    }

    #[test]
    fn checkpoint_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        let checkpoints = CheckpointStore::open(&dir.path().join("new/folder")).unwrap();
        assert_eq!(checkpoints.load().unwrap(), None);
        save(&checkpoints, &sample_checkpoint());
        save(&checkpoints, &sample_checkpoint());
        assert_eq!(
            checkpoints.load().unwrap().map(|checkpoint| checkpoint.zones[0].sets.clone()),
            Some(sample_checkpoint().zones[0].sets.clone())
        );
    }

    #[test]
    fn corruption_at_any_offset_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let checkpoints = CheckpointStore::open(dir.path()).unwrap();
        save(&checkpoints, &sample_checkpoint());
        let bytes = fs::read(&checkpoints.path).unwrap();
        for offset in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[offset] ^= 0x10;
            assert!(decode(&flipped).is_err(), "byte {offset}");
            assert!(decode(&bytes[..offset]).is_err(), "cut at {offset}");
        }
        assert!(decode(&bytes).is_ok());
    }
}
