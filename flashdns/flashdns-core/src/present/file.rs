//! Imports and exports zone files (RFC 1035 §5).
//!
//! Files are untrusted tenant input. Their size, record count and `$GENERATE` output are bounded, and the
//! parser opens no files: the caller must supply the `$INCLUDE`d ones. Exports from other name servers and
//! providers are read in their own dialects. Records that do not belong in the zone are skipped and reported
//! as a [`FileNote`]. Duplicate records are merged (RFC 2181 §5), and a record set with differing TTLs gets
//! the lowest (RFC 2181 §5.2).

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
    data::{data_text, expected_syntax, read},
    encoding::{decode_text, detect_other_format},
    field::{Reason, parse_duration},
    generate::{GENERATED_MAX, Range, expand_template},
    lexer::{EntryStart, Lexer, Token},
    relative_names::NameContext,
    type_name,
};
use crate::{Name, RrSet, Zone, rdata, rtype};

/// Maximum size of a zone file together with its included files.
pub const FILE_BYTES_MAX: usize = 64 << 20;
/// Maximum number of records in a zone file.
pub const FILE_RECORDS_MAX: usize = 2_000_000;

/// Maximum nesting depth of `$INCLUDE`.
const DEPTH_MAX: usize = 8;

/// The TTL used if the file specifies none.
const TTL_DEFAULT_S: u32 = 3600;

/// Cloudflare's "automatic" TTL, which its exports write as 1.
const AUTOMATIC_TTL_S: u32 = 300;

/// The contents of included files, keyed by the name used in `$INCLUDE`.
pub type Included = BTreeMap<String, Vec<u8>>;

/// A parsed zone file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneFile {
    /// The record sets, one per owner and type, sorted by owner in canonical order and then by type.
    pub sets: Vec<RrSet>,
    /// Total number of records in `sets`.
    pub records: usize,
    /// Warnings about input that was skipped or reinterpreted.
    pub notes: Vec<FileNote>,
}

/// Parses a zone file for `zone`, which is also the initial origin.
///
/// Use [`validate`](crate::validate) to check that the records form a valid zone.
///
/// # Errors
/// Returns the first encoding, syntax or RDATA error, or the first limit that is exceeded.
pub fn parse_file(file: impl AsRef<[u8]>, zone: &Name) -> Result<ZoneFile, FileError> {
    parse_files(file.as_ref(), &Included::new(), zone)
}

/// Like [`parse_file`], for a file that uses `$INCLUDE`.
///
/// # Errors
/// Same as [`parse_file`].
pub fn parse_files(file: &[u8], included: &Included, zone: &Name) -> Result<ZoneFile, FileError> {
    parse_files_within(file, included, zone, usize::MAX)
}

/// Like [`parse_files`], with a bound on memory and time. `bytes_max` covers the records in memory, and the
/// text that each `$INCLUDE` and `$GENERATE` expands to.
///
/// # Errors
/// Same as [`parse_file`], or if the file exceeds `bytes_max`.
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
    reader.read_file(file)?;
    Ok(reader.finish())
}

/// A record set that is still being collected.
#[derive(Debug)]
struct PendingSet {
    owner: Name,
    rtype: u16,
    ttl: u32,
    /// The RDATA, in file order.
    data: Vec<Box<[u8]>>,
}

