//! All upkeep in random order. After each step, every file that could be restored and has not expired still can.

use std::collections::{BTreeMap, BTreeSet};

use photon_cluster::cloud::BackupRetention;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

use super::*;
use crate::backup::{ownership::Ownership, repository::tests::faults::Fault, retention};

const SCHEDULE: &str = "nightly";
const POLICY: BackupRetention = BackupRetention { last: 2, daily: 0, weekly: 0, monthly: 0 };
/// Files are drawn from few contents, so that backups share chunks and heal each other.
const CONTENTS: u64 = 12;

#[derive(Debug, Clone, Copy)]
enum Step {
    Own {
        operation: Operation,
        is_killed: bool,
    },
    Damage,
    TrialRestore,
    /// Runs the operation while restic writes a backup.
    BesideRestic(Operation),
    ResticPrune,
}

#[derive(Debug, Clone, Copy)]
enum Operation {
    Backup,
    Expire,
    Prune,
    Repair,
}

/// A backup that must exist.
struct Expected {
    /// An index into [`World::clouds`], or `None` for restic.
    owner: Option<usize>,
    files: BTreeMap<String, Bytes>,
}

struct World {
    dir: TempDir,
    repository: Repository,
    random: StdRng,
    clouds: Vec<Ownership>,
    /// By name, which ascends in the order of writing.
    backups: BTreeMap<String, Expected>,
    backup_count: usize,
    is_damaged: bool,
}

impl World {
    fn next_name(&mut self) -> String {
        self.backup_count += 1;
        format!("backup-{:04}", self.backup_count)
    }

    fn next_content(&mut self) -> Bytes {
        noise(self.random.random_range(0..CONTENTS), 2_000)
    }

    async fn back_up(&mut self, owner: usize) -> Result<()> {
        let name = self.next_name();
        let files = BTreeMap::from(["a/1", "a/2", "b"].map(|path| (path.to_owned(), self.next_content())));
        let schedule = Some(SCHEDULE.to_owned());
        let label = Label { writer: self.clouds[owner].writer.clone(), schedule, ..label(&name) };
        let mut writer = self.repository.begin(label).await?;
        for (path, data) in &files {
            writer.add_bytes(path, data.clone()).await?;
        }
        writer.finish(true).await?;
        self.backups.insert(name, Expected { owner: Some(owner), files });
        Ok(())
    }

    async fn expire(&mut self, owner: usize) -> Result<()> {
        let own = self.backups.iter().rev().filter(|(_, backup)| backup.owner == Some(owner));
        let expected: BTreeSet<_> = own.skip(POLICY.last as usize).map(|(name, _)| name.clone()).collect();
        self.backups.retain(|name, _| !expected.contains(name));
        let snapshots = self.repository.snapshots().await?;
        let expired = retention::expired_snapshots(snapshots, &self.clouds[owner], SCHEDULE, POLICY);
        self.repository.delete(&expired).await?;
        assert!(self.repository.snapshots().await?.iter().all(|found| !expected.contains(&found.label.name)));
        self.repository.prune().await
    }

    async fn operate(&mut self, operation: Operation) -> Result<()> {
        let owner = self.random.random_range(0..self.clouds.len());
        match operation {
            Operation::Backup => self.back_up(owner).await,
            Operation::Expire => self.expire(owner).await,
            Operation::Prune => self.repository.prune().await,
            Operation::Repair => self.repository.repair().await.map(drop),
        }
    }

    fn damage(&mut self) {
        let packs = stored(&self.dir, FileType::Pack);
        let pack = &packs[self.random.random_range(0..1_000) * packs.len() / 1_000];
        edit(pack, |data| {
            let position = self.random.random_range(0..1_000) * data.len() / 1_000;
            match self.random.random_range(0..4) {
                0 => data.truncate(position),
                1 => *data.last_mut().unwrap() ^= 0xff,
                _ => data[position] ^= 1,
            }
        });
        self.is_damaged = true;
    }

