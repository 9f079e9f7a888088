//! Copies rows around damaged blocks.
//!
//! An iterator merges all tables, so it fails wherever one of them is damaged. The error names the table and
//! the block. Seeks that fail with the same error give the block's key range, which is then copied from a view
//! without that table.

use flaredb_proto::prefix_end;
use rocksdb::{ColumnFamily, DB, DBRawIterator, ErrorKind, LiveFile, WriteBatch};

use super::{SalvageError, view::Views};
use crate::{Engine, engine::FAMILIES, is_read_error};

const BATCH_BYTES: usize = 1 << 20;
/// The end of a damaged block is located to this many bytes of a key.
const BOUND_BYTES_MAX: usize = 8 << 10;
/// Sorts after every row: no namespace and no region has such an id.
const END: [u8; 4] = [0xff; 4];

/// Rows that one table could not supply.
#[derive(Debug)]
pub(super) struct Hole {
    pub(super) family: &'static str,
    pub(super) start: Vec<u8>,
    /// Exclusive.
    pub(super) end: Vec<u8>,
    /// The table's first and last row.
    pub(super) table_rows: (Vec<u8>, Vec<u8>),
}

struct Copier<'a> {
    views: &'a Views,
    target: &'a Engine,
    family: &'static str,
    batch: WriteBatch,
    holes: Vec<Hole>,
}

/// Copies all readable rows, and returns the ranges in which some were not.
pub(super) fn copy_all(views: &Views, target: &Engine) -> Result<Vec<Hole>, SalvageError> {
    let mut holes = Vec::new();
    for family in FAMILIES {
        let mut copier = Copier { views, target, family, batch: WriteBatch::default(), holes: Vec::new() };
        copier.copy(&[], Vec::new(), &END)?;
        target.write(copier.batch)?;
        holes.extend(copier.holes);
    }
    Ok(holes)
}

impl<'a> Copier<'a> {
    /// Copies the rows in `start..end` from all tables but the `excluded` ones.
    fn copy(
        &mut self,
        excluded: &[&'a LiveFile],
        mut start: Vec<u8>,
        end: &[u8],
    ) -> Result<(), SalvageError> {
        let view = self.views.open(excluded)?;
        let Some(family) = view.cf_handle(self.family) else { return Ok(()) };
        while start.as_slice() < end {
            // A read error may pass.
            let read = || seek(&view, family, &start, end);
            let error = match read().or_else(|_first| read()) {
                Ok(rows) => {
                    // After an error here, the next seek reads the block again.
                    start = self.copy_readable(rows, start)?.unwrap_or_else(|| end.to_vec());
                    continue;
                }
                Err(error) if is_damage(&error) => error,
                Err(error) => return Err(error.into()),
            };
            let fails_alike = |key: &[u8]| seek(&view, family, key, end).err().as_ref() == Some(&error);
            let hole_end = first_key_after(&start, |key| key < end && fails_alike(key)).min(end.to_vec());
            let table = self.find_damaged_table(excluded, &error, &start, end)?;
            self.add_hole(&start, &hole_end, table);
            if let Some(table) = table {
                self.copy(&[excluded, &[table]].concat(), start, &hole_end)?;
            }
            start = hole_end;
        }
        Ok(())
    }

    /// Returns the table that the error names, or else the one without which the seek has another result.
    fn find_damaged_table(
        &self,
        excluded: &[&'a LiveFile],
        error: &rocksdb::Error,
        start: &[u8],
        end: &[u8],
    ) -> Result<Option<&'a LiveFile>, SalvageError> {
        let tables = self.views.tables.iter().filter(|table| {
            table.column_family_name == self.family && excluded.iter().all(|other| other.name != table.name)
        });
        if let Some(table) = tables.clone().find(|table| error.as_ref().contains(&table.name)) {
            return Ok(Some(table));
        }
        for table in tables {
            let view = self.views.open(&[excluded, &[table]].concat())?;
            let failure =
                view.cf_handle(self.family).and_then(|family| seek(&view, family, start, end).err());
            if failure.as_ref() != Some(error) {
                return Ok(Some(table));
            }
        }
        Ok(None)
    }

    /// Copies rows until the iterator ends. If it fails, returns the key at which to continue.
    fn copy_readable(
        &mut self,
        mut rows: DBRawIterator<'_>,
        mut next: Vec<u8>,
    ) -> Result<Option<Vec<u8>>, SalvageError> {
        let family = self.target.family(self.family)?;
        while let Some((key, value)) = rows.item() {
            self.batch.put_cf(family, key, value);
            if self.batch.size_in_bytes() >= BATCH_BYTES {
                self.target.write(std::mem::take(&mut self.batch))?;
            }
            key.clone_into(&mut next);
            next.push(0);
            rows.next();
        }
        Ok(rows.status().is_err().then_some(next))
    }

    fn add_hole(&mut self, start: &[u8], end: &[u8], table: Option<&LiveFile>) {
        let first = table.and_then(|table| table.start_key.clone()).unwrap_or_default();
        let last = table.and_then(|table| table.end_key.clone()).unwrap_or_else(|| END.to_vec());
        // A table that cannot be opened also fails seeks outside its own range.
        if first.as_slice() < end && start <= last.as_slice() {
            let hole = Hole {
                family: self.family,
                start: start.to_vec(),
                end: end.to_vec(),
                table_rows: (first, last),
            };
            self.holes.push(hole);
        }
    }
}

fn seek<'a>(
    view: &'a DB,
    family: &ColumnFamily,
    start: &[u8],
    end: &[u8],
) -> Result<DBRawIterator<'a>, rocksdb::Error> {
    let mut rows = view.raw_iterator_cf_opt(family, Engine::total_order_before(end.to_vec()));
    rows.seek(start);
    rows.status().map(|()| rows)
}

/// Whether the error is the table's fault, unlike a lack of memory or of file descriptors.
fn is_damage(error: &rocksdb::Error) -> bool {
    let message: &str = error.as_ref();
    error.kind() != ErrorKind::IOError || is_read_error(message) || message.contains("No such file")
}

/// Returns the first key after `start` from which `is_inside` is false, or a slightly later one.
fn first_key_after(start: &[u8], is_inside: impl Fn(&[u8]) -> bool) -> Vec<u8> {
    let is_before_end = |key: &[u8]| key <= start || is_inside(key);
    let mut prefix = Vec::new();
    // Below an exclusive bound, there is no last key: the search would append `0xff` without end.
    while prefix.len() < BOUND_BYTES_MAX && !prefix.ends_with(&[u8::MAX; 16]) {
        let extended = |byte: u8| [&prefix[..], &[byte]].concat();
        let bytes: Vec<u8> = (0..=u8::MAX).collect();
        match bytes[..bytes.partition_point(|byte| is_before_end(&extended(*byte)))].last() {
            Some(byte) => prefix.push(*byte),
            None => return extended(0),
        }
    }
    prefix_end(&prefix).unwrap_or_else(|| END.to_vec())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn bisection_finds_the_end_of_a_range(one: Vec<u8>, two: Vec<u8>) {
            let start = one.clone().min(two.clone());
            let last = one.max(two);
            let end = first_key_after(&start, |key| key <= last.as_slice());
            prop_assert_eq!(end, [&last[..], &[0]].concat());
        }
    }
}
