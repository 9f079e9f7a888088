//! Tests of retention, merging, persistence, queries and CSV.

use std::{collections::BTreeSet, fs, io::Write as _};

use parking_lot::RwLock;
use photon_join_proto::cloud::ListAuditEntriesRequest;
use photon_runtime::{
    audit::{Entry, Outcome},
    roster::RosterNode,
};
use proptest::prelude::*;

use super::{
    collector::Sessions,
    csv,
    index::{Index, RETENTION_S},
    journal::Journal,
    query::{Query, Scope},
    record::{Field, Record},
    replication,
};

fn entry(number: u64, project: &str, outcome: Outcome) -> Entry {
    let mut entry = Entry::default();
    entry.unix_us = number * 1_000;
    entry.user = if project.is_empty() { "" } else { "ada" }.to_owned();
    entry.project = project.to_owned();
    entry.action = "DeleteInstance".to_owned();
    entry.resource = format!("instance=Größe-{number}");
    entry.address = "192.0.2.7".to_owned();
    entry.outcome = outcome;
    entry.code = if outcome == Outcome::Unknown { "" } else { "code" }.to_owned();
    entry
}

fn record(number: u64, project: &str, outcome: Outcome) -> Record {
    Record::new(entry(number, project, outcome), project, "m1", number)
}

fn records(index: &Index) -> Vec<Record> {
    let mut records: Vec<_> = index.inserted_after(0).map(|(_, record)| record.clone()).collect();
    records.sort_by_key(|record| record.key);
    records
}

fn node(name: &str, voter: bool) -> RosterNode {
    RosterNode { name: name.to_owned(), address: [192, 0, 2, 1].into(), voter, keys: BTreeSet::new() }
}

#[test]
fn floods_displace_only_their_own_entries() {
    let bytes_max = 240_000;
    let mut index = Index::new(bytes_max);
    let mut kept: Vec<_> = (0..300).map(|number| record(number, "quiet", Outcome::Ok)).collect();
    kept.extend((300..350).map(|number| record(number, "quiet", Outcome::Denied)));
    kept.iter().for_each(|record| index.insert(record.clone()));
    let floods = [("noisy", Outcome::Refused), ("", Outcome::Denied), ("noisy", Outcome::Ok)];
    for (number, (project, outcome)) in (1_000..7_000).zip(floods.into_iter().cycle()) {
        index.insert(record(number, project, outcome));
    }

    assert!(index.bytes() <= bytes_max);
    let remaining = records(&index);
    assert_eq!(remaining[..kept.len()], kept);
    assert_eq!(remaining.last(), Some(&record(6_999, "noisy", Outcome::Ok)));
}

#[test]
fn expired_record_does_not_return_from_a_peer() {
    let mut index = Index::new(1 << 20);
    index.insert(record(1, "shop", Outcome::Ok));
    index.insert(record(10, "shop", Outcome::Ok));
    assert!(!index.expire(RETENTION_S));
    assert!(index.expire(RETENTION_S + 5));
    index.insert(record(1, "shop", Outcome::Ok));
    assert_eq!(records(&index), [record(10, "shop", Outcome::Ok)]);
}

#[test]
fn worker_cannot_speak_for_other_nodes() {
    let mut index = Index::new(1 << 20);
    replication::store(&mut index, &node("w1", false), &[record(1, "shop", Outcome::Ok).to_string()]);
    assert_eq!(records(&index), []);
}

#[test]
fn journal_survives_torn_and_damaged_lines() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit-log");
    let reopen = || {
        let index = RwLock::new(Index::new(1 << 20));
        let mut journal = Journal::new(path.clone());
        journal.load(&index).unwrap();
        (index, journal)
    };
    for number in 1..=3 {
        let (index, mut journal) = reopen();
        index.write().insert(record(number, "shop", Outcome::Ok));
        journal.save(&index).unwrap();
        let torn = record(100 + number, "shop", Outcome::Ok);
        let mut file = fs::OpenOptions::new().append(true).open(&path).unwrap();
        file.write_all(&[b"\xff damaged\n", torn.to_string().as_bytes()].concat()).unwrap();
    }

    let (index, mut journal) = reopen();
    assert_eq!(records(&index.read()), [1, 2, 3].map(|number| record(number, "shop", Outcome::Ok)));
    index.write().expire(RETENTION_S + 3);
    journal.request_rewrite();
    journal.save(&index).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), format!("{}\n", record(3, "shop", Outcome::Ok)));
}

