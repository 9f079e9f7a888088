//! Salvage of databases with damaged files.

use std::{collections::BTreeMap, fs, ops::ControlFlow};

use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use super::*;
use crate::{Applied, Entry, Region, Span, engine::CAS};

const REGION: RegionId = RegionId(1);
const NOTES: NamespaceId = NamespaceId(1);

type Records = BTreeMap<Bytes, Bytes>;

/// A closed database in which a second table overwrites or deletes every third record of the first.
struct Fixture {
    dir: TempDir,
    records: Records,
    hash: [u8; 32],
    /// The tables of `cas`, oldest first.
    tables: Vec<PathBuf>,
}

fn key(number: u32) -> Bytes {
    format!("/notes/{number:04}").into()
}

/// An incompressible value of 1 KiB.
fn value(number: u32, round: u32) -> Bytes {
    (0..32).flat_map(|part| Sha256::digest(format!("{number}/{round}/{part}"))).collect()
}

fn write_and_flush(region: &Region, writes: &[(Bytes, Option<Bytes>)]) {
    let index = region.applied().index + 1;
    let entries = [Entry { index, command: Some(&Bytes::from_static(b"write")) }];
    let result = region.apply_with(&entries, Applied { index, host: Bytes::new() }, |transaction, _, _| {
        let id = transaction.ensure_namespace("notes", 0)?;
        let mut revision = transaction.begin(transaction.namespace(id).unwrap());
        for (key, value) in writes {
            let previous = transaction.current(id, key)?;
            transaction.write(&mut revision, key, value.clone(), previous);
        }
        transaction.finish(&revision);
        Ok(())
    });
    result.unwrap();
    region.flush().unwrap();
}

fn read_records(region: &Region) -> Records {
    let mut records = Records::new();
    let result = region.visit(NOTES, &Span::default(), |record| {
        records.insert(Bytes::copy_from_slice(record.key), Bytes::copy_from_slice(record.value));
        ControlFlow::Continue(())
    });
    result.unwrap();
    records
}

impl Fixture {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let state = dir.path().join("state");
        let engine = Engine::open(&state, Options::default()).unwrap();
        engine
            .db
            .set_options_cf(engine.family(CAS).unwrap(), &[("disable_auto_compactions", "true")])
            .unwrap();
        let region = engine.region(REGION).unwrap();
        let puts: Vec<_> = (0..300).map(|number| (key(number), Some(value(number, 0)))).collect();
        write_and_flush(&region, &puts);
        let change = |number| (key(number), (number % 2 == 0).then(|| value(number, 1)));
        write_and_flush(&region, &(30..270).step_by(3).map(change).collect::<Vec<_>>());
        let files = engine.db.live_files().unwrap().into_iter().filter(|file| file.column_family_name == CAS);
        let mut tables: Vec<_> = files.map(|file| state.join(&file.name[1..])).collect();
        tables.sort();
        Self { records: read_records(&region), hash: region.state_hash().unwrap(), tables, dir }
    }

    fn copy(&self, tables: Tables) -> Result<(Records, Damage), SalvageError> {
        let scratch = TempDir::new().unwrap();
        let (engine, damage) = self.source().copy(tables, &scratch.path().join("scratch"))?;
        let region = engine.region(REGION).unwrap();
        let records = read_records(&region);
        let info = region.namespaces().remove(0);
        let bytes: usize = records.iter().map(|(key, value)| key.len() + value.len()).sum();
        assert_eq!((info.keys, info.bytes), (records.len() as u64, bytes as u64));
        assert!(damage.history || region.state_hash().unwrap() == self.hash);
        Ok((records, damage))
    }

    fn source(&self) -> Source {
        Source::new(self.dir.path().join("state"), self.dir.path().join("spare"), REGION, |_, _| None)
    }

    /// Returns the keys whose records differ from the original ones, all of which must be reported.
    fn wrong_keys(&self, records: &Records, damage: &Damage) -> Vec<Bytes> {
        let wrong: Vec<_> =
            (0..300).map(key).filter(|key| records.get(key) != self.records.get(key)).collect();
        for key in &wrong {
            let range = KeyRange::new(NOTES, Some(key.clone()), Some(key.clone()));
            assert!(damage.records.iter().any(|lost| lost.overlaps(&range)), "{key:?} is not in {damage:?}");
        }
        wrong
    }
}

fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

