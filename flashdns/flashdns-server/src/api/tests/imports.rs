//! What an import keeps, and what signing changes in a zone.

use flashdns_proto::v1::{owned_names_server::OwnedNames as _, zone_settings_server::ZoneSettings as _};

use super::*;

const ZONE: &str = "example.org";

#[tokio::test(flavor = "multi_thread")]
async fn import_keeps_records_that_it_does_not_own() {
    let cloud = Cloud::start().await;
    let admin = &cloud.admin;
    assert_eq!(cloud.import(admin, ZONE, "@ DNSKEY 256 3 13 AAAA\n@ CDS 1 13 9 00").await, Code::Ok);
    let owned = |name| v1::OwnedName {
        name: format!("{name}.{ZONE}"),
        addresses: vec!["192.0.2.7".to_owned()],
        ..Default::default()
    };
    let message =
        v1::SetOwnedNamesRequest { owner: "fiberlb".to_owned(), names: ["shop", "*.apps"].map(owned).into() };
    let response = cloud.api.set_owned_names(request(admin, message)).await.unwrap().into_inner();
    assert!(response.problems.is_empty(), "{response:?}");
    let message = v1::EnableDnssecRequest { zone: ZONE.to_owned(), policy: None };
    cloud.api.enable_dnssec(request(admin, message)).await.unwrap();

    assert_eq!(cloud.import(admin, ZONE, "shop A 192.0.2.1\nshop AAAA ::1\nshop TXT x").await, Code::Ok);

    assert_eq!(cloud.served(ZONE, "shop", "A").await, ["192.0.2.7"]);
    assert_eq!(cloud.served(ZONE, "*.apps", "A").await, ["192.0.2.7"]);
    for (name, rtype, count) in [("shop", "AAAA", 0), ("shop", "TXT", 1), ("@", "DNSKEY", 3), ("@", "CDS", 1)]
    {
        assert_eq!(cloud.served(ZONE, name, rtype).await.len(), count, "{name} {rtype}");
    }
    assert_eq!(cloud.api.editor.zone(&zone_name(ZONE).unwrap()).await.unwrap().zone.record_sets, 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn import_takes_a_newer_serial_from_a_foreign_soa() {
    let cloud = Cloud::start().await;
    assert_eq!(cloud.create(&cloud.admin, ZONE).await, Code::Ok);
    let serial = cloud.api.editor.zone(&zone_name(ZONE).unwrap()).await.unwrap().zone.serial + 1_000_000;
    let zone_file = format!("@ 60 SOA a.example. h {serial} 2 3 4 5\n@ 60 NS a.example.\n").into();
    let message = v1::ImportZoneFileRequest { name: ZONE.to_owned(), zone_file, ..Default::default() };
    let import = super::super::imports::ImportRequest::from_file_request(message).unwrap();
    let author = author(&cloud.admin, "").unwrap();
    let progress = crate::import::Progress::default();

    let zone = super::super::imports::run(&cloud.api, import, &author, &progress).await.unwrap().stored.zone;

    assert_eq!((zone.serial, zone.soa.primary.as_str()), (serial, "ns1.example.org."));
}

#[tokio::test(flavor = "multi_thread")]
async fn signed_zone_has_a_short_expire_and_remembers_its_longest_ttl() {
    let cloud = Cloud::start().await;
    let admin = &cloud.admin;
    assert_eq!(cloud.create(admin, ZONE).await, Code::Ok);
    let message = v1::EnableDnssecRequest { zone: ZONE.to_owned(), policy: None };
    cloud.api.enable_dnssec(request(admin, message)).await.unwrap();
    assert_eq!(cloud.api.read_settings(ZONE).await.unwrap().0.zone.soa.expire_s, 14 * 86_400);
    let soa = Some(v1::Soa { expire_s: 3_600_000, ..Default::default() });
    let message = v1::UpdateZoneRequest { name: ZONE.to_owned(), soa, ..Default::default() };
    let notes = cloud.zones().update_zone(request(admin, message)).await.unwrap().into_inner().notes;
    assert!(notes.concat().contains("expired signatures"), "{notes:?}");

    for records in ["www 90000 A 192.0.2.1", "www 2 A 192.0.2.1"] {
        assert_eq!(cloud.import(admin, ZONE, records).await, Code::Ok);
    }
    let (_, settings) = cloud.api.read_settings(ZONE).await.unwrap();
    assert_eq!(settings.dnssec.unwrap().caches.longest_ttl_s, 90_000);
}