#[test]
fn stored_form_is_permanent() {
    let line = "1000-00000000\t1\tfalse\tshop\tada\t\t\tDeleteInstance\tcode\tok\t\tshop\tinstance=Größe-1\t192.0.2.7\tm1";
    assert_eq!(record(1, "shop", Outcome::Ok).to_string(), line);
    let extended = Record::parse(&format!("{line}\tfuture")).unwrap();
    assert_eq!(extended.field(Field::Node), "m1");
}

#[test]
fn member_cannot_search_hidden_fields() {
    let mut index = Index::new(1 << 20);
    let mut by_operator = entry(1, "shop", Outcome::Ok);
    by_operator.is_operator = true;
    index.insert(Record::new(by_operator, "shop", "m1", 1));
    index.insert(record(2, "shop", Outcome::Ok));
    index.insert(record(3, "shopping", Outcome::Ok));
    let search = |words: &str, scope| {
        let request = ListAuditEntriesRequest { search: words.to_owned(), ..Default::default() };
        let entries = Query::new(&request, scope).unwrap().run(&index).entries;
        entries.into_iter().map(|entry| (entry.time_unix_ms, entry.address)).collect::<Vec<_>>()
    };
    let member = || Scope::Member("shop".to_owned());

    assert_eq!(search("GRÖ delete", member()), [(2, "192.0.2.7".to_owned()), (1, String::new())]);
    assert_eq!(search("192.0.2", member()).len(), 1);
    assert_eq!(search("m1", member()), []);
    assert_eq!(search("192.0.2 m1", Scope::All).len(), 3);
}

#[test]
fn temporary_key_is_attributed_to_its_user() {
    let mut sessions = Sessions::default();
    let mut creation = entry(1, "shop", Outcome::Ok);
    creation.action = "CreateSession".to_owned();
    creation.resource = "project=shop access_key=PT1".to_owned();
    sessions.attribute(&mut creation);
    let mut deletion = entry(2, "shop", Outcome::Ok);
    deletion.api = "s3".to_owned();
    deletion.user = "PT1".to_owned();
    sessions.attribute(&mut deletion);
    assert_eq!(deletion.user, "ada");
}

#[test]
fn formulas_become_text() {
    assert_eq!(csv::cell(" =1+1"), r#""' =1+1""#);
    assert_eq!(csv::cell(r#"name=a;"@b",-c"#), r#""name=a;'""@b"",-c""#);
    assert_eq!(csv::cell("a-b"), r#""a-b""#);
}

proptest! {
    #[test]
    fn any_text_round_trips(user in ".{0,200}", resource in "[\t\n\r=a-z]{0,20}.{0,900}") {
        let mut entry = entry(1, "shop", Outcome::Refused);
        entry.user = user;
        entry.resource = resource;
        let record = Record::new(entry, "shop", "m1", 1);
        prop_assert_eq!(record.field(Field::Node), "m1");
        prop_assert_eq!(Record::parse(&record.to_string()), Some(record));
    }

    #[test]
    fn copies_converge_in_any_order(events in prop::collection::vec((0..20_u64, any::<bool>(), 0..2_usize), 0..80)) {
        let mut indexes = [Index::new(1 << 20), Index::new(1 << 20)];
        let mut cursors = [String::new(), String::new()];
        let mut copy_to = |indexes: &mut [Index; 2], target: usize| {
            let response = replication::read(&indexes[1 - target], &cursors[target]);
            replication::store(&mut indexes[target], &node("m2", true), &response.records);
            cursors[target] = response.cursor;
        };
        for (number, is_finished, target) in &events {
            indexes[*target].insert(record(*number, "shop", if *is_finished { Outcome::Ok } else { Outcome::Unknown }));
            copy_to(&mut indexes, usize::from(*is_finished));
        }
        copy_to(&mut indexes, 0);
        copy_to(&mut indexes, 1);

        prop_assert_eq!(records(&indexes[0]), records(&indexes[1]));
        for (number, _, _) in events.iter().filter(|event| event.1) {
            prop_assert!(records(&indexes[0]).contains(&record(*number, "shop", Outcome::Ok)));
        }
    }

    #[test]
    fn pages_cover_the_period_once(page_size in 1..30_u32, since_unix_ms in 0..60_u64, until_unix_ms in 1..60_u64) {
        let mut index = Index::new(1 << 20);
        (0..50).for_each(|number| index.insert(record(number, "shop", Outcome::Ok)));
        let mut request = ListAuditEntriesRequest { page_size, since_unix_ms, until_unix_ms, ..Default::default() };
        let mut times = Vec::new();
        loop {
            let page = Query::new(&request, Scope::All).unwrap().run(&index);
            times.extend(page.entries.iter().map(|entry| entry.time_unix_ms));
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        prop_assert_eq!(times, (since_unix_ms..until_unix_ms.min(50)).rev().collect::<Vec<_>>());
    }
}
