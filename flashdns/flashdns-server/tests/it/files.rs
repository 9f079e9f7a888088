//! Zone file import and export.

use std::fmt::Write as _;

use domain::base::iana::Rcode;
use flashdns_proto::v1;
use tonic::Code;

use crate::{
    dns,
    node::{Node, set, wait_for},
};

const FILE: &str = r#"$ORIGIN example.org.
$TTL 300
@        3600 IN SOA ns1 hostmaster 2024010101 7200 900 1209600 300
@             IN NS  ns1
@             IN NS  ns2.example.net.
ns1           IN A   192.0.2.53
@             IN MX  10 mail
Mail          IN AAAA 2001:db8::25
*.dyn     60  IN TXT "a;b" "say \"hi\""
_sip._tcp     IN SRV 0 5 5060 sip.example.net.
@             IN CAA 0 issue "ca.example.net"
odd           IN TYPE65280 \# 3 abcdef
alias         IN CNAME mail
"#;

/// Record lines without comments, sorted.
fn lines(text: &str) -> Vec<String> {
    let mut lines: Vec<String> =
        text.lines().filter(|line| !line.starts_with(';')).map(str::to_owned).collect();
    lines.sort();
    lines
}

#[tokio::test(flavor = "multi_thread")]
async fn import_and_export_round_trip() {
    let node = Node::new().await;
    let imported = node.import("example.org", FILE).await.unwrap();
    assert_eq!((imported.records, imported.zone.as_ref().map(|zone| zone.serial)), (11, Some(2_024_010_101)));
    assert_eq!(node.dig("mail.example.org", "AAAA"), ["2001:db8::25"]);
    assert_eq!(node.dig("x.dyn.example.org", "TXT").len(), 1);
    let exported = node.export("example.org").await;
    assert!(exported.contains("\nMail.example.org. 300 IN AAAA 2001:db8::25\n"), "{exported}");
    let copy = node.import("copy.example", &exported.replace("example.org.", "copy.example.")).await.unwrap();
    assert_eq!(copy.records, 11);
    let copied = node.export("copy.example").await.replace("copy.example.", "example.org.");
    assert_eq!(lines(&copied), lines(&exported));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn import_replaces_zone_atomically_and_logs_diff() {
    let node = Node::new().await;
    let before = node.create_zone("example.org").await;
    node.change("example.org", vec![set("old", "A", &["192.0.2.1"])]).await.unwrap();
    let older_file = FILE.replace("2024010101", "1");
    let imported = node.import("example.org", &older_file).await.unwrap().zone.unwrap();
    assert_eq!(imported.serial, before.serial + 2, "the file's serial is older than the zone's");
    assert_eq!(dns::udp(node.env.dns, "old.example.org", "A").rcode, Rcode::NXDOMAIN);
    let log = node.log("example.org").await;
    let last = log.last().unwrap();
    assert_eq!((last.comment.as_str(), last.unlisted), ("imported", false));
    assert!(last.removed.iter().any(|set| set.name == "old.example.org."));
    assert_eq!(last.added.len(), 10, "{last:?}");
    let response = node.change("example.org", vec![set("new", "A", &["192.0.2.2"])]).await.unwrap();
    assert_eq!(response.serial, imported.serial + 1);
    assert_eq!(node.dig("new.example.org", "A"), ["192.0.2.2"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_file_is_rejected_without_changes() {
    let node = Node::new().await;
    let before = node.create_zone("example.org").await;
    for (file, expected) in [
        (format!("{FILE}bad IN A 192.0.2\n"), "line"),
        (format!("{FILE}alias IN A 192.0.2.1\n"), "CNAME"),
        ("@ 60 IN NS ns1\n".to_owned(), "SOA"),
        (format!("{FILE}$INCLUDE /etc/passwd\n"), "is not in the request"),
    ] {
        let status = node.import("example.org", &file).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
        assert!(status.message().contains(expected), "{expected}: {status:?}");
    }
    assert_eq!(node.zone("example.org").await, before);
    node.stop().await;
}

/// Imports through the streaming RPC, as the `photon` CLI does, and returns the final message.
async fn import_file(
    node: &Node,
    file: &[u8],
    apex: v1::Apex,
) -> Result<v1::ImportZoneFileResponse, tonic::Status> {
    let request = v1::ImportZoneFileRequest {
        name: "example.org".to_owned(),
        zone_file: file.to_vec().into(),
        apex: apex.into(),
        ..Default::default()
    };
    let mut stream = node.zones().import_zone_file(node.admin(request)).await?.into_inner();
    let mut last = None;
    while let Some(message) = stream.message().await? {
        last = Some(message);
    }
    Ok(last.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_import_keeps_name_servers_and_warns() {
    let node = Node::new().await;
    let before = node.create_zone("example.org").await;
    let foreign_file = b"$TTL 1h\n@ SOA a.ns.example. h.ns.example. 1 1d 2h 4w 5m\n@ NS a.ns.example.\nwww A 192.0.2.1 ; B\xfcro\n\
                   www RRSIG A 13 3 60 20360101000000 20261218015757 1 @ AAAA\nfar.example. A 192.0.2.2\n@ MX 5 mx.example.org\n";
    let imported = import_file(&node, foreign_file, v1::Apex::Auto).await.unwrap();
    let zone = imported.zone.unwrap();
    assert_eq!((zone.soa, zone.record_sets, imported.records), (before.soa, 4, 4));
    assert_eq!(node.dig("example.org", "NS"), ["ns1.example.org."]);
    let notes = imported.notes.join("\n");
    for expected in [
        "another provider's",
        "remove",
        "far.example. is outside",
        "mx.example.org.example.org. has the zone's name",
    ] {
        assert!(
            notes.contains(expected) || (expected == "remove" && notes.contains("DS record")),
            "{expected}: {notes}"
        );
    }
    let log = node.log("example.org").await;
    assert!(log.last().unwrap().removed.iter().all(|set| set.r#type != "NS"), "{log:?}");
    let replaced = import_file(&node, foreign_file, v1::Apex::File).await.unwrap();
    assert_eq!(replaced.zone.unwrap().soa.unwrap().primary, "a.ns.example.");
    let partial_error = import_file(&node, b"www 60 A 192.0.2.1\n", v1::Apex::Auto).await.unwrap_err();
    assert!(partial_error.message().contains("an import replaces all records"), "{partial_error:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn generically_stored_type_is_displayed_in_own_syntax() {
    let node = Node::new().await;
    node.create_zone("example.org").await;
    let response = node.change("example.org", vec![set("a", "LOC", &["52 N 4 E 1m"])]).await.unwrap();
    let text = "52 0 0.000 N 4 0 0.000 E 1.00m 1m 10000m 10m";
    assert_eq!(response.record_sets[0].data, [text]);
    assert!(node.list("example.org", 10).await.iter().any(|set| set.data == [text]));
    assert!(node.export("example.org").await.contains(&format!("a.example.org. 60 IN LOC {text}\n")));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_zone_is_imported_and_deleted_atomically() {
    const HOSTS: usize = 100_000;
    let node = Node::new().await;
    let mut file = "@ 60 IN SOA ns1 h 1 2 3 4 5\n@ 60 IN NS ns1\n".to_owned();
    for host in 0..HOSTS {
        writeln!(file, "h{host} 60 IN A 10.{}.{}.{}", host >> 16, host >> 8 & 255, host & 255).unwrap();
    }
    let import = node.import("large.example", &file);
    let server = node.env.dns;
    let (sender, receiver) = tokio::sync::oneshot::channel();
    tokio::task::spawn_blocking(move || {
        // Queries are refused until the import commits. From the first answer on, the whole zone must be
        // served.
        while dns::udp(server, "h0.large.example", "A").rcode == Rcode::REFUSED {
            if sender.is_closed() {
                return;
            }
        }
        sender.send(dns::udp(server, &format!("h{}.large.example", HOSTS - 1), "A").rcode).unwrap();
    });
    assert_eq!(import.await.unwrap().records, HOSTS as u64 + 2);
    assert_eq!(receiver.await.unwrap(), Rcode::NOERROR);
    assert!(node.log("large.example").await[0].unlisted);
    assert_eq!(node.export("large.example").await.lines().count(), HOSTS + 3);
    let request = v1::DeleteZoneRequest { name: "large.example".to_owned(), ..Default::default() };
    node.zones().delete_zone(node.admin(request)).await.unwrap();
    wait_for("the deleted zone is gone", || {
        dns::udp(server, "h0.large.example", "A").rcode == Rcode::REFUSED
    })
    .await;
    assert_eq!(dns::udp(server, &format!("h{}.large.example", HOSTS - 1), "A").rcode, Rcode::REFUSED);
    node.stop().await;
}
