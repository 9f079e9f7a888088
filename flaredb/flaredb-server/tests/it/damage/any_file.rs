//! Seeded damage to any part of any file of one replica, while another replica lags.

use std::{collections::BTreeMap, env, fs, path::Path, time::Duration};

use flaredb_client::Swap;
use rand::{
    RngExt as _, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use tokio::time::timeout;

use super::{Cluster, flush_often};
use crate::{cloud::wait_for, damaged_files::files};

const SECTOR_BYTES: usize = 512;
/// Long enough for two voters to elect a leader.
const ELECTION_WINDOW: Duration = Duration::from_millis(1_500);

/// Damages one file, and describes the damage. Even rounds target the Raft log; odd rounds cycle through the
/// kinds of file.
fn damage(dir: &Path, round: usize, random: &mut StdRng) -> String {
    let mut kinds: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for path in files(dir).into_iter().filter(|path| !path.starts_with(dir.join("damaged"))) {
        let name = path.file_name().unwrap().to_string_lossy();
        let kind = name.replace(|character: char| character.is_ascii_digit(), "");
        kinds.entry(kind).or_default().push(path);
    }
    let paths = match round {
        1 if kinds.contains_key(".sst") => &kinds[".sst"],
        _ if round.is_multiple_of(2) => &kinds[".raftlog"],
        _ => kinds.values().cycle().nth(round / 2).unwrap(),
    };
    let path = paths.choose(random).unwrap();
    let mut bytes = fs::read(path).unwrap();
    let Some(last_used) = bytes.iter().rposition(|byte| *byte != 0) else {
        fs::write(path, [0xa5; SECTOR_BYTES]).unwrap();
        return format!("filled {}", path.display());
    };
    let earliest = if random.random_bool(0.5) { last_used.saturating_sub(SECTOR_BYTES / 2) } else { 0 };
    let offset = random.random_range(earliest..=last_used);
    let sector = bytes.chunks_mut(SECTOR_BYTES).nth(offset / SECTOR_BYTES).unwrap();
    let fault = *["flip", "zeros", "noise", "truncation", "deletion"].choose(random).unwrap();
    match fault {
        "flip" => sector[offset % SECTOR_BYTES] ^= 1,
        "zeros" => sector.fill(0),
        "noise" => sector.fill_with(|| random.random()),
        _ => bytes.truncate(offset),
    }
    match fault {
        "deletion" => fs::remove_file(path).unwrap(),
        _ => fs::write(path, bytes).unwrap(),
    }
    format!("{fault} at byte {offset} of {last_used} in {}", path.display())
}

#[tokio::test]
async fn damage_to_one_replica_loses_no_write() {
    let seed = env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    let rounds = photon_testkit::cases(3, 40);
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(3, flush_often).await;
    for round in 0..rounds {
        let mut nodes = [0, 1, 2];
        nodes.shuffle(&mut random);
        let [intact, damaged, lagging] = nodes;
        cluster.kill(lagging).await;
        cluster.write(random.random_range(1..20), &"x".repeat(200)).await;
        cluster.kill(damaged).await;
        cluster.kill(intact).await;
        println!("round {round}: {}", damage(&cluster.path(damaged, ""), round, &mut random));

        // These two are a majority, which must not elect a leader that lacks the writes.
        cluster.spawn(damaged);
        cluster.spawn(lagging);
        let client = cluster.node_client(damaged);
        wait_for("the damaged node runs", async || client.cluster().status().await.ok()).await;
        let key = format!("early-{round}");
        let client = cluster.client();
        if let Ok(Ok(Swap::Done(version))) =
            timeout(ELECTION_WINDOW, client.cas_put("notes", key.clone(), "v", 0)).await
        {
            cluster.acknowledge(key, version);
        }

        cluster.spawn(intact);
        cluster.write(1, "after").await;
        cluster.assert_complete().await;
    }
}
