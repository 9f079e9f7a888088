//! Errors and warnings of a zone file import.

use super::{FILE_BYTES_MAX, FILE_RECORDS_MAX};
use crate::{Name, present::field::Reason};

/// Notes of one file; of the others it is told how many there are.
const NOTES_MAX: usize = 50;

/// Why a text is no zone file. Lines count from 1.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// It is too large to be read.
    #[error("the zone file has {found} bytes; expected at most {FILE_BYTES_MAX}")]
    TooLarge {
        /// Bytes.
        found: usize,
    },
    /// It is something else.
    #[error("the file {reason}")]
    NotText {
        /// What it is.
        reason: &'static str,
    },
    /// It has too many records.
    #[error("line {line}: more than {FILE_RECORDS_MAX} records, which is the limit")]
    TooMany {
        /// Where.
        line: usize,
    },
    /// It cannot be read on from here.
    #[error("line {line}: {reason}")]
    Syntax {
        /// Where.
        line: usize,
        /// What is wrong, and what would be accepted.
        reason: String,
    },
    /// Somebody took the wrong file, or typed another name.
    #[error("line {line}: the file is for zone {found}, not {zone}")]
    OtherZone {
        /// Where.
        line: usize,
        /// The zone whose start of authority is there.
        found: Name,
        /// The zone that it was to be of.
        zone: Name,
    },
    /// The data is not of its type.
    #[error("line {line}: {owner} {rtype}: {reason}; expected {accepted}")]
    Data {
        /// Where.
        line: usize,
        /// The record's owner.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// What is wrong with it.
        reason: Reason,
        /// What would be right.
        accepted: &'static str,
    },
    /// The server opens no files.
    #[error(
        "line {line}: $INCLUDE {name}: the file is not in the request; use photon dns zone import, or inline its contents"
    )]
    NotIncluded {
        /// Where.
        line: usize,
        /// The file, as it is called there.
        name: String,
    },
    /// Something is wrong in a file that was included.
    #[error("{name}: {error}")]
    Inside {
        /// The file.
        name: String,
        /// What is wrong there.
        error: Box<FileError>,
    },
}

/// Something that was left out, or read otherwise than it is written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileNote {
    /// Other servers leave such data out as well.
    #[error("line {line}: {owner} is outside the zone and was skipped")]
    OutOfZone {
        /// Where.
        line: usize,
        /// The record's owner.
        owner: Name,
    },
    /// As in Cloudflare's exports.
    #[error("line {line}: {zone} has no final dot and was read as the zone apex")]
    NoDot {
        /// Where.
        line: usize,
        /// The zone.
        zone: Name,
    },
    /// As in GoDaddy's exports.
    #[error("line {line}: {owner}: '@' means the zone apex only on its own; remove the '.@'")]
    AtSign {
        /// Where.
        line: usize,
        /// The record's owner.
        owner: Name,
    },
    /// As Route 53 writes a wildcard.
    #[error("line {line}: {owner}: \\052 is the digit 4 in a zone file; if a wildcard is meant, write *")]
    Octal {
        /// Where.
        line: usize,
        /// The record's owner.
        owner: Name,
    },
    /// Only servers of Windows know it.
    #[error("line {line}: a WINS record was skipped; only Windows DNS supports it")]
    Wins {
        /// Where.
        line: usize,
    },
    /// Cloudflare's "automatic".
    #[error("TTL 1 means automatic at Cloudflare and became 300 seconds; affected records: {records}")]
    AutomaticTtl {
        /// How many.
        records: usize,
    },
    /// As in GoDaddy's older exports.
    #[error(
        "host names without a final dot were read as fully qualified, as usual in GoDaddy exports; affected records: \
         {records}"
    )]
    Undotted {
        /// How many.
        records: usize,
    },
    /// There are too many notes.
    #[error("{notes} more notes of this kind are not shown")]
    More {
        /// How many.
        notes: usize,
    },
}

/// Notes as they are made.
#[derive(Debug, Default)]
pub(super) struct Notes {
    notes: Vec<FileNote>,
    more: usize,
    pub(super) automatic_ttls: usize,
    pub(super) undotted: usize,
}

impl Notes {
    pub(super) fn add(&mut self, note: FileNote) {
        if self.notes.len() < NOTES_MAX {
            self.notes.push(note);
        } else {
            self.more += 1;
        }
    }

    pub(super) fn finish(self) -> Vec<FileNote> {
        let Notes { mut notes, more, automatic_ttls, undotted } = self;
        notes.extend((automatic_ttls > 0).then_some(FileNote::AutomaticTtl { records: automatic_ttls }));
        notes.extend((undotted > 0).then_some(FileNote::Undotted { records: undotted }));
        notes.extend((more > 0).then_some(FileNote::More { notes: more }));
        notes
    }
}
