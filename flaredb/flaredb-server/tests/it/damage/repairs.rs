//! Combined faults on three voters. No step of a repair loses a copy of a write, and writes resume if they can.

use std::{collections::BTreeSet, env, time::Duration};

use photon_testkit::{disk::Disk, wait_for};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{sleep, timeout};

use super::{
    Cluster,
    copies::{self, LOGS, TABLES},
    flush_often,
};

const NODES: [usize; 3] = [0, 1, 2];
const MAJORITY: usize = 2;
/// The state has about 4 MiB.
const VALUES: usize = 64;
const VALUE_BYTES: usize = 64 << 10;
const DISK_MIB: u32 = 160;
/// A start frees another 4 MiB that the killed process had preallocated. That is too little for a copy of the
/// state with its margin of 8 MiB, unless the damaged state is dropped.
const SMALL_DISK_FREE_BYTES: u64 = 5 << 20;
const READ_ERRORS_DURATION: Duration = Duration::from_millis(1_500);
/// Long enough for a damaged voter to win an election, and for all others to ask it for a repair.
const OBSERVATION: Duration = Duration::from_secs(6);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// On a small disk, only a small namespace may grow.
const SMALL_NAMESPACE: &str = "default";
const DROP_MESSAGE: &str = "deleting the damaged state";

/// The faults of one round. Each list holds nodes.
#[derive(Debug, Default)]
struct Faults {
    damaged_tables: Vec<usize>,
    damaged_logs: Vec<usize>,
    read_errors: Vec<usize>,
    small_disks: Vec<usize>,
    /// Missed the last writes.
    lagging: Option<usize>,
    down: Option<usize>,
}

impl Faults {
    fn random(random: &mut StdRng) -> Self {
        let mut nodes = |probability| NODES.into_iter().filter(|_| random.random_bool(probability)).collect();
        Self {
            damaged_tables: nodes(0.45),
            damaged_logs: nodes(0.15),
            read_errors: nodes(0.35),
            small_disks: nodes(0.5),
            lagging: random.random_bool(0.5).then(|| random.random_range(0..NODES.len())),
            down: random.random_bool(0.5).then(|| random.random_range(0..NODES.len())),
        }
    }

    /// Whether a running majority has intact logs, and one of them has an intact state.
    fn allow_writes(&self) -> bool {
        let voters =
            NODES.into_iter().filter(|node| self.down != Some(*node) && !self.damaged_logs.contains(node));
        let voters: Vec<usize> = voters.collect();
        voters.len() >= MAJORITY && voters.iter().any(|node| !self.damaged_tables.contains(node))
    }
}

/// The values that one node holds.
#[derive(Debug, Default)]
struct Copies {
    /// In any table, also an archived one.
    tables: BTreeSet<usize>,
    /// In the log that is in use.
    log: BTreeSet<usize>,
    /// In any table or log.
    anywhere: BTreeSet<usize>,
}

struct Round {
    cluster: Cluster,
    faults: Faults,
    /// What each node held when the faults began.
    before: Vec<Copies>,
    /// The keys that were written since.
    late_keys: Vec<&'static str>,
    disks: Vec<Disk>,
}

impl Round {
    /// Starts a cluster, writes to it, and restarts it with the faults.
    async fn start(faults: Faults, random: &mut StdRng) -> Self {
        let disks: Vec<Disk> = NODES.into_iter().map(|_| Disk::of_mib(DISK_MIB)).collect();
        let mut data_dirs = disks.iter().map(|disk| disk.path().join("data"));
        let mut cluster = Cluster::start(NODES.len(), |config| {
            flush_often(config);
            config.node.data_dir = data_dirs.next().unwrap();
            config.storage.audit_interval_ms = 700;
            config.storage.log_entries_kept = 60;
            config.storage.space_low_bytes = 512 << 10;
        })
        .await;
        cluster
            .write_values((0..VALUES).map(|number| copies::value(number, VALUE_BYTES, random)).collect())
            .await;
        cluster.assert_complete().await;
        for node in NODES {
            cluster.wait_for_flush(node).await;
        }
        if let Some(node) = faults.lagging {
            cluster.kill(node).await;
        }
        cluster
            .write_values((VALUES..VALUES + 3).map(|number| copies::value(number, 4_096, random)).collect())
            .await;
        cluster.kill_all().await;
        let mut round = Self { cluster, faults, before: Vec::new(), late_keys: Vec::new(), disks };
        round.inject_faults().await;
        round
    }

