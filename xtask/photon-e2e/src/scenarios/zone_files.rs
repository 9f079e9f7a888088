//! Imports zone files with every syntax variant. BIND must read the same records from FlashDNS's export as
//! from the original file.

use std::{fmt::Write as _, fs, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use tokio::task::yield_now;

use super::{Run, print_note};
use crate::{
    cloud::{Backend, Cloud, Layout},
    process::install_hint,
};

const FILES: u32 = 25;
const ZONE: &str = "spelling.test";

/// A record of every type that BIND accepts in an unsigned zone.
const RECORDS: [&str; 46] = [
    "A 192.0.2.1",
    "AAAA 2001:DB8::1",
    "AFSDB 1 afs",
    "APL 1:192.0.2.0/24 !2:2001:db8::/32",
    "AVC \"app-name:x\"",
    "CAA 0 issue \"ca.example; account=1\"",
    "CERT PGP 0 0 AwEA AQ==",
    "CSYNC 66 3 A NS",
    "DHCID AwEAAQ==",
    "DNAME elsewhere.example.",
    "EUI48 00-00-5e-00-53-2a",
    "EUI64 00-00-5e-ef-10-00-00-2a",
    "GPOS \"-32.6882\" \"116.8652\" \"10.0\"",
    "HINFO PC-Intel \"Linux 5\"",
    "HIP ( 2 200100107B1A74DF365639CC39F1D578 AwEAAQ== rvs.example. )",
    "HTTPS 1 @ alpn=\"h2,h3\" port=8443",
    "HTTPS 0 svc",
    "IPSECKEY 10 1 2 192.0.2.38 AwEAAQ==",
    "ISDN \"150862028003217\" \"004\"",
    "KX 10 kx",
    "L32 10 10.1.2.0",
    "L64 10 2001:0DB8:1140:1000",
    "LOC 52 22 23.000 N 4 53 32.000 E -2.00m 0.00m 10000m 10m",
    "LOC 42 N 71 W 0",
    "LP 10 l64-subnet1",
    "MX 10 @",
    "MX 20 mail.example.",
    "NAPTR 100 10 \"u\" \"E2U+sip\" \"!^.*$!sip:info@example.org!\" .",
    "NID 10 0014:4fff:ff20:ee64",
    "NSAP 0x47.0005.80.005a00.0000.0001.e133.ffffff000161.00",
    "OPENPGPKEY AwEAAQ==",
    "PX 10 map822.example. mapx400",
    "PTR host.sub",
    "RP admin\\.box txt",
    "RT 10 relay",
    "SMIMEA 3 0 1 92003ba34942dc74 152e2f2c408d29ec",
    "SPF \"v=spf1 -all\"",
    "SRV 0 5 5060 sip",
    "SSHFP 4 2 123456789abcdef67890123456789abcdef67890123456789abcdef123456789",
    "SVCB 16 foo.example. ipv4hint=192.0.2.1 key667=\"hello\\210qoo\"",
    "TLSA 3 1 1 ( 92003ba3 4942dc74 )",
    "TXT \"a;b\" \"\" \"say \\\"hi\\\" \\\\ \\200\" bare\\ word",
    "TYPE65280 \\# 3 ab cdef",
    "URI 10 1 \"https://example.org/\"",
    "WKS 192.0.2.1 tcp smtp domain",
    "X25 \"311061700956\"",
];

/// Imports random zone files and compares each with BIND's interpretation.
pub(super) async fn zone_file_import_matches_bind(run: Run) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(run.seed);
    let layout = Layout { backend: Backend::Embedded, ..Layout::default() };
    let cloud = Cloud::start(&run.dir.join("ours"), layout).await?;
    let mut records = 0;
    for number in 1..=FILES {
        yield_now().await;
        let include_file = format!("{number}.part");
        fs::write(run.dir.join(&include_file), "inside A 192.0.2.7\n\tTXT \"of the same owner\"\n")?;
        let name = format!("{number}.zone");
        let path = run.dir.join(&name);
        fs::write(&path, zone_file(&mut rng, number, &include_file)?)?;
        let expected = parse_with_bind(&run.dir, &name)?;
        let path = path.to_str().context("the path is not valid UTF-8")?;
        cloud.photon(&["dns", "zone", "import", "--replace-apex", ZONE, path])?;
        let export_file = format!("{number}.exported");
        fs::write(run.dir.join(&export_file), cloud.photon(&["dns", "zone", "export", ZONE])?)?;
        let actual = parse_with_bind(&run.dir, &export_file)?;
        let missing: Vec<_> = expected.iter().filter(|line| !actual.contains(line)).collect();
        let extra: Vec<_> = actual.iter().filter(|line| !expected.contains(line)).collect();
        ensure!(
            missing.is_empty() && extra.is_empty(),
            "{name}: BIND has {missing:#?}, but FlashDNS has {extra:#?}"
        );
        records += actual.len();
    }
    print_note(&format!("{records} records of {FILES} files are as BIND reads them"));
    Ok(())
}

