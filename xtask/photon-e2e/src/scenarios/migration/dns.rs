//! FlashDNS itself moves, by the operator's commands: it answers, and is edited, all the while.

use anyhow::{Result, ensure};
use domain::base::{Message, iana::Rtype};

use super::{
    super::{Run, say},
    operator,
};
use crate::{
    cloud::{Cloud, Layout},
    dns::{Asking, Query, addresses, lookup},
};

const ZONE: &str = "moving.example";
/// Edits in each phase.
const EDITS: usize = 10;

/// `photon migrate run` is killed in the middle and typed again; then the move is completed.
pub(in super::super) async fn flashdns_answers_and_is_edited_while_its_zones_move(run: Run) -> Result<()> {
    let (cloud, _keys) = operator::start(&run.folder, Layout::default()).await?;
    cloud.photon(&["dns", "zone", "create", ZONE])?;
    let mut edits = Edits { cloud: &cloud, made: 0 };
    edits.make(EDITS)?;
    let load = start_load(cloud.dns_port());
    let log = run.folder.join("migrate.log");
    let mut migrator = cloud.start_photon(&["migrate", "run", "flashdns"], &log)?;
    edits.make(1)?;
    migrator.kill_9()?;
    edits.make(EDITS)?;
    migrator = cloud.start_photon(&["migrate", "resume", "flashdns"], &log)?;
    operator::until_moved(&cloud, "flashdns", &mut migrator, || edits.make(1)).await?;
    edits.make(EDITS)?;
    cloud.photon(&["migrate", "complete", "flashdns"])?;
    edits.make(EDITS)?;
    let mut queries = 0;
    for client in load {
        queries += client.stop().await?;
    }
    ensure!(queries > 0, "no query was sent");
    say(&format!("{} edits were made and answered; none of {queries} queries was lost", edits.made));
    Ok(())
}

/// Records that are made by command, each of which is then answered.
struct Edits<'a> {
    cloud: &'a Cloud,
    made: usize,
}

impl Edits<'_> {
    fn make(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            let (name, address) = (format!("r{}", self.made), format!("192.0.2.{}", self.made % 250));
            self.cloud.photon(&["dns", "record", "create", ZONE, &name, "A", &address])?;
            let answer = lookup(self.cloud.dns_port(), &format!("{name}.{ZONE}"))?;
            ensure!(answer == [address.as_str()], "{name} is {address}, and FlashDNS answers {answer:?}");
            self.made += 1;
        }
        Ok(())
    }
}

/// Queries the first record and the SOA continuously. A lost or wrong response is an error.
fn start_load(port: u16) -> [Asking; 2] {
    let record = Query::new(&format!("r0.{ZONE}."), Rtype::A.to_int());
    let soa = Query::new(&format!("{ZONE}."), Rtype::SOA.to_int());
    [Asking::start(port, record, has_first_address), Asking::start(port, soa, has_one_answer)]
}

fn has_first_address(response: &[u8]) -> bool {
    addresses(response).is_ok_and(|addresses| addresses == ["192.0.2.0"])
}

fn has_one_answer(response: &[u8]) -> bool {
    Message::from_octets(response)
        .is_ok_and(|message| message.no_error() && message.header_counts().ancount() == 1)
}