#[test]
fn intact_database_is_copied_exactly() {
    let fixture = Fixture::new();
    assert_eq!(fixture.copy(Tables::Listed).unwrap(), (fixture.records.clone(), Damage::default()));
    let listing = fixture.source().check_listing(&fixture.dir.path().join("scratch")).unwrap();
    assert_eq!(listing, Listing::default());
}

#[test]
fn damaged_blocks_cost_only_their_own_rows() {
    let fixture = Fixture::new();
    flip(&fixture.tables[0], 100_000);
    flip(&fixture.tables[0], 108_750);

    let (records, damage) = fixture.copy(Tables::Listed).unwrap();

    assert_eq!(damage.records.len(), 2, "the block between them is intact: {damage:?}");
    let wrong = fixture.wrong_keys(&records, &damage);
    assert!((4..=6).contains(&wrong.len()), "{wrong:?}");
    assert!(wrong.iter().all(|key| !records.contains_key(key)));
    assert!((30..270).step_by(3).all(|number| !wrong.contains(&key(number))), "the newer table is intact");
}

#[test]
fn uncovered_versions_are_inside_the_reported_range() {
    let fixture = Fixture::new();
    flip(&fixture.tables[1], 20_000);

    let (records, damage) = fixture.copy(Tables::Listed).unwrap();

    let wrong = fixture.wrong_keys(&records, &damage);
    assert!(wrong.iter().any(|key| !fixture.records.contains_key(key)), "a deleted record is back");
    assert!(wrong.iter().any(|key| fixture.records.contains_key(key)), "a record is outdated");
    assert!(wrong.len() < 40, "{wrong:?}");
}

#[test]
fn missing_or_truncated_table_costs_its_key_range() {
    let fixture = Fixture::new();
    let table = &fixture.tables[1];
    let original = fs::read(table).unwrap();
    let expected = [KeyRange::new(NOTES, Some(key(30)), Some(key(267)))];
    for length in [Some(original.len() - 1), Some(100), Some(0), None] {
        length
            .map_or_else(|| fs::remove_file(table), |length| fs::write(table, &original[..length]))
            .unwrap();
        let (records, damage) = fixture.copy(Tables::Listed).unwrap();
        assert_eq!((records.len(), &damage.records[..]), (300, &expected[..]), "{length:?}");
    }

    let spare = fixture.dir.path().join("spare");
    fs::create_dir(&spare).unwrap();
    fs::write(spare.join(table.file_name().unwrap()), original).unwrap();
    assert_eq!(fixture.copy(Tables::Listed).unwrap().1, Damage::default());
}

/// The end of a table holds its filter, index, properties and footer.
#[test]
fn damage_in_a_tables_metadata_spares_the_other_tables() {
    let fixture = Fixture::new();
    let table = &fixture.tables[1];
    let length = fs::read(table).unwrap().len();
    for distance in (1..60).step_by(10).chain((60..1_600).step_by(100)) {
        flip(table, length - distance);
        let (records, damage) = fixture.copy(Tables::Listed).unwrap();
        assert!(
            fixture.wrong_keys(&records, &damage).len() <= 80,
            "{distance} bytes from the end: {damage:?}"
        );
        flip(table, length - distance);
    }
}

#[test]
fn lost_catalog_is_rebuilt_from_the_records() {
    let fixture = Fixture::new();
    let state = fixture.dir.path().join("state");
    let files = Engine::open(&state, Options::default()).unwrap().db.live_files().unwrap();
    for file in files.iter().filter(|file| file.column_family_name == "meta") {
        fs::remove_file(state.join(&file.name[1..])).unwrap();
    }

    let (records, damage) = fixture.copy(Tables::Listed).unwrap();

    assert!(damage.catalog);
    assert_eq!(records, fixture.records);
}

#[test]
fn tables_are_read_without_a_manifest() {
    let fixture = Fixture::new();
    let state = fixture.dir.path().join("state");
    let manifest = state.join(fs::read_to_string(state.join("CURRENT")).unwrap().trim());
    flip(&manifest, 10);
    assert!(matches!(fixture.copy(Tables::Listed), Err(SalvageError::Manifest(_))));
    fs::remove_file(manifest).unwrap();
    assert!(matches!(fixture.copy(Tables::Listed), Err(SalvageError::Manifest(_))));

    let (records, damage) = fixture.copy(Tables::All).unwrap();

    assert!(damage.catalog);
    assert_eq!(records, fixture.records);
}
