//! Migrates a running FlashDNS with the CLI, while it serves queries and its zone is edited.

use anyhow::{Result, ensure};
use domain::base::{Message, iana::Rtype};

use super::{
    super::{Run, print_note},
    operator,
};
use crate::{
    cloud::{Cloud, Layout},
    dns::{Query, QueryLoop, addresses, lookup},
};

const ZONE: &str = "moving.example";
/// Edits in each phase.
const EDITS: usize = 10;

/// Kills `photon migrate run` midway, resumes the migration and completes it.
pub(in super::super) async fn flashdns_serves_queries_and_edits_during_migration(run: Run) -> Result<()> {
    let (cloud, _chainfire) = operator::start(&run.dir, Layout::default()).await?;
    cloud.photon(&["dns", "zone", "create", ZONE])?;
    let mut edits = Edits { cloud: &cloud, count: 0 };
    edits.create_records(EDITS)?;
    let load = start_load(cloud.dns_port());
    let log = run.dir.join("migrate.log");
    let mut migrator = cloud.start_photon(&["migrate", "run", "flashdns"], &log)?;
    edits.create_records(1)?;
    migrator.kill_9()?;
    edits.create_records(EDITS)?;
    migrator = cloud.start_photon(&["migrate", "resume", "flashdns"], &log)?;
    operator::wait_until_moved(&cloud, "flashdns", &mut migrator, || edits.create_records(1)).await?;
    edits.create_records(EDITS)?;
    cloud.photon(&["migrate", "complete", "flashdns"])?;
    edits.create_records(EDITS)?;
    let mut queries = 0;
    for client in load {
        queries += client.stop().await?;
    }
    ensure!(queries > 0, "no query was sent");
    print_note(&format!("{} edits were applied and served; none of {queries} queries was lost", edits.count));
    Ok(())
}

/// Creates records with the CLI, and checks that each is served.
struct Edits<'a> {
    cloud: &'a Cloud,
    count: usize,
}

impl Edits<'_> {
    fn create_records(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            let name = format!("r{}", self.count);
            let address = format!("192.0.2.{}", self.count % 250);
            self.cloud.photon(&["dns", "record", "create", ZONE, &name, "A", &address])?;
            let answer = lookup(self.cloud.dns_port(), &format!("{name}.{ZONE}"))?;
            ensure!(answer == [address.as_str()], "{name} is {address}, but FlashDNS returned {answer:?}");
            self.count += 1;
        }
        Ok(())
    }
}

/// Queries the first record and the SOA continuously. A lost or wrong response is an error.
fn start_load(port: u16) -> [QueryLoop; 2] {
    let record = Query::new(&format!("r0.{ZONE}."), Rtype::A.to_int());
    let soa = Query::new(&format!("{ZONE}."), Rtype::SOA.to_int());
    [QueryLoop::start(port, record, has_first_address), QueryLoop::start(port, soa, has_one_answer)]
}

fn has_first_address(response: &[u8]) -> bool {
    addresses(response).is_ok_and(|addresses| addresses == ["192.0.2.0"])
}

fn has_one_answer(response: &[u8]) -> bool {
    Message::from_octets(response)
        .is_ok_and(|message| message.no_error() && message.header_counts().ancount() == 1)
}