    async fn inject_faults(&mut self) {
        let Self { cluster, faults, disks, .. } = self;
        for node in &faults.damaged_tables {
            copies::damage(&cluster.path(*node, "state"), TABLES);
        }
        for node in &faults.damaged_logs {
            copies::damage(&cluster.path(*node, "raft"), LOGS);
        }
        for node in &faults.small_disks {
            disks[*node].fill_except(SMALL_DISK_FREE_BYTES);
        }
        self.before = NODES.into_iter().map(|node| self.copies(node)).collect();
        // A table that was being written at the kill is deleted at start. The log has its values.
        self.before.iter_mut().for_each(|before| before.tables.retain(|number| *number < VALUES));
        for node in NODES.into_iter().filter(|node| self.faults.down != Some(*node)) {
            self.cluster.spawn(node);
        }
        if self.faults.read_errors.is_empty() {
            return;
        }
        // The errors reach a node while it starts, or while it runs.
        if self.faults.lagging.is_none() {
            self.observe(READ_ERRORS_DURATION).await;
        }
        self.faults.read_errors.iter().for_each(|node| self.cluster.fail_reads(*node, ""));
        self.observe(READ_ERRORS_DURATION).await;
        self.faults.read_errors.iter().for_each(|node| self.cluster.end_read_errors(*node));
    }

    fn copies(&self, node: usize) -> Copies {
        let dir = self.cluster.path(node, "");
        let tables = copies::values_in(&dir, TABLES);
        let anywhere = &tables | &copies::values_in(&dir, LOGS);
        Copies { log: copies::values_in(&dir.join("raft/log"), LOGS), tables, anywhere }
    }

    fn is_intact(&self, node: usize) -> bool {
        copies::is_intact(&self.cluster.path(node, "state"), TABLES)
    }

    /// Whether a node may drop its state: it is damaged, and a majority runs with intact ones.
    fn may_drop_state(&self, node: usize) -> bool {
        let others = NODES.into_iter().filter(|other| *other != node && self.cluster.is_running(*other));
        let intact_others = others.filter(|other| self.is_intact(*other)).count();
        let is_short = self.faults.small_disks.contains(&node);
        self.faults.damaged_tables.contains(&node) && is_short && intact_others >= MAJORITY
    }