/// Generates a Latin-1 zone file with a random mix of syntax variants.
fn zone_file(rng: &mut StdRng, serial: u32, include_file: &str) -> Result<Vec<u8>> {
    let mut text = "; Büro\n".to_owned();
    if rng.random_bool(0.5) {
        writeln!(text, "$TTL {}", random_ttl(rng))?;
    }
    let soa_ttl = if rng.random_bool(0.5) { random_ttl(rng) } else { String::new() };
    writeln!(text, "@ {soa_ttl} IN SOA ns1 host\\.master ( {serial} ; the serial, (\n 2h 15M\t1w2d\n300)")?;
    writeln!(text, "\tNS ns1\nns1 A 192.0.2.53")?;
    for number in 0..rng.random_range(5..30) {
        let record = RECORDS.choose(rng).unwrap_or(&"A 192.0.2.1");
        let ttl = random_ttl(rng);
        let class = ["IN", "in", "CLASS1"].choose(rng).unwrap_or(&"IN");
        let head = match rng.random_range(0..4) {
            0 => String::new(),
            1 => format!("{ttl} "),
            2 => format!("{class} {ttl} "),
            _ => format!("{ttl}\t{class} "),
        };
        let comment = [" ; it's \"open", ";\\@", "", "\r"].choose(rng).unwrap_or(&"");
        writeln!(text, "r{number}.{ZONE}. {head}{record}{comment}")?;
        match rng.random_range(0..12) {
            0 => writeln!(text, "$ORIGIN part{number}.{ZONE}.\nhere CNAME @\n$ORIGIN {ZONE}.")?,
            1 => writeln!(text, "$GENERATE 1-9/2 g{number}-${{0,3,x}} {ttl} A 192.0.2.$")?,
            2 => writeln!(text, "$INCLUDE {include_file} i{number}")?,
            3 => writeln!(text, "$TTL {}", random_ttl(rng))?,
            _ => (),
        }
    }
    Ok(text.chars().map(u8::try_from).collect::<Result<_, _>>()?)
}

fn random_ttl(rng: &mut StdRng) -> String {
    ["0", "60", "1h", "1H30M", "2d", "1w"].choose(rng).map_or_else(String::new, |time| (*time).to_owned())
}

/// Returns the sorted records that BIND reads from a file.
fn parse_with_bind(dir: &Path, name: &str) -> Result<Vec<String>> {
    let ignore = [
        "-i", "none", "-k", "ignore", "-m", "ignore", "-M", "ignore", "-n", "ignore", "-S", "ignore", "-r",
        "ignore",
    ];
    let output = Command::new("named-compilezone")
        .args(ignore)
        .args(["-q", "-s", "full", "-o", "-", ZONE, name])
        .current_dir(dir)
        .output()
        .with_context(|| format!("named-compilezone cannot be run{}", install_hint("named")))?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "BIND rejects {name}: {stdout}{stderr}");
    let mut lines: Vec<String> =
        stdout.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    lines.sort();
    Ok(lines)
}
