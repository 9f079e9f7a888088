//! FlashDNS itself moves, by the operator's commands: it answers, and is edited, all the while.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{
    super::{Run, say},
    operator,
};
use crate::{
    budget,
    cloud::{Cloud, Layout},
    dns::dig,
    process::Process,
    wait::Timeout,
};

const ZONE: &str = "moving.example";
/// Queries a second, for so many seconds at most: longer than all patience here together.
const QUERIES: &str = "1000";
const SECONDS: &str = "600";
const REPORT: &str = "dnsperf.log";
const REPORTED_AT_MOST: Duration = Duration::from_secs(10);
/// Edits in each phase.
const EDITS: usize = 10;

/// `photon migrate run` is killed in the middle and typed again; then the move is completed.
pub(in super::super) async fn flashdns_answers_and_is_edited_while_its_zones_move(run: Run) -> Result<()> {
    let (cloud, _keys) = operator::start(&run.folder, Layout::default()).await?;
    cloud.photon(&["dns", "zone", "create", ZONE])?;
    let mut edits = Edits { cloud: &cloud, made: 0 };
    edits.make(EDITS)?;
    let mut load = load(&run.folder, cloud.dns_port())?;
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
    let lost = all_answered(&mut load, &run.folder).await?;
    say(&format!("{} edits were made and answered; {lost}", edits.made));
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
            let answer = dig(self.cloud.dns_port(), &format!("{name}.{ZONE}"), "A")?;
            ensure!(answer == [address.as_str()], "{name} is {address}, and dig answers {answer:?}");
            self.made += 1;
        }
        Ok(())
    }
}

/// Asks steadily until it is ended.
fn load(folder: &Path, port: u16) -> Result<Process> {
    let (queries, port) = (folder.join("queries"), port.to_string());
    std::fs::write(&queries, format!("r0.{ZONE} A\nr1.{ZONE} A\n{ZONE} SOA\n"))?;
    let queries = queries.display().to_string();
    let timeout_s = budget::deadline(Duration::from_secs(1)).as_secs().to_string();
    #[rustfmt::skip]
    let words = ["-s", "127.0.0.1", "-p", &port, "-Q", QUERIES, "-l", SECONDS, "-t", &timeout_s, "-d", &queries];
    Process::start("dnsperf", &words, &folder.join(REPORT))
}

/// Ends the load, as Ctrl-C does; every query must have been answered with what there is.
async fn all_answered(load: &mut Process, folder: &Path) -> Result<String> {
    ensure!(load.ended()?.is_none(), "dnsperf has ended before: {}", load.last_words());
    kill(Pid::from_raw(i32::try_from(load.pid())?), Signal::SIGINT)?;
    let patience = Timeout::new("dnsperf's report", REPORTED_AT_MOST);
    while load.ended()?.is_none() {
        patience.look_again().await?;
    }
    let report = std::fs::read_to_string(folder.join(REPORT))?;
    let figure = |name: &str| {
        let line = report.lines().find_map(|line| line.trim().strip_prefix(name)).map(str::trim);
        line.with_context(|| format!("dnsperf does not say {name:?}:\n{report}"))
    };
    let [sent, lost, codes] = ["Queries sent:", "Queries lost:", "Response codes:"].map(figure);
    let (sent, lost, codes) = (sent?, lost?, codes?);
    ensure!(lost.starts_with("0 "), "of {sent} queries, {lost} were lost");
    ensure!(codes.starts_with("NOERROR") && !codes.contains(','), "not all answers were good: {codes}");
    Ok(format!("dnsperf sent {sent} queries and lost {lost}"))
}
