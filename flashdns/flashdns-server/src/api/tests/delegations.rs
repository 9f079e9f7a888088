//! Delegations between zones of one cloud. Scenarios cover the steps that take time.

use flashdns_proto::v1::zone_settings_server::ZoneSettings as _;

use super::*;
use crate::metadata::keys;

const NONE: [&str; 0] = [];

impl Cloud {
    async fn problem(&self, zone: &str) -> String {
        self.api.settle_delegations().await;
        self.api.delegations.report(&zone.parse().unwrap()).unwrap().problem.unwrap_or_default()
    }

    /// Signs a zone, and returns its DS.
    async fn sign(&self, zone: &str) -> String {
        let message = v1::EnableDnssecRequest { zone: zone.to_owned(), policy: None };
        let status = self.api.enable_dnssec(request(&self.admin, message)).await.unwrap().into_inner();
        let stored = self.api.editor.zone(&zone_name(zone).unwrap()).await.unwrap();
        self.api.wait_served_with_timeout(&zone_name(zone).unwrap(), stored.version, TIMEOUT).await;
        status.ds
    }

    async fn confirm(&self, zone: &str, force: bool) -> Code {
        let message = v1::ConfirmDsRequest { zone: zone.to_owned(), force };
        code(self.api.confirm_ds(request(&self.admin, message)).await)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn delegation_follows_zones_in_any_order() {
    let cloud = Cloud::start().await;
    let admin = &cloud.admin;
    assert_eq!(cloud.import(admin, "c.m.example", "ns1 A 192.0.2.1").await, Code::Ok);
    assert_eq!(cloud.create(admin, "example").await, Code::Ok);
    assert_eq!(cloud.served("example", "c.m", "NS").await, ["ns1.c.m.example."]);
    assert_eq!(cloud.served("example", "ns1.c.m", "A").await, ["192.0.2.1"]);

    assert_eq!(cloud.create(admin, "m.example").await, Code::Ok);
    assert_eq!(cloud.served("example", "m", "NS").await, ["ns1.m.example."]);
    assert_eq!(cloud.served("example", "c.m", "NS").await, NONE);
    assert_eq!(cloud.served("m.example", "ns1.c", "A").await, ["192.0.2.1"]);

    assert_eq!(cloud.set(admin, "c.m.example", "@ NS a.example.net.").await, Code::Ok);
    assert_eq!(cloud.served("m.example", "ns1.c", "A").await, NONE);
    assert_eq!(cloud.delete(admin, "m.example").await, Code::Ok);
    assert_eq!(cloud.served("example", "m", "NS").await, NONE);
    assert_eq!(cloud.served("example", "c.m", "NS").await, ["a.example.net."]);

    assert_eq!(cloud.delete(admin, "c.m.example").await, Code::Ok);
    assert_eq!(cloud.served("example", "c.m", "NS").await, NONE);
    crate::sweep::pass(cloud.api.editor.store(), clock::unix_ms()).await.unwrap();
    assert_eq!(cloud.count(keys::DELEGATIONS).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_written_by_hand_survive() {
    let cloud = Cloud::start().await;
    let admin = &cloud.admin;
    let records = "same NS ns1.same\nother NS ns.example.net.\nother DS 1 13 9 00\nalias CNAME www\nfar NS ns.example.net.";
    assert_eq!(cloud.import(admin, "example", records).await, Code::Ok);
    let children = ["same.example", "other.example", "alias.example", "a.far.example"];
    for child in children {
        assert_eq!(cloud.create(admin, child).await, Code::Ok);
    }
    assert_eq!(cloud.problem("same.example").await, "");
    assert!(cloud.problem("other.example").await.contains("other servers"));
    assert!(cloud.problem("alias.example").await.contains("CNAME"));
    assert_eq!(cloud.served("example", "a.far", "NS").await, NONE);
    for child in children {
        assert_eq!(cloud.delete(admin, child).await, Code::Ok);
    }
    for (name, rtype) in [("same", "NS"), ("other", "NS"), ("other", "DS"), ("alias", "CNAME")] {
        assert_eq!(cloud.served("example", name, rtype).await.len(), 1, "{name} {rtype}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn user_can_create_a_maintained_set() {
    let cloud = Cloud::start().await;
    for zone in ["example", "lab.example"] {
        assert_eq!(cloud.create(&cloud.admin, zone).await, Code::Ok);
    }
    for expected in [Code::Ok, Code::FailedPrecondition] {
        let change = v1::RecordSetChange {
            name: "lab".to_owned(),
            r#type: "NS".to_owned(),
            data: vec!["ns1.lab.example.".to_owned(), "ns.example.net.".to_owned()],
            precondition: v1::record_set_change::Precondition::Absent.into(),
            ..Default::default()
        };
        let message = v1::ChangeRecordSetsRequest {
            zone: "example".to_owned(),
            changes: vec![change],
            ..Default::default()
        };
        assert_eq!(
            code(cloud.record_sets().change_record_sets(request(&cloud.admin, message)).await),
            expected
        );
    }
    assert!(cloud.problem("lab.example").await.contains("differ"));
    assert_eq!(cloud.set(&cloud.admin, "example", "lab DNAME example.net.").await, Code::InvalidArgument);
    assert_eq!(cloud.set(&cloud.admin, "example", "lab NS").await, Code::Ok);
    assert_eq!(cloud.served("example", "lab", "NS").await, ["ns1.lab.example."]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_trusted_children_change_their_parent() {
    let cloud = Cloud::start().await;
    let Cloud { admin, a, .. } = &cloud;
    // A first use proves nothing, even if the operator creates the parent later.
    assert_eq!(cloud.create(a, "bank.example").await, Code::Ok);
    assert_eq!(cloud.create(admin, "example").await, Code::Ok);
    assert_eq!(cloud.served("example", "bank", "NS").await, NONE);
    assert!(cloud.problem("bank.example").await.contains("another owner"));
    assert_eq!(cloud.assign("bank.example", "a").await, Code::Ok);
    assert_eq!(cloud.served("example", "bank", "NS").await, ["ns1.bank.example."]);

    assert_eq!(cloud.create(a, "own.bank.example").await, Code::Ok);
    assert_eq!(cloud.served("bank.example", "own", "NS").await, ["ns1.own.bank.example."]);
    assert_eq!(cloud.create(admin, "b.bank.example").await, Code::Ok);
    assert_eq!(cloud.assign("b.bank.example", "b").await, Code::Ok);
    assert_eq!(cloud.served("bank.example", "b", "NS").await, NONE);
    assert!(cloud.problem("b.bank.example").await.contains("missing"));

    assert_eq!(cloud.assign("own.bank.example", "b").await, Code::Ok);
    assert_eq!(cloud.delete(&cloud.b, "own.bank.example").await, Code::Ok);
    assert_eq!(cloud.served("bank.example", "own", "NS").await, ["ns1.own.bank.example."]);

    // Glue is only for names inside the child.
    assert_eq!(cloud.set(a, "bank.example", "@ NS www.example.").await, Code::Ok);
    assert_eq!(cloud.served("example", "www", "A").await, NONE);
}

#[tokio::test(flavor = "multi_thread")]
async fn project_changes_the_operators_zone_at_a_limited_rate() {
    let cloud = Cloud::start().await;
    let Cloud { admin, a, .. } = &cloud;
    assert_eq!(cloud.create(admin, "a.example").await, Code::Ok);
    assert_eq!(cloud.assign("a.example", "a").await, Code::Ok);
    assert_eq!(cloud.create(admin, "example").await, Code::Ok);
    for number in 1..=120 {
        assert_eq!(cloud.set(a, "a.example", &format!("@ NS ns{number}.example.net.")).await, Code::Ok);
        cloud.api.settle_delegations().await;
    }
    assert_eq!(cloud.served("example", "a", "NS").await, ["ns119.example.net."]);
    assert!(cloud.problem("a.example").await.contains("an hour"));
}

#[tokio::test(flavor = "multi_thread")]
async fn ds_is_checked_and_survives_an_old_zone_file() {
    let cloud = Cloud::start().await;
    let admin = &cloud.admin;
    for zone in ["example", "lab.example"] {
        assert_eq!(cloud.create(admin, zone).await, Code::Ok);
    }
    cloud.sign("example").await;
    let ds = cloud.sign("lab.example").await;
    // Resolvers still cache unsigned answers.
    assert_eq!(cloud.served("example", "lab", "DS").await, NONE);
    assert_eq!(cloud.served("lab.example", "@", "CDS").await, NONE);
    assert_eq!(cloud.confirm("lab.example", false).await, Code::FailedPrecondition);
    assert_eq!(cloud.confirm("lab.example", true).await, Code::Ok);
    assert_eq!(cloud.served("example", "lab", "DS").await, [ds.as_str()]);
    assert_eq!(cloud.served("lab.example", "@", "CDS").await, [ds.as_str()]);

    let old_file = "lab NS ns.old.example.net.\nlab DS 1 13 9 00";
    assert_eq!(cloud.import(admin, "example", old_file).await, Code::Ok);
    assert_eq!(cloud.served("example", "lab", "DS").await, [ds.as_str()]);
    let message = v1::DisableDnssecRequest { zone: "lab.example".to_owned(), now: false };
    cloud.api.disable_dnssec(request(admin, message)).await.unwrap();
    assert_eq!(cloud.import(admin, "example", old_file).await, Code::Ok);
    assert_eq!(cloud.served("example", "lab", "DS").await, NONE);
    assert_eq!(cloud.served("example", "lab", "NS").await, ["ns1.lab.example."]);
    assert_eq!(cloud.confirm("lab.example", false).await, Code::Ok);
}
