//! Imports against the embedded store: an interrupted one leaks no rows, and the sweeper never deletes live
//! ones.

use metadata_store::{Credentials, MetadataConfig};
use tempfile::TempDir;

use super::*;
use crate::{
    metadata::{NAMESPACE, PREFIX, ServiceStore},
    plan::{Precondition, Request, SetChange},
    sweep, text,
};

const NOW_MS: i64 = 1_700_000_000_000;

async fn editor(dir: &TempDir) -> Editor {
    let config = MetadataConfig { data_dir: Some(dir.path().to_owned()), ..MetadataConfig::default() };
    let backend = metadata_store::open(&config, NAMESPACE, Credentials::default()).await.unwrap();
    Editor::new(ServiceStore::over(backend))
}

fn name() -> ZoneName {
    text::zone_name("example.org").unwrap()
}

fn author(at_unix_ms: i64) -> Author {
    Author { actor: "ada".to_owned(), comment: String::new(), at_unix_ms }
}

fn file(hosts: usize) -> ZoneFile {
    let mut text = "@ 60 IN SOA ns1 h 1 2 3 4 5\n@ 60 IN NS ns1\n".to_owned();
    for host in 0..hosts {
        text.push_str(&format!("h{host} 60 IN A 192.0.2.1\n"));
    }
    let file = text::ImportInput { file: text.into(), ..text::ImportInput::default() };
    text::zone_file(&name(), &file).unwrap().0
}

/// Counts the keys under `prefix`.
async fn count(editor: &Editor, prefix: &str) -> usize {
    editor.store().stream_under(prefix).try_collect().await.unwrap().len()
}

#[tokio::test]
async fn abandoned_import_is_collected_and_zone_is_unchanged() {
    let dir = TempDir::new().unwrap();
    let editor = editor(&dir).await;
    import(&editor, &name(), &file(3), &author(NOW_MS), &Progress::default()).await.unwrap();
    let before = count(&editor, PREFIX).await;
    let mut generation = begin_generation(&editor, &name(), &author(NOW_MS)).await.unwrap();
    write_rows(&editor, &mut generation, &file(1200), &Progress::default()).await.unwrap();
    sweep::pass(editor.store(), NOW_MS + EXPIRES_MS - 1).await.unwrap();
    assert_eq!(count(&editor, PREFIX).await, before + 1202, "the import has not expired yet");
    sweep::pass(editor.store(), NOW_MS + EXPIRES_MS).await.unwrap();
    assert_eq!(count(&editor, PREFIX).await, before);
}

#[tokio::test]
async fn expired_import_cannot_commit() {
    let dir = TempDir::new().unwrap();
    let editor = editor(&dir).await;
    let before = import(&editor, &name(), &file(3), &author(NOW_MS), &Progress::default()).await.unwrap();
    let mut generation = begin_generation(&editor, &name(), &author(NOW_MS)).await.unwrap();
    write_rows(&editor, &mut generation, &file(5), &Progress::default()).await.unwrap();
    sweep::pass(editor.store(), NOW_MS + EXPIRES_MS).await.unwrap();
    let stored = read_previous(&editor, &name(), &file(5)).await.unwrap();
    let (_, late_commit) =
        plan_cutover(&editor, &name(), &file(5), &author(NOW_MS), &generation, &stored).await.unwrap();
    assert!(matches!(editor.commit(late_commit).await, Err(StoreError::Conflict(_))));
    let result = check_not_expired(&editor, &name(), &generation).await;
    assert!(matches!(result, Err(EditError::ImportExpired { .. })), "{result:?}");
    assert_eq!(editor.zone(&name()).await.unwrap().version, before.version);
}

#[tokio::test]
async fn renewed_import_keeps_its_rows() {
    let dir = TempDir::new().unwrap();
    let editor = editor(&dir).await;
    let started_ms = clock::unix_ms() - EXPIRES_MS / 2;
    let mut generation = begin_generation(&editor, &name(), &author(started_ms)).await.unwrap();
    write_rows(&editor, &mut generation, &file(5), &Progress::default()).await.unwrap();
    renew(&editor, &mut generation).await.unwrap();
    sweep::pass(editor.store(), started_ms + EXPIRES_MS).await.unwrap();
    let stored = read_previous(&editor, &name(), &file(5)).await.unwrap();
    let (_, commit) =
        plan_cutover(&editor, &name(), &file(5), &author(started_ms), &generation, &stored).await.unwrap();
    editor.commit(commit).await.unwrap();
    assert_eq!(count(&editor, &keys::rows(generation.root)).await, 6);
}