#[derive(Debug)]
struct Reader<'a> {
    zone: &'a Name,
    /// The zone name appended to itself, which results from writing it without the trailing dot.
    doubled_zone_name: Option<Name>,
    included: &'a Included,
    depth: usize,
    origin: Name,
    owner: Option<Name>,
    /// The default TTL, from `$TTL` or from the minimum field of an SOA that has no TTL.
    ttl_default: Option<u32>,
    ttl_last: Option<u32>,
    dialect: Dialect,
    pending_sets: Vec<PendingSet>,
    /// Maps a lowercase owner and a type to an index in `pending_sets`.
    set_indices: HashMap<(Box<[u8]>, u16), usize>,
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
            doubled_zone_name: doubled
                .and_then(|wire| Name::from_wire(&wire).ok())
                .filter(|_| !zone.is_root()),
            included,
            depth: 0,
            origin: zone.clone(),
            owner: None,
            ttl_default: None,
            ttl_last: None,
            dialect: Dialect::default(),
            pending_sets: Vec::new(),
            set_indices: HashMap::new(),
            records: 0,
            generated: 0,
            bytes_left,
            notes: Notes::default(),
        }
    }

    fn charge(&mut self, line: usize, bytes: usize) -> Result<(), FileError> {
        let remaining = self.bytes_left.checked_sub(bytes);
        self.bytes_left = remaining
            .ok_or_else(|| syntax_error(line, "the file expands to more bytes than the quota allows"))?;
        Ok(())
    }

    fn read_file(&mut self, file: &[u8]) -> Result<(), FileError> {
        let text = decode_text(file).map_err(|reason| FileError::NotText { reason })?;
        if self.dialect == Dialect::Standard {
            self.dialect = Dialect::detect(&text);
        }
        let result = self.read_entries(&text);
        result
            .map_err(|error| detect_other_format(&text).map_or(error, |reason| FileError::NotText { reason }))
    }

    fn read_entries(&mut self, text: &[u8]) -> Result<(), FileError> {
        let mut lexer = Lexer::new(text);
        let mut tokens = Vec::new();
        while let Some(start) =
            lexer.next(&mut tokens).map_err(|(line, reason)| syntax_error(line, reason))?
        {
            match tokens.split_first() {
                // Accept an indented directive too, since no record type starts with `$`.
                Some((first, rest)) if !first.quoted && first.text.starts_with(b"$") => {
                    self.read_directive(start, *first, rest)?;
                }
                _ => self.read_record(start, &tokens)?,
            }
        }
        Ok(())
    }

    fn read_directive(
        &mut self,
        start: EntryStart,
        name: Token<'_>,
        tokens: &[Token<'_>],
    ) -> Result<(), FileError> {
        let line = start.line;
        match tokens {
            [origin] if name.is_keyword("$ORIGIN") => self.origin = self.parse_origin(line, *origin)?,
            [ttl] if name.is_keyword("$TTL") => {
                let invalid_ttl = || {
                    syntax_error(
                        line,
                        format!("invalid TTL {:?}; expected $TTL 3600 or $TTL 1h", ttl.excerpt()),
                    )
                };
                self.ttl_default = Some(parse_duration(ttl.text).ok_or_else(invalid_ttl)?);
            }
            [file, origin @ ..] if name.is_keyword("$INCLUDE") && origin.len() < 2 => {
                self.include(line, *file, origin.first().copied())?;
            }
            [range, template @ ..] if name.is_keyword("$GENERATE") => {
                self.generate(start, *range, template)?
            }
            _ => {
                let expected = "expected $ORIGIN NAME, $TTL TIME, $INCLUDE FILE and $GENERATE RANGE RECORD";
                return Err(syntax_error(line, format!("invalid directive {}; {expected}", name.excerpt())));
            }
        }
        Ok(())
    }

    fn parse_origin(&mut self, line: usize, token: Token<'_>) -> Result<Name, FileError> {
        let origin = NameContext::File(&self.origin).parse_name(token.text);
        let origin = origin.map_err(|error| syntax_error(line, error.to_string()))?;
        Ok(self.fix_undotted_apex(line, origin))
    }

    /// Corrects a zone name that was written without its trailing dot, and adds a note. Other names are
    /// returned unchanged.
    fn fix_undotted_apex(&mut self, line: usize, name: Name) -> Name {
        if self.doubled_zone_name.as_ref() != Some(&name) {
            return name;
        }
        self.notes.add(FileNote::NoDot { line, zone: self.zone.clone() });
        self.zone.clone()
    }

    /// Parses an included file, then restores the origin and the current owner.
    fn include(&mut self, line: usize, file: Token<'_>, origin: Option<Token<'_>>) -> Result<(), FileError> {
        let name = String::from_utf8_lossy(file.text).into_owned();
        let included = self.included;
        let Some(text) = included.get(&name) else { return Err(FileError::NotIncluded { line, name }) };
        if self.depth == DEPTH_MAX {
            return Err(syntax_error(line, "$INCLUDE is nested more than 8 deep"));
        }
        self.charge(line, text.len())?;
        let inner_origin = origin.map(|origin| self.parse_origin(line, origin)).transpose()?;
        let outer_origin = self.origin.clone();
        let outer_owner = self.owner.clone();
        self.origin = inner_origin.unwrap_or_else(|| self.origin.clone());
        self.depth += 1;
        self.read_file(text).map_err(|error| FileError::Inside { name, error: Box::new(error) })?;
        self.depth -= 1;
        self.origin = outer_origin;
        self.owner = outer_owner;
        Ok(())
    }

    fn generate(
        &mut self,
        start: EntryStart,
        range: Token<'_>,
        template: &[Token<'_>],
    ) -> Result<(), FileError> {
        let line = start.line;
        let range = Range::read(range).ok_or_else(|| {
            syntax_error(line, format!("invalid range {:?}; expected 1-100 or 0-255/2", range.excerpt()))
        })?;
        self.generated = self.generated.saturating_add(range.len());
        if self.generated > GENERATED_MAX {
            return Err(syntax_error(
                line,
                format!("$GENERATE produces more than {GENERATED_MAX} records, which is the limit"),
            ));
        }
        for number in range.numbers() {
            let mut expanded = Vec::new();
            for token in template {
                let text = expand_template(token.text, number);
                let text = text.ok_or_else(|| {
                    syntax_error(line, "$GENERATE supports only $ and ${OFFSET,WIDTH,BASE}")
                })?;
                self.charge(line, text.len().max(token.text.len()) + 1)?;
                expanded.push(text);
            }
            let tokens: Vec<Token<'_>> = expanded
                .iter()
                .zip(template)
                .map(|(text, token)| Token { text, quoted: token.quoted })
                .collect();
            self.read_record(start, &tokens)?;
        }
        Ok(())
    }

    fn read_record(&mut self, start: EntryStart, tokens: &[Token<'_>]) -> Result<(), FileError> {
        let line = start.line;
        let mut tokens = tokens;
        if let Some((first, rest)) = tokens.split_first().filter(|_| !start.indented) {
            self.owner = Some(self.parse_owner(line, *first)?);
            tokens = rest;
        }
        let Head { ttl, kind, data } = head::read(line, tokens)?;
        let rtype = match kind {
            Kind::Type(rtype) => rtype,
            Kind::Wins => {
                self.notes.add(FileNote::Wins { line });
                return Ok(());
            }
        };
        let owner = self.owner.clone();
        let mut owner = owner.ok_or_else(|| syntax_error(line, "the first record has no owner name"))?;
        if rtype == rtype::SOA {
            owner = self.fix_undotted_apex(line, owner);
            self.owner = Some(owner.clone());
        }
        if !owner.is_within(self.zone) {
            // An ancestor's SOA is not an error, because the ancestor's file also holds this zone's records.
            if rtype == rtype::SOA && !self.zone.is_within(&owner) {
                return Err(FileError::OtherZone { line, found: owner, zone: self.zone.clone() });
            }
            self.notes.add(FileNote::OutOfZone { line, owner });
            return Ok(());
        }
        let data = self.parse_rdata(rtype, data).map_err(|reason| FileError::Data {
            line,
            owner: owner.clone(),
            rtype: type_name(rtype),
            reason,
            accepted: expected_syntax(rtype),
        })?;
        let ttl = self.resolve_ttl(ttl, rtype, &data);
        self.records += 1;
        self.charge(line, size_of::<PendingSet>() + owner.as_wire().len() + data.len())?;
        if self.records > FILE_RECORDS_MAX {
            return Err(FileError::TooMany { line });
        }
        self.add_record(owner, rtype, ttl, data.into());
        Ok(())
    }

    fn parse_rdata(&mut self, rtype: u16, tokens: &[Token<'_>]) -> Result<Vec<u8>, Reason> {
        let data = read(rtype, tokens, NameContext::File(&self.origin));
        if self.dialect != Dialect::GoDaddy {
            return data;
        }
        let qualified = read(rtype, tokens, NameContext::UserInput(&self.origin))?;
        self.notes.undotted += usize::from(data.as_ref() != Ok(&qualified));
        Ok(qualified)
    }

    fn parse_owner(&mut self, line: usize, token: Token<'_>) -> Result<Name, FileError> {
        let owner = NameContext::File(&self.origin)
            .parse_name(token.text)
            .map_err(|error| syntax_error(line, error.to_string()))?;
        if token.text.ends_with(b".@") && !token.text.ends_with(b"\\.@") {
            self.notes.add(FileNote::AtSign { line, owner: owner.clone() });
        }
        if token.text.starts_with(b"\\052") {
            self.notes.add(FileNote::Octal { line, owner: owner.clone() });
        }
        Ok(owner)
    }

    /// Returns a record's explicit TTL, else the `$TTL`, else the last explicit TTL (RFC 1035 §5.1). If the
    /// SOA has none of these, its minimum field becomes the default, as in BIND and Windows DNS.
    fn resolve_ttl(&mut self, explicit_ttl: Option<u32>, rtype: u16, data: &[u8]) -> u32 {
        if explicit_ttl.is_some() {
            self.ttl_last = explicit_ttl;
        } else if self.ttl_default.is_none() && self.ttl_last.is_none() && rtype == rtype::SOA {
            self.ttl_default = data.last_chunk::<4>().map(|minimum| u32::from_be_bytes(*minimum));
        }
        let ttl = explicit_ttl.or(self.ttl_default).or(self.ttl_last).unwrap_or(TTL_DEFAULT_S);
        if ttl == 1 && self.dialect == Dialect::Cloudflare {
            self.notes.automatic_ttls += 1;
            return AUTOMATIC_TTL_S;
        }
        ttl
    }

    fn add_record(&mut self, owner: Name, rtype: u16, ttl: u32, data: Box<[u8]>) {
        let next = self.pending_sets.len();
        let key = (owner.as_wire().to_ascii_lowercase().into_boxed_slice(), rtype);
        let index = *self.set_indices.entry(key).or_insert(next);
        match self.pending_sets.get_mut(index) {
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

fn syntax_error(line: usize, reason: impl Into<String>) -> FileError {
    FileError::Syntax { line, reason: reason.into() }
}

/// Formats `set` as zone file lines, with absolute names.
pub fn set_lines(set: &RrSet) -> String {
    // Other servers expect IANA's spelling of this type.
    let name = if set.rtype == 23 { "NSAP-PTR".to_owned() } else { type_name(set.rtype) };
    let head = format!("{}\t{}\tIN\t{name}\t", set.owner, set.ttl);
    set.data.iter().map(|data| format!("{head}{}\n", data_text(set.rtype, data))).collect()
}

/// Writes `zone` as a zone file: the SOA first, then all other sets in canonical order.
///
/// # Errors
/// If writing to `out` fails.
pub fn export(zone: &Zone, out: &mut impl fmt::Write) -> fmt::Result {
    let mut sets: Vec<RrSet> = zone.rrsets().collect();
    sets.sort_by_cached_key(|set| (set.rtype != rtype::SOA, set.owner.canonical_key(), set.rtype));
    sets.iter().try_for_each(|set| out.write_str(&set_lines(set)))
}
