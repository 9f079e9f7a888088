//! What people type after `photon dns` is published as they mean it, whatever a shell has made of it.

use std::{fmt::Write as _, path::Path, time::Duration};

use anyhow::{Result, ensure};
use tokio::task::yield_now;

use super::{Run, say};
use crate::{
    budget,
    cloud::{Backend, Cloud, Layout},
    dns::{DnsClient, Query, dig},
    wait::wait_for,
};

const ZONE: &str = "typed.test";
const A: u16 = 1;
const ANSWERED_AT_MOST: Duration = Duration::from_secs(1);
const ENDS_AT_MOST: Duration = Duration::from_secs(10);

/// Words after `photon dns record`, the question, and the answer.
const TYPED: [(&[&str], &str, &str, &str); 13] = [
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

/// Records are created by the command line, and asked for by `dig`.
pub(super) async fn records_are_published_as_they_are_typed(run: Run) -> Result<()> {
    let layout = Layout { backend: Backend::Embedded, ..Layout::default() };
    let cloud = Cloud::start(&run.folder, layout).await?;
    cloud.photon(&["dns", "zone", "create", ZONE, "--mailbox", "admin@example.org"])?;
    for (words, name, rtype, expected) in TYPED {
        yield_now().await;
        cloud.photon(&[&["dns", "record"], words].concat())?;
        let found = dig(cloud.dns_port(), name, rtype)?;
        ensure!(found == [expected], "{words:?} is answered as {found:?}, not as {expected}");
    }
    let start = dig(cloud.dns_port(), ZONE, "SOA")?.concat();
    ensure!(start.contains(" admin.example.org. "), "the mailbox is in {start}");
    ttl_of_0_is_published_and_stays(&cloud)?;
    what_is_odd_is_told(&cloud, &run.folder.join("told.log")).await?;
    say(&format!("{} records are published as they were typed", TYPED.len()));
    Ok(())
}

fn ttl_of_0_is_published_and_stays(cloud: &Cloud) -> Result<()> {
    let mut asker = DnsClient::new(cloud.dns_port(), budget::deadline(ANSWERED_AT_MOST))?;
    let question = Query::new(&format!("brief.{ZONE}."), A);
    let typed: [(&[&str], u8); 2] = [
        (&["create", ZONE, "brief", "A", "192.0.2.3", "--ttl-s", "0"], 3),
        (&["update", ZONE, "brief", "A", "192.0.2.4"], 4),
    ];
    for (words, address) in typed {
        cloud.photon(&[&["dns", "record"], words].concat())?;
        let answer = asker.ask(&question)?;
        // It ends with the record's TTL, the length of its data and the address.
        let is_right = answer.ends_with(&[0, 0, 0, 0, 0, 4, 192, 0, 2, address]);
        ensure!(is_right, "{words:?} is answered as {answer:x?}, not with a TTL of 0");
    }
    Ok(())
}

/// By the command that makes it so, and whenever somebody looks at the zone.
async fn what_is_odd_is_told(cloud: &Cloud, log: &Path) -> Result<()> {
    let note = "note: old.typed.test. CNAME: gone.typed.test. is inside the zone, but does not exist";
    let typed: [&[&str]; 2] =
        [&["dns", "record", "create", ZONE, "old", "CNAME", "gone"], &["dns", "zone", "show", ZONE]];
    for words in typed {
        std::fs::write(log, "")?;
        let mut photon = cloud.start_photon(words, log)?;
        let ended = wait_for("photon to end", ENDS_AT_MOST, async || photon.ended().ok().flatten()).await?;
        let told = std::fs::read_to_string(log)?;
        ensure!(ended.success() && told.contains(note), "{words:?} ended with {ended} and told {told}");
    }
    Ok(())
}

/// An import goes on for as long as the server works on it, which is longer than `--timeout-s` here.
pub(super) async fn import_outlasts_the_time_out(run: Run) -> Result<()> {
    const HOSTS: usize = 30_000;
    let layout = Layout { backend: Backend::Embedded, ..Layout::default() };
    let cloud = Cloud::start(&run.folder.join("ours"), layout).await?;
    let mut text = "$TTL 1h\n@ SOA ns1 h 1 2h 1h 2w 5m\n@ NS ns1\nns1 A 192.0.2.1\n".to_owned();
    for host in 0..HOSTS {
        writeln!(text, "host-{host} A 198.51.100.{}", host % 254 + 1)?;
    }
    let file = run.folder.join("large.zone");
    std::fs::write(&file, text)?;
    let file = file.display().to_string();
    cloud.photon(&["--timeout-s", "1", "dns", "zone", "import", ZONE, &file])?;
    let last = dig(cloud.dns_port(), &format!("host-{}.{ZONE}", HOSTS - 1), "A")?;
    ensure!(last.len() == 1, "the last host is answered as {last:?}");
    Ok(())
}
