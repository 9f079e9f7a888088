//! Errors and warnings of a zone file import.

use super::{FILE_BYTES_MAX, FILE_RECORDS_MAX};
use crate::{Name, present::field::Reason};

/// Maximum number of notes listed per file. Further notes are only counted.
const NOTES_MAX: usize = 50;

/// An error from parsing a zone file. Line numbers start at 1.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// The file exceeds the size limit.
    #[error("the zone file has {found} bytes; expected at most {FILE_BYTES_MAX}")]
    TooLarge {
        /// The size in bytes.
        found: usize,
    },
    /// The file is binary or in another format.
    #[error("the file {reason}")]
    NotText {
        /// A description of the detected format.
        reason: &'static str,
    },
    /// The file has too many records.
    #[error("line {line}: more than {FILE_RECORDS_MAX} records, which is the limit")]
    TooMany {
        /// The line number.
        line: usize,
    },
    /// The file has a syntax error.
    #[error("line {line}: {reason}")]
    Syntax {
        /// The line number.
        line: usize,
        /// The problem and the expected syntax.
        reason: String,
    },
    /// The file's SOA belongs to a different zone.
    #[error("line {line}: the file is for zone {found}, not {zone}")]
    OtherZone {
        /// The line number.
        line: usize,
        /// The owner of the file's SOA.
        found: Name,
        /// The zone being imported.
        zone: Name,
    },
    /// A record's data is invalid for its type.
    #[error("line {line}: {owner} {rtype}: {reason}; expected {accepted}")]
    Data {
        /// The line number.
        line: usize,
        /// The record's owner.
        owner: Name,
        /// The type's name.
        rtype: String,
        /// The reason why the data is invalid.
        reason: Reason,
        /// A description of the expected syntax.
        accepted: &'static str,
    },
    /// An `$INCLUDE` names a file that the caller did not supply. The server never opens files itself.
    #[error(
        "line {line}: $INCLUDE {name}: the file is not in the request; use photon dns zone import, or inline its contents"
    )]
    NotIncluded {
        /// The line number.
        line: usize,
        /// The file name in the directive.
        name: String,
    },
    /// An included file has an error.
    #[error("{name}: {error}")]
    Inside {
        /// The name of the included file.
        name: String,
        /// The error in that file.
        error: Box<FileError>,
    },
}

/// A warning about input that was skipped or reinterpreted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FileNote {
    /// An out-of-zone record was skipped, as other name servers do.
    #[error("line {line}: {owner} is outside the zone and was skipped")]
    OutOfZone {
        /// The line number.
        line: usize,
        /// The record's owner.
        owner: Name,
    },
    /// The zone name lacks its trailing dot, as in Cloudflare's exports.
    #[error("line {line}: {zone} has no final dot and was read as the zone apex")]
    NoDot {
        /// The line number.
        line: usize,
        /// The zone.
        zone: Name,
    },
    /// An owner ends in `.@`, as in GoDaddy's exports.
    #[error("line {line}: {owner}: '@' means the zone apex only on its own; remove the '.@'")]
    AtSign {
        /// The line number.
        line: usize,
        /// The record's owner.
        owner: Name,
    },
    /// An owner starts with `\052`, Route 53's octal escape for a wildcard.
    #[error("line {line}: {owner}: \\052 is the digit 4 in a zone file; if a wildcard is meant, write *")]
    Octal {
        /// The line number.
        line: usize,
        /// The record's owner.
        owner: Name,
    },
    /// A Windows-specific WINS record was skipped.
    #[error("line {line}: a WINS record was skipped; only Windows DNS supports it")]
    Wins {
        /// The line number.
        line: usize,
    },
    /// Cloudflare's "automatic" TTL of 1 was replaced with 300 seconds.
    #[error("TTL 1 means automatic at Cloudflare and became 300 seconds; affected records: {records}")]
    AutomaticTtl {
        /// Number of affected records.
        records: usize,
    },
    /// Host names without a trailing dot were read as absolute, as GoDaddy's older exports require.
    #[error(
        "host names without a final dot were read as fully qualified, as usual in GoDaddy exports; affected records: \
         {records}"
    )]
    Undotted {
        /// Number of affected records.
        records: usize,
    },
    /// Further notes were omitted.
    #[error("{notes} more notes of this kind are not shown")]
    More {
        /// Number of omitted notes.
        notes: usize,
    },
}

/// Collects notes during parsing.
#[derive(Debug, Default)]
pub(super) struct Notes {
    notes: Vec<FileNote>,
    omitted: usize,
    pub(super) automatic_ttls: usize,
    pub(super) undotted: usize,
}

impl Notes {
    pub(super) fn add(&mut self, note: FileNote) {
        if self.notes.len() < NOTES_MAX {
            self.notes.push(note);
        } else {
            self.omitted += 1;
        }
    }

    pub(super) fn finish(self) -> Vec<FileNote> {
        let Notes { mut notes, omitted, automatic_ttls, undotted } = self;
        notes.extend((automatic_ttls > 0).then_some(FileNote::AutomaticTtl { records: automatic_ttls }));
        notes.extend((undotted > 0).then_some(FileNote::Undotted { records: undotted }));
        notes.extend((omitted > 0).then_some(FileNote::More { notes: omitted }));
        notes
    }
}
