//! Records entered with `photon dns` are published as the user intended, even after the shell has removed
//! their quoting.

use std::{
    fmt::Write as _,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use tokio::task::yield_now;

use super::{Run, print_note};
use crate::{
    budget,
    cloud::{Backend, Cloud, Layout},
    dns::{DnsClient, Query, dig},
    wait::wait_for,
};

const ZONE: &str = "typed.test";
const A: u16 = 1;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The arguments of `photon dns record`, the query name and type, and the expected answer.
const CASES: [(&[&str], &str, &str, &str); 13] = [
    (&["create", ZONE, "@", "TXT", "v=spf1 mx -all"], ZONE, "TXT", "\"v=spf1 mx -all\""),
    (
        &["create", ZONE, "_dmarc", "TXT", "v=DMARC1; p=none"],
        "_dmarc.typed.test",
        "TXT",
        "\"v=DMARC1; p=none\"",
    ),
    (&["create", ZONE, "two", "TXT", "\"one\" \"two\""], "two.typed.test", "TXT", "\"one\" \"two\""),
    (
        &["create", ZONE, "_acme-challenge", "TXT", "-Zk3vQx0", "--ttl-s", "60"],
        "_acme-challenge.typed.test",
        "TXT",
        "\"-Zk3vQx0\"",
    ),
    (&["create", ZONE, "@", "MX", "10 mail.example.net"], ZONE, "MX", "10 mail.example.net."),
    (
        &["create", ZONE, "shop", "CNAME", "shops.example.net"],
        "shop.typed.test",
        "CNAME",
        "shops.example.net.",
    ),
    (&["create", ZONE, "ftp", "CNAME", "www"], "ftp.typed.test", "CNAME", "www.typed.test."),
    (&["create", ZONE, "www.typed.test", "A", "192.0.2.1"], "www.typed.test", "A", "192.0.2.1"),
    (
        &["create", ZONE, "_sip._tcp", "SRV", "0 5 5060 sip.example.net"],
        "_sip._tcp.typed.test",
        "SRV",
        "0 5 5060 sip.example.net.",
    ),
    (&["create", ZONE, "h", "HTTPS", "1 @ alpn=h2"], "h.typed.test", "HTTPS", "1 typed.test. alpn=\"h2\""),
    (
        &["create", ZONE, "@", "CAA", "0 issue ca.example.net; account=1"],
        ZONE,
        "CAA",
        "0 issue \"ca.example.net; account=1\"",
    ),
    (&["create", ZONE, "spf", "SPF", "v=spf1 -all"], "spf.typed.test", "SPF", "\"v=spf1 -all\""),
    (&["update", ZONE, "www", "A", "192.0.2.2"], "www.typed.test", "A", "192.0.2.2"),
];

/// Creates records with the CLI and queries them with `dig`.
pub(super) async fn cli_records_are_published_as_entered(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, ..Layout::default() };
    let cloud = Cloud::start(&run.dir, layout).await?;
    cloud.photon(&["dns", "zone", "create", ZONE, "--mailbox", "admin@example.org"])?;
    for (args, name, rtype, expected) in CASES {
        yield_now().await;
        cloud.photon(&[&["dns", "record"], args].concat())?;
        let actual = dig(cloud.dns_port(), name, rtype)?;
        ensure!(actual == [expected], "{args:?} is served as {actual:?}, not as {expected}");
    }
    let soa = dig(cloud.dns_port(), ZONE, "SOA")?.concat();
    ensure!(soa.contains(" admin.example.org. "), "wrong mailbox in the SOA record: {soa}");
    check_zero_ttl(&cloud)?;
    check_dangling_cname_note(&cloud, &run.dir.join("told.log")).await?;
    print_note(&format!("{} records are published as they were typed", CASES.len()));
    Ok(())
}

