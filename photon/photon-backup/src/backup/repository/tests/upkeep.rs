//! Repairs and prunes of damaged repositories.

use super::{
    faults::{Fault, Read},
    *,
};

/// Creates a backup of three files, and returns the pack that has their data.
async fn three_files() -> (TempDir, Repository, PathBuf) {
    let (dir, repository) = repository();
    let files = [("a", &noise(1, 2_000)), ("b", &noise(2, 2_000)), ("c", &noise(3, 2_000))];
    back_up(&repository, "first", &files).await;
    let pack = stored(&dir, FileType::Pack).pop().unwrap();
    (dir, repository, pack)
}

fn damage_header(path: &Path) {
    edit(path, |data| *data.last_mut().unwrap() ^= 0xff);
}

#[tokio::test]
async fn repair_keeps_intact_chunks_wherever_it_stops() {
    let truncate = |path: &Path| edit(path, |data| data.truncate(5_000));
    let extend = |path: &Path| edit(path, |data| data.extend([0xff; 4]));
    for (harm, lost_count) in [(flip_bit as fn(&Path), 1), (damage_header, 0), (truncate, 1), (extend, 0)] {
        let (_dir, repository, pack) = three_files().await;
        harm(&pack);
        // A backup must leave the damaged pack's entry in the index.
        back_up(&repository, "second", &[("other", &noise(4, 64))]).await;
        let lost = damaged_paths(&repository).await;
        assert_eq!(lost.len(), lost_count);
        assert_eq!(repository.check(Share::ALL).await.unwrap().len(), lost_count + 1);

        for changes in 0..20 {
            let result = faults::with(&repository, Fault::StopAfter(changes), repository.repair()).await;
            assert_eq!(damaged_paths(&repository).await, lost);
            if result.is_ok() {
                break;
            }
        }

        assert!(!pack.exists());
        assert_eq!(repository.check(Share::ALL).await.unwrap().len(), lost_count);
    }
}

#[tokio::test]
async fn repair_uses_the_header_if_the_index_is_damaged() {
    let (dir, repository, pack) = three_files().await;
    flip_bit(&pack);
    flip_bit(&stored(&dir, FileType::Index)[0]);

    assert_eq!(repository.repair().await.unwrap(), 2);

    assert_eq!(damaged_paths(&repository).await.len(), 1);
}

#[tokio::test]
async fn transient_read_errors_cost_no_data() {
    let (dir, repository, _) = three_files().await;
    for kind in [FileType::Pack, FileType::Index, FileType::Snapshot] {
        for outcomes in
            [vec![Read::Failed; 3], vec![Read::Garbled(40)], [40, 41, 42].map(Read::Garbled).to_vec()]
        {
            let file = stored(&dir, kind).pop().unwrap();
            let path = file.strip_prefix(dir.path()).unwrap().to_str().unwrap();
            let fault = || Fault::Reads(path.to_owned(), outcomes.clone().into());

            let repair = faults::with(&repository, fault(), repository.repair()).await;
            assert!(outcomes.len() == 1 || (repair.is_err() && file.exists()), "{path} {outcomes:?}");
            faults::with(&repository, fault(), repository.prune()).await.ok();

            assert_eq!(repository.snapshots().await.unwrap().len(), 1);
            assert_eq!(repository.check(Share::ALL).await.unwrap(), []);
        }
    }
}

#[tokio::test]
async fn damaged_pack_stays_if_its_replacement_reads_back_wrong() {
    let (_dir, repository, pack) = three_files().await;
    flip_bit(&pack);
    // Both packs are checked, and the damage is confirmed by two more reads.
    let outcomes = [Read::Correct; 4].into_iter().chain([Read::Garbled(40)]).collect();

    let result =
        faults::with(&repository, Fault::Reads("data/".to_owned(), outcomes), repository.repair()).await;

    assert!(format!("{:#}", result.unwrap_err()).contains("did not store"));
    assert!(pack.exists());
    assert_eq!(damaged_paths(&repository).await.len(), 1);
}

#[tokio::test]
async fn prune_keeps_the_intact_copy_of_each_chunk() {
    let (dir, repository, first) = three_files().await;
    let data = Bytes::from(fs::read(&first).unwrap());
    let header =
        pack::read_header(&repository.cipher, data.len() as u64, |range| Ok(pack::slice(&data, range)));
    let (copy, entry) = pack::extract(&repository.cipher, &data, header.unwrap().unwrap()).unwrap();
    let second = path_of(FileType::Pack, &entry.id);
    repository.files.write(&second, &[copy]).unwrap();
    // Neither pack is enough on its own.
    flip_bit(&first);
    edit(&dir.path().join(second), |data| data[3_000] ^= 1);
    assert!(damaged_paths(&repository).await.is_empty());

    repository.prune().await.unwrap();

    assert_eq!(repository.check(Share::ALL).await.unwrap(), []);
}

#[tokio::test]
async fn prune_keeps_a_pack_without_index_or_header() {
    let (dir, repository, pack) = three_files().await;
    damage_header(&pack);
    flip_bit(&stored(&dir, FileType::Index)[0]);

    assert!(repository.prune().await.is_err());

    assert!(dir.path().join("damaged").join(pack.strip_prefix(dir.path()).unwrap()).exists());
}

#[tokio::test]
async fn every_round_finds_a_missing_pack_and_one_finds_a_damaged_one() {
    let (_dir, repository, pack) = three_files().await;
    flip_bit(&pack);
    let mut counts = Vec::new();
    for round in 7..11 {
        counts.push(repository.check(Share { percent: 25, round }).await.unwrap().len());
    }
    counts.sort_unstable();
    assert_eq!(counts, [0, 0, 0, 2]);

    fs::remove_file(pack).unwrap();

    assert_eq!(repository.check(Share::NONE).await.unwrap().len(), 3);
}
