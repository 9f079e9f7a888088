//! Whole zones as zone files (RFC 1035 §5).
//!
//! A file comes from a tenant: its size, its records and what it generates are bounded, and it opens no other file:
//! what it includes has to be given with it. What other name servers and providers write is read as they mean it; what
//! has no place in the zone is left out and told as a [`FileNote`]. Equal records are one record (RFC 2181 §5), and of
//! different TTLs in a record set the lowest holds (RFC 2181 §5.2).

mod diagnostics;
mod dialect;
mod head;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt,
};

pub use self::diagnostics::{FileError, FileNote};
use self::{
    diagnostics::Notes,
    dialect::Dialect,
    head::{Head, Kind},
};
use super::{
    data::{accepted, data_text, read},
    encoding::{other_format, text_of},
    field::{Reason, seconds},
    generate::{GENERATED_MAX, Range, fill},
    lexer::{Entries, Start, Token},
    naming::Naming,
    type_name,
};
use crate::{Name, RrSet, Zone, rdata, rtype};

/// Octets of a zone file, with all that it includes.
pub const FILE_BYTES_MAX: usize = 64 << 20;
/// Records of a zone file.
pub const FILE_RECORDS_MAX: usize = 2_000_000;

/// Files that include each other.
const DEPTH_MAX: usize = 8;

/// The TTL where nothing in the file says one.
const TTL_DEFAULT_S: u32 = 3600;

/// What Cloudflare's "automatic" TTL is; its exports have 1 for it.
const AUTOMATIC_TTL_S: u32 = 300;

/// The files that a zone file includes, by the name that it calls them.
pub type Included = BTreeMap<String, Vec<u8>>;

/// What a zone file holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneFile {
    /// Its record sets, in canonical order of owners, then by type; each owner and type once.
    pub sets: Vec<RrSet>,
    /// Records in them.
    pub records: usize,
    /// What was left out, or read otherwise than it is written.
    pub notes: Vec<FileNote>,
}

/// Reads the zone file of the zone called `zone`, which is also what relative names are below at first.
///
/// Whether its records make a zone is [`validate`](crate::validate)'s to say.
///
/// # Errors
/// [`FileError`], for the first thing that is wrong.
pub fn parse_file(file: impl AsRef<[u8]>, zone: &Name) -> Result<ZoneFile, FileError> {
    parse_files(file.as_ref(), &Included::new(), zone)
}

/// As [`parse_file`], for a file that includes others.
///
/// # Errors
/// As [`parse_file`].
pub fn parse_files(file: &[u8], included: &Included, zone: &Name) -> Result<ZoneFile, FileError> {
    parse_files_within(file, included, zone, usize::MAX)
}

/// As [`parse_files`], with a bound on memory and time. `bytes_max` covers the records in memory, and the text
/// that each `$INCLUDE` and `$GENERATE` expands to.
///
/// # Errors
/// As [`parse_file`], or for the line that exceeds the bound.
pub fn parse_files_within(
    file: &[u8],
    included: &Included,
    zone: &Name,
    bytes_max: usize,
) -> Result<ZoneFile, FileError> {
    let found = included.values().map(Vec::len).sum::<usize>() + file.len();
    if found > FILE_BYTES_MAX {
        return Err(FileError::TooLarge { found });
    }
    let mut reader = Reader::new(zone, included, bytes_max);
    reader.file(file)?;
    Ok(reader.finish())
}

/// A record set under way.
#[derive(Debug)]
struct PendingSet {
    owner: Name,
    rtype: u16,
    ttl: u32,
    /// In the order of the file.
    data: Vec<Box<[u8]>>,
}

#[derive(Debug)]
struct Reader<'a> {
    zone: &'a Name,
    /// The zone's name written inside the zone without its final dot.
    doubled: Option<Name>,
    included: &'a Included,
    depth: usize,
    origin: Name,
    owner: Option<Name>,
    /// Of `$TTL`, or of a start of authority that has none itself.
    ttl_default: Option<u32>,
    ttl_last: Option<u32>,
    dialect: Dialect,
    pending_sets: Vec<PendingSet>,
    /// Where in `pending_sets` the set of an owner, in lower case, and a type is.
    places: HashMap<(Box<[u8]>, u16), usize>,
    records: usize,
    generated: u64,
    bytes_left: usize,
    notes: Notes,
}