fn check_zero_ttl(cloud: &Cloud) -> Result<()> {
    let mut client = DnsClient::new(cloud.dns_port(), budget::deadline(RESPONSE_TIMEOUT))?;
    let query = Query::new(&format!("brief.{ZONE}."), A);
    let commands: [(&[&str], u8); 2] = [
        (&["create", ZONE, "brief", "A", "192.0.2.3", "--ttl-s", "0"], 3),
        (&["update", ZONE, "brief", "A", "192.0.2.4"], 4),
    ];
    for (args, address) in commands {
        cloud.photon(&[&["dns", "record"], args].concat())?;
        let response = client.query(&query)?;
        // The response ends with the record's TTL, RDLENGTH and address.
        let is_right = response.ends_with(&[0, 0, 0, 0, 0, 4, 192, 0, 2, address]);
        ensure!(is_right, "{args:?} is served as {response:x?}, not with a TTL of 0");
    }
    Ok(())
}

/// A dangling CNAME is reported both when it is created and by `zone show`.
async fn check_dangling_cname_note(cloud: &Cloud, log: &Path) -> Result<()> {
    let note = "note: old.typed.test. CNAME: gone.typed.test. is inside the zone, but does not exist";
    let commands: [&[&str]; 2] =
        [&["dns", "record", "create", ZONE, "old", "CNAME", "gone"], &["dns", "zone", "show", ZONE]];
    for args in commands {
        std::fs::write(log, "")?;
        let mut photon = cloud.start_photon(args, log)?;
        let status = wait_for("photon to exit", EXIT_TIMEOUT, async || photon.ended().ok().flatten()).await?;
        let output = std::fs::read_to_string(log)?;
        ensure!(
            status.success() && output.contains(note),
            "{args:?} exited with {status} and printed {output}"
        );
    }
    Ok(())
}

/// An import continues while the server makes progress, even beyond `--timeout-s`. The zone's size doubles
/// until its import takes long enough to show that.
pub(super) async fn zone_import_outlasts_cli_timeout(run: Run) -> Result<()> {
    const HOST_COUNTS: [usize; 6] = [30_000, 60_000, 120_000, 240_000, 480_000, 960_000];
    /// A debug build on a busy host can take most of a second for one batch.
    const TIMEOUT_S: u64 = if cfg!(debug_assertions) { 3 } else { 1 };
    /// Twice the timeout, because the measured time includes the CLI's startup.
    const DURATION_MIN: Duration = Duration::from_secs(2 * TIMEOUT_S);
    let layout = Layout { backend: Backend::Embedded, ..Layout::default() };
    let cloud = Cloud::start(&run.dir.join("ours"), layout).await?;
    let file = run.dir.join("large.zone").display().to_string();
    for hosts in HOST_COUNTS {
        let zone = format!("hosts-{hosts}.test");
        std::fs::write(&file, zone_file(hosts)?)?;
        let started = Instant::now();
        cloud.photon(&["--timeout-s", &TIMEOUT_S.to_string(), "dns", "zone", "import", &zone, &file])?;
        let elapsed = started.elapsed();
        let last = dig(cloud.dns_port(), &format!("host-{}.{zone}", hosts - 1), "A")?;
        ensure!(last.len() == 1, "the last host is served as {last:?}");
        if elapsed > DURATION_MIN {
            print_note(&format!(
                "importing {hosts} hosts took {elapsed:.1?}, with a timeout of {TIMEOUT_S} s"
            ));
            return Ok(());
        }
    }
    bail!("no import took {DURATION_MIN:?}, so the timeout was not tested");
}

fn zone_file(hosts: usize) -> Result<String> {
    let mut text = "$TTL 1h\n@ SOA ns1 h 1 2h 1h 2w 5m\n@ NS ns1\nns1 A 192.0.2.1\n".to_owned();
    for host in 0..hosts {
        writeln!(text, "host-{host} A 198.51.100.{}", host % 254 + 1)?;
    }
    Ok(text)
}
