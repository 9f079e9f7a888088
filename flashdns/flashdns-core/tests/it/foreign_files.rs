//! Importing zone files written by other name servers, providers and editors, and the resulting warnings.

use flashdns_core::{
    Name,
    present::{self, Included},
};

fn apex() -> Name {
    "example.org".parse().unwrap()
}

/// The record sets of a file as lines, and its notes.
fn read(file: impl AsRef<[u8]>) -> (String, String) {
    let file = present::parse_file(file, &apex()).unwrap();
    let notes: Vec<String> = file.notes.iter().map(ToString::to_string).collect();
    (file.sets.iter().map(present::set_lines).collect::<String>().replace('\t', " "), notes.join("\n"))
}

fn lines(file: impl AsRef<[u8]>) -> String {
    let (lines, notes) = read(file);
    assert_eq!(notes, "");
    lines
}

#[test]
fn durations_accept_units() {
    let text = "$TTL 1h30m\n@ SOA ns h 1 1D 2H 4W 1H\na A 192.0.2.1\nb 2m A 192.0.2.2\n";
    let expected = "example.org. 5400 IN SOA ns.example.org. h.example.org. 1 86400 7200 2419200 3600\n\
                    a.example.org. 5400 IN A 192.0.2.1\nb.example.org. 120 IN A 192.0.2.2\n";
    assert_eq!(lines(text), expected);
}

#[test]
fn at_sign_means_origin_in_every_type() {
    // An escaped `@` elsewhere in the file has no effect.
    let text = "; ask info\\@example.org\n$TTL 60\nq TXT \"\\@ \\064\"\na CNAME @\nb HTTPS 1 @ alpn=h2\nc RP @ @\n\
                d NAPTR 1 1 \"\" \"\" \"\" @\ne SRV 0 0 1 @\n";
    let lines = lines(text);
    for part in [
        "CNAME example.org.",
        "HTTPS 1 example.org. alpn=h2",
        "RP example.org. example.org.",
        "\"\" example.org.\n",
    ] {
        assert!(lines.contains(part), "{part}: {lines}");
    }
    assert!(lines.contains("TXT \"@ @\"") && lines.contains("SRV 0 0 1 example.org."), "{lines}");
}

#[test]
fn missing_ttl_defaults_as_in_bind() {
    let ttls = |text: &str| {
        lines(text)
            .lines()
            .map(|line| line.split(' ').nth(1).unwrap().to_owned())
            .collect::<Vec<_>>()
            .join(" ")
    };
    // As in Windows exports: the SOA minimum is the default TTL.
    assert_eq!(ttls("@ SOA a b 1 2 3 4 86400\na 60 A 192.0.2.1\nb A 192.0.2.2\n"), "86400 60 86400");
    // RFC 1035: the last explicit TTL applies.
    assert_eq!(ttls("@ 900 SOA a b 1 2 3 4 5\na 60 A 192.0.2.1\nb A 192.0.2.2\n"), "900 60 60");
    assert_eq!(ttls("$TTL 0\na A 192.0.2.1\nb 60 A 192.0.2.2\nc A 192.0.2.3\n"), "0 60 0");
    assert_eq!(ttls("a A 192.0.2.1\n"), "3600");
}

#[test]
fn strings_are_octets_and_long_ones_are_split() {
    let long = "x".repeat(300);
    let full = "x".repeat(255);
    let text = format!("a 1 TXT \"{long}\"\nb 1 TXT ( \"v=DKIM1; \"\"p=AA\" )\n");
    let expected = format!(
        "a.example.org. 1 IN TXT \"{full}\" \"{}\"\nb.example.org. 1 IN TXT \"v=DKIM1; \" \"p=AA\"\n",
        "x".repeat(45)
    );
    assert_eq!(lines(text), expected);
    assert_eq!(lines(b"a 1 TXT \"caf\xe9\" ; B\xfcro\n"), "a.example.org. 1 IN TXT \"caf\\233\"\n");
    assert_eq!(lines("\u{feff}a 1 TXT \"\u{e9}\"\r\n"), "a.example.org. 1 IN TXT \"\\195\\169\"\n");
}

#[test]
fn out_of_zone_record_is_skipped_with_note() {
    let (lines, notes) = read("ns.other.example. 1 A 192.0.2.1\n 1 AAAA ::1\na 1 A 192.0.2.2\n");
    assert_eq!(lines, "a.example.org. 1 IN A 192.0.2.2\n");
    assert!(
        notes.starts_with("line 1: ns.other.example. is outside the zone and was skipped\nline 2:"),
        "{notes}"
    );
    let many: String = (0..60).map(|number| format!("a{number}. 1 A 192.0.2.1\n")).collect();
    assert!(read(many).1.ends_with("\n10 more notes of this kind are not shown"));
}