#[test]
fn batches_respect_commit_limits() {
    let rows: Vec<usize> = batches(Id::random(), &file(1200)).map(|batch| batch.unwrap().len()).collect();
    assert_eq!(rows, [ROWS_MAX, ROWS_MAX, 201]);
    let mut large = file(3);
    for (_, set) in &mut large.sets {
        set.data = vec!["x".repeat(COMMIT_BYTES_MAX / 2)];
    }
    let rows: Vec<usize> = batches(Id::random(), &large).map(|batch| batch.unwrap().len()).collect();
    assert_eq!(rows, [1; 4]);
}

#[tokio::test]
async fn replaced_rows_and_deleted_zones_are_collected() {
    let dir = TempDir::new().unwrap();
    let editor = editor(&dir).await;
    import(&editor, &name(), &file(700), &author(NOW_MS), &Progress::default()).await.unwrap();
    let imported = import(&editor, &name(), &file(2), &author(NOW_MS), &Progress::default()).await.unwrap();
    sweep::pass(editor.store(), NOW_MS).await.unwrap();
    assert_eq!(count(&editor, keys::RECORD_SETS).await, 3);
    assert_eq!(count(&editor, &keys::log(imported.zone.id)).await, 2);
    editor.delete(&name(), imported.version, NOW_MS).await.unwrap();
    sweep::pass(editor.store(), NOW_MS).await.unwrap();
    assert_eq!(count(&editor, PREFIX).await, 0);
}

/// The two editors share only the store, like those of two processes.
#[tokio::test(flavor = "multi_thread")]
async fn writers_in_two_processes_never_share_a_serial() {
    let dir = TempDir::new().unwrap();
    let first = editor(&dir).await;
    let second = Editor::new(first.store().clone());
    let initial_serial =
        import(&first, &name(), &file(0), &author(NOW_MS), &Progress::default()).await.unwrap().zone.serial;
    let write = |editor: Editor, writer: u8| async move {
        let mut serials = Vec::new();
        for round in 0..20 {
            let data = [format!("\"{writer} {round}\"")];
            let (owner, set) = text::record_set(&name(), "both", "TXT", 60, &data).unwrap();
            let changes = vec![SetChange { owner, set, precondition: Precondition::None, keeps_ttl: false }];
            let author = author(NOW_MS);
            let request = Request { changes, soa: None, expected: Version(0), author, repeat: None };
            serials.push(editor.change(&name(), &request).await.unwrap().serial);
        }
        serials
    };
    let (mut all_serials, other_serials) = tokio::join!(write(first.clone(), 1), write(second, 2));
    all_serials.extend(other_serials);
    all_serials.sort_unstable();
    assert_eq!(all_serials, (initial_serial + 1..=initial_serial + 40).collect::<Vec<_>>());
    let zone_id = first.zone(&name()).await.unwrap().zone.id;
    assert_eq!(count(&first, &keys::log(zone_id)).await, 41);
}

#[tokio::test]
async fn zone_keeps_its_own_soa_and_name_servers() {
    let dir = TempDir::new().unwrap();
    let editor = editor(&dir).await;
    let progress = Progress::default();
    let before = import(&editor, &name(), &file(3), &author(NOW_MS), &progress).await.unwrap().zone;
    let servers = editor.name_servers(&name(), &before).await.unwrap();
    let mut new_file = file(2);
    new_file.soa.primary = "elsewhere.".to_owned();
    new_file.sets.retain(|(_, set)| set.rtype != "NS");
    new_file.keeps_apex = true;
    let after = import(&editor, &name(), &new_file, &author(NOW_MS), &progress).await.unwrap().zone;
    assert_eq!((after.soa.clone(), after.serial, after.record_sets), (before.soa, before.serial + 1, 4));
    assert_eq!(editor.name_servers(&name(), &after).await.unwrap(), servers);
    assert_eq!(progress.now().1, 2);
}