    /// Describes a forbidden loss of copies on a node.
    fn violation(&self, node: usize) -> Option<&'static str> {
        let before = &self.before[node];
        let now = self.copies(node);
        let has_dropped = self.cluster.log(node).contains(DROP_MESSAGE);
        if !self.faults.damaged_logs.contains(&node) && !now.log.is_superset(&before.log) {
            return Some("gave up its intact log");
        }
        let has_lost_values =
            !now.tables.is_superset(&before.tables) || !now.anywhere.is_superset(&before.anywhere);
        if (has_dropped || has_lost_values) && !self.may_drop_state(node) {
            return Some("gave up copies without a replacement or a majority");
        }
        let was_damaged =
            self.faults.damaged_tables.contains(&node) || self.faults.damaged_logs.contains(&node);
        (!was_damaged && self.cluster.path(node, "damaged").exists()).then_some("replaced intact files")
    }

    fn check_copies(&self) {
        for node in NODES {
            // A search misses a file that is renamed meanwhile, but three in a row do not.
            if let Some(violations) = (0..3).map(|_| self.violation(node)).collect::<Option<Vec<_>>>() {
                panic!("violation: node {node} {}", violations[0]);
            }
        }
    }

    /// Checks the copies repeatedly, until `work` is done.
    async fn checked<T>(&self, work: impl Future<Output = T>) -> T {
        let check = async {
            loop {
                tokio::task::block_in_place(|| self.check_copies());
                sleep(SAMPLE_INTERVAL).await;
            }
        };
        let result = tokio::select! {
            result = work => result,
            never = check => never,
        };
        self.check_copies();
        result
    }

    async fn observe(&self, duration: Duration) {
        self.checked(sleep(duration)).await;
    }

    async fn wait_until(&self, description: &str, condition: impl Fn() -> bool) {
        self.checked(photon_testkit::wait_until(description, condition)).await;
    }

    /// Waits until a write succeeds.
    async fn write(&mut self, key: &'static str) {
        let client = self.cluster.client();
        let put = async || {
            let result = timeout(Duration::from_secs(2), client.cas_put(SMALL_NAMESPACE, key, "v", 0)).await;
            // A conflict shows that an earlier attempt took effect.
            result.ok()?.ok()
        };
        self.checked(wait_for("writes resume", put)).await;
        self.late_keys.push(key);
    }

    /// Lets the cluster repair what it can, then ends the remaining faults and reads all data.
    async fn finish(mut self) {
        if self.faults.allow_writes() {
            self.write("unaided").await;
        } else {
            self.observe(OBSERVATION).await;
            NODES.into_iter().for_each(|node| copies::undo_damage(&self.cluster.path(node, "")));
        }
        self.faults.small_disks.iter().for_each(|node| self.disks[*node].free());
        if let Some(node) = self.faults.down.filter(|node| !self.cluster.is_running(*node)) {
            self.cluster.spawn(node);
        }
        self.write("final").await;
        self.wait_until("all states are intact", || NODES.into_iter().all(|node| self.is_intact(node))).await;
        self.checked(self.cluster.assert_complete()).await;
        let client = self.cluster.client();
        for key in &self.late_keys {
            let read = wait_for("a node serves", async || client.get(SMALL_NAMESPACE, *key).await.ok()).await;
            assert!(read.record.is_some(), "{key} is lost");
        }
        self.cluster.kill_all().await;
    }
}

async fn start(faults: Faults) -> Round {
    Round::start(faults, &mut StdRng::seed_from_u64(1)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn seeded_faults_lose_no_copy() {
    let seed: u64 = env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    for round in 0..photon_testkit::cases(2, 20) {
        let mut random = StdRng::seed_from_u64(seed.wrapping_mul(1_000).wrapping_add(round));
        let faults = Faults::random(&mut random);
        println!("round {round}: {faults:?}");
        Round::start(faults, &mut random).await.finish().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn passing_read_errors_on_all_voters_replace_nothing() {
    let round = start(Faults { read_errors: NODES.to_vec(), ..Faults::default() }).await;
    assert!(NODES.into_iter().all(|node| round.cluster.log(node).contains("Input/output error")));
    round.finish().await;
}

/// The intact voter lacks the last writes, so the damaged one must lead first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn damaged_voter_passes_on_its_log_and_keeps_the_quorum() {
    let faults = Faults { damaged_tables: vec![1], lagging: Some(0), down: Some(2), ..Faults::default() };
    let mut round = start(faults).await;
    round.write("early").await;
    round.wait_until("the state is rebuilt", || round.is_intact(1)).await;
    round.finish().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root"]
async fn small_disk_drops_its_state_only_after_a_majority_has_verified() {
    let faults = Faults { damaged_tables: vec![0], small_disks: vec![0], down: Some(2), ..Faults::default() };
    let mut round = start(faults).await;
    let is_refused = || round.cluster.log(0).contains("2 other voters must be running with verified files");
    round.wait_until("the leader refuses", is_refused).await;
    round.write("early").await;

    round.cluster.spawn(2);

    round.wait_until("the state is rebuilt", || round.is_intact(0)).await;
    assert!(round.cluster.log(0).contains(DROP_MESSAGE));
    round.checked(round.cluster.assert_complete()).await;
    round.finish().await;
}