    async fn step(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Own { operation, is_killed } => {
                let changes = if is_killed { self.random.random_range(1..6) } else { usize::MAX };
                let repository = self.repository.clone();
                faults::with(&repository, Fault::StopAfter(changes), Box::pin(self.operate(operation)))
                    .await?;
            }
            Step::Damage => self.damage(),
            Step::TrialRestore => {
                let copy = self.clouds.len();
                self.clouds.push(Ownership { writer: Some(copy.to_string()), ..Ownership::default() });
                self.back_up(copy).await?;
                self.expire(copy).await?;
            }
            Step::BesideRestic(operation) => {
                let name = self.next_name();
                let data = self.next_content();
                let child = start_backup(&self.dir, &name, &data);
                let result = self.operate(operation).await;
                finish(child).unwrap();
                self.backups.insert(name.clone(), Expected { owner: None, files: [(name, data)].into() });
                match operation {
                    Operation::Backup => result?,
                    _ => assert!(result.unwrap_err().is::<InUse>()),
                }
            }
            Step::ResticPrune => {
                // restic drops duplicate chunks without reading them, so the manual asks for a repair first.
                if self.is_damaged {
                    self.repository.repair().await.unwrap();
                }
                run(&self.dir, &["prune", "--max-unused", "0"])?;
            }
        }
        Ok(())
    }

    /// Restores every expected file, and returns those that are lost, each with its backup.
    async fn lost_files(&self) -> BTreeSet<(String, String)> {
        let backend = Backend::read_only(&self.repository.files, None);
        let indexed = self.repository.load_index(&backend).await.unwrap();
        let snapshots = indexed.get_all_snapshots().unwrap();
        let mut lost = BTreeSet::new();
        for (name, backup) in &self.backups {
            let file = snapshots.iter().find(|file| file.tags.iter().any(|tag| tag.ends_with(name)));
            let tree = file.unwrap_or_else(|| panic!("{name} was deleted")).tree;
            let reader =
                Reader::new(&self.repository, &backend, &indexed, Snapshot { tree, ..Snapshot::default() });
            for (path, expected) in &backup.files {
                if let Ok(data) = reader.bytes(path).await {
                    assert!(data == expected, "{name}: {path} differs");
                } else {
                    lost.insert((name.clone(), path.clone()));
                }
            }
        }
        lost
    }

    /// After a repair and the deletion of the damaged backups, restic finds no fault.
    async fn recover(&mut self) {
        self.repository.repair().await.unwrap();
        for (name, _) in self.lost_files().await {
            self.backups.remove(&name);
        }
        let backend = self.repository.lock(Purpose::Delete).unwrap();
        for file in self.repository.unlock(&backend).unwrap().get_all_snapshots().unwrap() {
            if !file.tags.iter().any(|tag| self.backups.contains_key(tag.trim_start_matches("name="))) {
                backend.delete(FileType::Snapshot, &file.id).unwrap();
            }
        }
        drop(backend);
        self.repository.prune().await.unwrap();
        assert!(self.lost_files().await.is_empty());
        run(&self.dir, &["check", "--read-data", "--no-lock"]).unwrap();
    }
}

fn shuffled_steps(random: &mut StdRng) -> Vec<Step> {
    let operations = [Operation::Backup, Operation::Expire, Operation::Prune, Operation::Repair];
    let mut steps = vec![Step::Damage, Step::TrialRestore];
    for _ in 0..photon_testkit::cases(1, 2) {
        for operation in operations.into_iter().chain(operations).chain([Operation::Backup; 2]) {
            steps.extend([false, true].map(|is_killed| Step::Own { operation, is_killed }));
        }
        steps.push(Step::BesideRestic(operations[random.random_range(0..operations.len())]));
        steps.push(Step::ResticPrune);
    }
    steps.shuffle(random);
    steps
}

async fn run_seed(seed: u64) {
    let (dir, repository) = repository();
    add_cheap_key(&repository, PASSPHRASE);
    let mut world = World {
        dir,
        repository,
        random: StdRng::seed_from_u64(seed),
        clouds: vec![Ownership::default()],
        backups: BTreeMap::new(),
        backup_count: 0,
        is_damaged: false,
    };
    world.back_up(0).await.unwrap();
    let mut lost = BTreeSet::new();
    for step in shuffled_steps(&mut world.random) {
        let earlier: BTreeSet<_> = world.backups.keys().cloned().collect();
        let result = Box::pin(world.step(step)).await.map_err(|error| format!("{error:#}"));
        println!("seed {seed}: {step:?}: {result:?}");
        assert!(world.is_damaged || result.err().is_none_or(|error| error.contains("injected stop")));
        let now_lost = world.lost_files().await;
        for (name, path) in now_lost.difference(&lost) {
            // Until the repair, a new backup may refer to the damaged chunk.
            let is_expected = matches!(step, Step::Damage) || (world.is_damaged && !earlier.contains(name));
            assert!(is_expected, "seed {seed}: {step:?} lost {path} of {name}");
        }
        lost = now_lost;
    }
    world.recover().await;
}

#[tokio::test]
#[ignore = "needs restic"]
async fn upkeep_in_random_order_loses_nothing() {
    let first_seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    for seed in (first_seed..).take(photon_testkit::cases(1, 10)) {
        Box::pin(run_seed(seed)).await;
    }
}