#[test]
fn cloudflare_dialect_is_applied() {
    let text = ";; Domain:     example.org.\n;; SOA Record\nexample.org\t3600\tIN\tSOA\ta.ns.example. dns.ns.example. 1 2 3 4 5\n\
                \n;; A Records\nexample.org.\t1\tIN\tA\t192.0.2.10 ; cf_tags=cf-proxied:true\nb.example.org. 2 IN A 192.0.2.1\n";
    let (lines, notes) = read(text);
    assert!(
        lines.starts_with("example.org. 300 IN A 192.0.2.10\nexample.org. 3600 IN SOA a.ns.example."),
        "{lines}"
    );
    assert!(lines.ends_with("b.example.org. 2 IN A 192.0.2.1\n"), "{lines}");
    assert!(
        notes.contains("line 3: example.org. has no final dot") && notes.contains("affected records: 1"),
        "{notes}"
    );
    assert!(self::lines("a 1 A 192.0.2.1\n").contains(" 1 IN A"), "TTL 1 is literal in other dialects");
}

#[test]
fn godaddy_host_names_are_absolute() {
    let text = "; Domain: example.org\n; Exported (y-m-d hh:mm:ss): 2016-04-04 07:25:42\nEXAMPLE.ORG. 1 SOA ns1.host.example\thelp.host.example (\n\
                1 2 3 4 5 )\n@ 1 MX 5 MX.HOST.EXAMPLE\nwww 1 CNAME @\nftp 1 CNAME www\nx.y 1 CNAME z.host.example.\n";
    let (lines, notes) = read(text);
    for part in [
        "SOA ns1.host.example. help.host.example. 1 2 3 4 5",
        "MX 5 MX.HOST.EXAMPLE.\n",
        "www.example.org. 1 IN CNAME example.org.\n",
        "ftp.example.org. 1 IN CNAME www.example.org.\n",
        "x.y.example.org. 1 IN CNAME z.host.example.\n",
    ] {
        assert!(lines.contains(part), "{part}: {lines}");
    }
    assert!(
        notes.starts_with("host names without a final dot were read as fully qualified")
            && notes.ends_with(": 2"),
        "{notes}"
    );
}

#[test]
fn windows_export_is_parsed() {
    let (lines, notes) = read("pc [AGE:3633973] 1200 A 192.0.2.77\n@ 0 WINS L2 C900 ( 192.0.2.1 )\n");
    assert_eq!(lines, "pc.example.org. 1200 IN A 192.0.2.77\n");
    assert!(notes.starts_with("line 2: a WINS record was skipped"), "{notes}");
}

#[test]
fn provider_specific_owner_syntax_gets_notes() {
    let (lines, notes) = read("_sip._tls.@ 1 SRV 1 1 443 sip.example.net.\n\\052 1 A 192.0.2.1\n");
    assert!(lines.contains("_sip._tls.\\@.example.org.") && lines.contains("4.example.org."), "{lines}");
    assert!(notes.contains("line 1:") && notes.contains("line 2:"), "{notes}");
}

#[test]
fn generate_directive_matches_bind() {
    let text = "$TTL 60\n$GENERATE 10-12/2 host-${0,3} A 192.0.2.$\n$GENERATE 1-1 $ 30 IN CNAME $.0/25.2.0.192.in-addr.arpa.\n";
    let expected = "1.example.org. 30 IN CNAME 1.0/25.2.0.192.in-addr.arpa.\n\
                    host-010.example.org. 60 IN A 192.0.2.10\nhost-012.example.org. 60 IN A 192.0.2.12\n";
    assert_eq!(lines(text), expected);
}

#[test]
fn json_and_html_are_detected_only_on_parse_failure() {
    let error_message = |file: &str| present::parse_file(file, &apex()).unwrap_err().to_string();
    assert!(error_message("\n{ \"ResourceRecordSets\": [] }").contains("is JSON"));
    assert!(error_message("<!DOCTYPE html>\n<html>").contains("is a web page"));
    assert_eq!(lines("{a 60 A 192.0.2.1\n"), "{a.example.org. 60 IN A 192.0.2.1\n");
}

#[test]
fn include_reads_supplied_files() {
    let included = Included::from([
        ("hosts".to_owned(), b"$ORIGIN x\na A 192.0.2.1\n$INCLUDE more\n".to_vec()),
        ("more".to_owned(), b"b A 192.0.2.2\n".to_vec()),
        ("bad".to_owned(), b"\nb A 1\n".to_vec()),
        ("loop".to_owned(), b"$INCLUDE loop\n".to_vec()),
    ]);
    let read = |text: &str| match present::parse_files(text.as_bytes(), &included, &apex()) {
        Ok(file) => file.sets.iter().map(|set| set.owner.to_string()).collect::<Vec<_>>().join(" "),
        Err(error) => error.to_string(),
    };
    let owners = read("$TTL 1\no A 192.0.2.9\n$INCLUDE hosts sub\n AAAA ::1\nc A 192.0.2.3\n");
    assert_eq!(
        owners,
        "c.example.org. o.example.org. o.example.org. a.x.sub.example.org. b.x.sub.example.org."
    );
    assert!(read("$INCLUDE bad\n").starts_with("bad: line 2: b.example.org. A:"));
    assert!(read("$INCLUDE loop\n").contains("more than 8 deep"));
}