impl<'a> Reader<'a> {
    fn new(zone: &'a Name, included: &'a Included, bytes_left: usize) -> Reader<'a> {
        let doubled = zone.as_wire().split_last().map(|(_, labels)| [labels, zone.as_wire()].concat());
        Reader {
            zone,
            doubled: doubled.and_then(|wire| Name::from_wire(&wire).ok()).filter(|_| !zone.is_root()),
            included,
            depth: 0,
            origin: zone.clone(),
            owner: None,
            ttl_default: None,
            ttl_last: None,
            dialect: Dialect::default(),
            pending_sets: Vec::new(),
            places: HashMap::new(),
            records: 0,
            generated: 0,
            bytes_left,
            notes: Notes::default(),
        }
    }

    fn charge(&mut self, line: usize, bytes: usize) -> Result<(), FileError> {
        let left = self.bytes_left.checked_sub(bytes);
        self.bytes_left =
            left.ok_or_else(|| wrong(line, "the file expands to more bytes than the quota allows"))?;
        Ok(())
    }

    fn file(&mut self, file: &[u8]) -> Result<(), FileError> {
        let text = text_of(file).map_err(|reason| FileError::NotText { reason })?;
        if self.dialect == Dialect::Standard {
            self.dialect = Dialect::of(&text);
        }
        let read = self.entries(&text);
        read.map_err(|wrong| other_format(&text).map_or(wrong, |reason| FileError::NotText { reason }))
    }

    fn entries(&mut self, text: &[u8]) -> Result<(), FileError> {
        let (mut entries, mut words) = (Entries::new(text), Vec::new());
        while let Some(start) = entries.next(&mut words).map_err(|(line, reason)| wrong(line, reason))? {
            match words.split_first() {
                // Indented as well: there is no type that it could be.
                Some((first, rest)) if !first.quoted && first.text.starts_with(b"$") => {
                    self.directive(start, *first, rest)?;
                }
                _ => self.record(start, &words)?,
            }
        }
        Ok(())
    }

    fn directive(&mut self, start: Start, name: Token<'_>, words: &[Token<'_>]) -> Result<(), FileError> {
        let line = start.line;
        match words {
            [origin] if name.is("$ORIGIN") => self.origin = self.origin_of(line, *origin)?,
            [ttl] if name.is("$TTL") => {
                let wrong =
                    || wrong(line, format!("invalid TTL {:?}; expected $TTL 3600 or $TTL 1h", ttl.shown()));
                self.ttl_default = Some(seconds(ttl.text).ok_or_else(wrong)?);
            }
            [file, origin @ ..] if name.is("$INCLUDE") && origin.len() < 2 => {
                self.include(line, *file, origin.first().copied())?;
            }
            [range, template @ ..] if name.is("$GENERATE") => self.generate(start, *range, template)?,
            _ => {
                let accepted = "expected $ORIGIN NAME, $TTL TIME, $INCLUDE FILE and $GENERATE RANGE RECORD";
                return Err(wrong(line, format!("invalid directive {}; {accepted}", name.shown())));
            }
        }
        Ok(())
    }

    fn origin_of(&mut self, line: usize, word: Token<'_>) -> Result<Name, FileError> {
        let origin = Naming::File(&self.origin).name(word.text);
        let origin = origin.map_err(|error| wrong(line, error.to_string()))?;
        Ok(self.whole(line, origin))
    }

    /// The zone, where a name is that of the zone but for the final dot, and could not be meant otherwise.
    fn whole(&mut self, line: usize, name: Name) -> Name {
        if self.doubled.as_ref() != Some(&name) {
            return name;
        }
        self.notes.add(FileNote::NoDot { line, zone: self.zone.clone() });
        self.zone.clone()
    }

    /// Reads another file here; origin and owner are afterwards as they were.
    fn include(&mut self, line: usize, file: Token<'_>, origin: Option<Token<'_>>) -> Result<(), FileError> {
        let name = String::from_utf8_lossy(file.text).into_owned();
        let included = self.included;
        let Some(text) = included.get(&name) else { return Err(FileError::NotIncluded { line, name }) };
        if self.depth == DEPTH_MAX {
            return Err(wrong(line, "$INCLUDE is nested more than 8 deep"));
        }
        self.charge(line, text.len())?;
        let inside = origin.map(|origin| self.origin_of(line, origin)).transpose()?;
        let before = (self.origin.clone(), self.owner.clone());
        self.origin = inside.unwrap_or_else(|| self.origin.clone());
        self.depth += 1;
        self.file(text).map_err(|error| FileError::Inside { name, error: Box::new(error) })?;
        self.depth -= 1;
        (self.origin, self.owner) = before;
        Ok(())
    }

    fn generate(&mut self, start: Start, range: Token<'_>, template: &[Token<'_>]) -> Result<(), FileError> {
        let line = start.line;
        let range = Range::read(range).ok_or_else(|| {
            wrong(line, format!("invalid range {:?}; expected 1-100 or 0-255/2", range.shown()))
        })?;
        self.generated = self.generated.saturating_add(range.len());
        if self.generated > GENERATED_MAX {
            return Err(wrong(
                line,
                format!("$GENERATE produces more than {GENERATED_MAX} records, which is the limit"),
            ));
        }
        for number in range.numbers() {
            let mut filled = Vec::new();
            for word in template {
                let text = fill(word.text, number);
                let text =
                    text.ok_or_else(|| wrong(line, "$GENERATE supports only $ and ${OFFSET,WIDTH,BASE}"))?;
                self.charge(line, text.len().max(word.text.len()) + 1)?;
                filled.push(text);
            }
            let words: Vec<Token<'_>> =
                filled.iter().zip(template).map(|(text, word)| Token { text, quoted: word.quoted }).collect();
            self.record(start, &words)?;
        }
        Ok(())
    }

    fn record(&mut self, start: Start, words: &[Token<'_>]) -> Result<(), FileError> {
        let line = start.line;
        let mut words = words;
        if let Some((first, rest)) = words.split_first().filter(|_| !start.indented) {
            self.owner = Some(self.owner_of(line, *first)?);
            words = rest;
        }
        let Head { ttl, kind, data } = head::read(line, words)?;
        let rtype = match kind {
            Kind::Type(rtype) => rtype,
            Kind::Wins => {
                self.notes.add(FileNote::Wins { line });
                return Ok(());
            }
        };
        let owner = self.owner.clone();
        let mut owner = owner.ok_or_else(|| wrong(line, "the first record has no owner name"))?;
        if rtype == rtype::SOA {
            owner = self.whole(line, owner);
            self.owner = Some(owner.clone());
        }
        if !owner.is_within(self.zone) {
            // The file of a zone above has this one's records as well.
            if rtype == rtype::SOA && !self.zone.is_within(&owner) {
                return Err(FileError::OtherZone { line, found: owner, zone: self.zone.clone() });
            }
            self.notes.add(FileNote::OutOfZone { line, owner });
            return Ok(());
        }
        let data = self.data(rtype, data).map_err(|reason| FileError::Data {
            line,
            owner: owner.clone(),
            rtype: type_name(rtype),
            reason,
            accepted: accepted(rtype),
        })?;
        let ttl = self.ttl(ttl, rtype, &data);
        self.records += 1;
        self.charge(line, size_of::<PendingSet>() + owner.as_wire().len() + data.len())?;
        if self.records > FILE_RECORDS_MAX {
            return Err(FileError::TooMany { line });
        }
        self.add_record(owner, rtype, ttl, data.into());
        Ok(())
    }

    fn data(&mut self, rtype: u16, words: &[Token<'_>]) -> Result<Vec<u8>, Reason> {
        let data = read(rtype, words, Naming::File(&self.origin));
        if self.dialect != Dialect::GoDaddy {
            return data;
        }
        let meant = read(rtype, words, Naming::Typed(&self.origin))?;
        self.notes.undotted += usize::from(data.as_ref() != Ok(&meant));
        Ok(meant)
    }

    fn owner_of(&mut self, line: usize, word: Token<'_>) -> Result<Name, FileError> {
        let owner =
            Naming::File(&self.origin).name(word.text).map_err(|error| wrong(line, error.to_string()))?;
        if word.text.ends_with(b".@") && !word.text.ends_with(b"\\.@") {
            self.notes.add(FileNote::AtSign { line, owner: owner.clone() });
        }
        if word.text.starts_with(b"\\052") {
            self.notes.add(FileNote::Octal { line, owner: owner.clone() });
        }
        Ok(owner)
    }

    /// The TTL of a record: its own, else that of `$TTL`, else the last one (RFC 1035 §5.1); where the start of authority
    /// has none either, all have its last number, as BIND and Windows have it.
    fn ttl(&mut self, own: Option<u32>, rtype: u16, data: &[u8]) -> u32 {
        if own.is_some() {
            self.ttl_last = own;
        } else if self.ttl_default.is_none() && self.ttl_last.is_none() && rtype == rtype::SOA {
            self.ttl_default = data.last_chunk::<4>().map(|minimum| u32::from_be_bytes(*minimum));
        }
        let ttl = own.or(self.ttl_default).or(self.ttl_last).unwrap_or(TTL_DEFAULT_S);
        if ttl == 1 && self.dialect == Dialect::Cloudflare {
            self.notes.automatic_ttls += 1;
            return AUTOMATIC_TTL_S;
        }
        ttl
    }

    fn add_record(&mut self, owner: Name, rtype: u16, ttl: u32, data: Box<[u8]>) {
        let next = self.pending_sets.len();
        let place = *self.places.entry((owner.as_wire().to_ascii_lowercase().into(), rtype)).or_insert(next);
        match self.pending_sets.get_mut(place) {
            Some(pending_set) => {
                pending_set.ttl = pending_set.ttl.min(ttl);
                pending_set.data.push(data);
            }
            None => self.pending_sets.push(PendingSet { owner, rtype, ttl, data: vec![data] }),
        }
    }

    fn finish(self) -> ZoneFile {
        let mut sets: Vec<RrSet> = self.pending_sets.into_iter().map(PendingSet::finish).collect();
        sets.sort_by_cached_key(|set| (set.owner.canonical_key(), set.rtype));
        let records = sets.iter().map(|set| set.data.len()).sum();
        ZoneFile { sets, records, notes: self.notes.finish() }
    }
}

impl PendingSet {
    fn finish(self) -> RrSet {
        let PendingSet { owner, rtype, ttl, mut data } = self;
        if data.len() > 1 {
            let mut seen = HashSet::with_capacity(data.len());
            data.retain(|data| seen.insert(rdata::canonical(rtype, data)));
        }
        RrSet { owner, rtype, ttl, data }
    }
}

fn wrong(line: usize, reason: impl Into<String>) -> FileError {
    FileError::Syntax { line, reason: reason.into() }
}

/// The records of `set` as lines of a zone file, names absolute.
pub fn set_lines(set: &RrSet) -> String {
    // Others call it by IANA's spelling.
    let name = if set.rtype == 23 { "NSAP-PTR".to_owned() } else { type_name(set.rtype) };
    let head = format!("{}\t{}\tIN\t{name}\t", set.owner, set.ttl);
    set.data.iter().map(|data| format!("{head}{}\n", data_text(set.rtype, data))).collect()
}

/// Writes `zone` as a zone file: the start of authority first, then everything in canonical order.
///
/// # Errors
/// What `to` says.
pub fn export(zone: &Zone, to: &mut impl fmt::Write) -> fmt::Result {
    let mut sets: Vec<RrSet> = zone.rrsets().collect();
    sets.sort_by_cached_key(|set| (set.rtype != rtype::SOA, set.owner.canonical_key(), set.rtype));
    sets.iter().try_for_each(|set| to.write_str(&set_lines(set)))
}
