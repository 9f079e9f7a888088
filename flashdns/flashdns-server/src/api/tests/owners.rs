//! Records that other services own, and what users, imports and subzones do to them.

use flashdns_proto::v1::owned_names_server::OwnedNames as _;
use futures::TryStreamExt as _;

use super::*;
use crate::metadata::keys;

const ZONE: &str = "example.org";
const NONE: [&str; 0] = [];

impl Cloud {
    /// Publishes names for the load balancer `web`, and returns the problems.
    async fn publish(&self, project: &str, names: &[&str]) -> Vec<String> {
        let entry = |name: &&str| v1::OwnedName {
            name: (*name).to_owned(),
            addresses: vec!["192.0.2.7".to_owned()],
            resource: "web".to_owned(),
            project_id: project.to_owned(),
            ..Default::default()
        };
        let message = v1::SetOwnedNamesRequest {
            owner: "fiberlb".to_owned(),
            names: names.iter().map(entry).collect(),
        };
        self.api.set_owned_names(request(&self.admin, message)).await.unwrap().into_inner().problems
    }

    async fn challenge(&self, name: &str, value: &str, remove: bool) {
        let owner = "fiberlb".to_owned();
        let domain = format!("{name}.{ZONE}");
        let message = v1::SetAcmeChallengeRequest { owner, domain, value: value.to_owned(), remove };
        self.api.set_acme_challenge(request(&self.admin, message)).await.unwrap();
    }

    async fn stored(&self, name: &str, rtype: &str) -> Option<v1::RecordSet> {
        let message = v1::GetRecordSetRequest {
            zone: ZONE.to_owned(),
            name: name.to_owned(),
            r#type: rtype.to_owned(),
        };
        self.record_sets().get_record_set(request(&self.admin, message)).await.ok().map(Response::into_inner)
    }

    async fn export(&self) -> String {
        let message = v1::ExportZoneRequest { name: ZONE.to_owned() };
        let parts = self.zones().export_zone(request(&self.admin, message)).await.unwrap().into_inner();
        parts.map_ok(|part| part.text).try_collect().await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn owned_name_resists_changes_imports_and_the_deletion_of_its_zone() {
    let cloud = Cloud::start().await;
    let admin = &cloud.admin;
    assert_eq!(cloud.create(admin, ZONE).await, Code::Ok);
    assert_eq!(cloud.publish("", &["shop.example.org"]).await, NONE);
    assert_eq!(cloud.stored("shop", "A").await.unwrap().owner, "load balancer web");

    for record in ["shop A", "shop A 192.0.2.1", "shop AAAA ::1"] {
        assert_eq!(cloud.set(admin, ZONE, record).await, Code::FailedPrecondition, "{record}");
    }
    assert_eq!(cloud.set(admin, ZONE, "shop TXT x").await, Code::Ok);
    assert_eq!(cloud.import(admin, ZONE, "shop CNAME www").await, Code::Ok);
    assert_eq!(cloud.served(ZONE, "shop", "A").await, ["192.0.2.7"]);
    assert_eq!(cloud.served(ZONE, "shop", "CNAME").await, NONE);
    assert!(
        cloud
            .export()
            .await
            .contains("\n; shop.example.org. 10 IN A 192.0.2.7 ; managed by load balancer web\n")
    );
    assert_eq!(cloud.delete(admin, ZONE).await, Code::FailedPrecondition);

    cloud.publish("", &[]).await;
    assert_eq!(cloud.stored("shop", "A").await, None);
    assert_eq!(cloud.count(keys::NAME_OWNERS).await, 0);
    assert_eq!(cloud.delete(admin, ZONE).await, Code::Ok);
}

#[tokio::test(flavor = "multi_thread")]
async fn name_of_an_earlier_release_gets_its_owner() {
    let cloud = Cloud::start().await;
    assert_eq!(cloud.create(&cloud.admin, ZONE).await, Code::Ok);
    cloud.publish("", &["shop.example.org"]).await;
    let store = cloud.api.editor.store();
    let keys = photon_records::scan_keys(store, Scan::under(keys::NAME_OWNERS)).await.unwrap();
    let writes = keys.into_iter().map(|key| metadata_store::Write::Delete { key }).collect();
    cloud.api.editor.commit(crate::editor::new_commit(Vec::new(), writes)).await.unwrap();
    assert_eq!(cloud.stored("shop", "A").await.unwrap().owner, "");

    assert_eq!(cloud.publish("", &["shop.example.org"]).await, NONE);

    assert_eq!(cloud.stored("shop", "A").await.unwrap().owner, "load balancer web");
}

#[tokio::test(flavor = "multi_thread")]
async fn members_name_is_published_only_in_their_projects_zone() {
    let cloud = Cloud::start().await;
    let Cloud { admin, a, b, .. } = &cloud;
    assert_eq!(cloud.create(a, ZONE).await, Code::Ok);
    assert_eq!(cloud.publish(id(b), &["shop.example.org"]).await.len(), 1);
    assert_eq!(cloud.publish(id(a), &["shop.example.org"]).await, NONE);
    assert!(cloud.stored("shop", "A").await.is_some());

    for (caller, expected) in [(a, Code::PermissionDenied), (admin, Code::Ok)] {
        let message = v1::DeleteZoneRequest { name: ZONE.to_owned(), force: true, ..Default::default() };
        assert_eq!(code(cloud.zones().delete_zone(request(caller, message)).await), expected);
    }
    assert_eq!(cloud.import(b, ZONE, "shop A 192.0.2.1").await, Code::Ok);
    assert_eq!(cloud.publish(id(a), &["shop.example.org"]).await.len(), 1);
    assert_eq!(cloud.stored("shop", "A").await.unwrap().data, ["192.0.2.1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn challenge_keeps_a_wildcards_answers_and_survives_an_import() {
    let cloud = Cloud::start().await;
    let admin = &cloud.admin;
    let records = "* A 192.0.2.1\nwww TXT x";
    assert_eq!(cloud.import(admin, ZONE, records).await, Code::Ok);
    let before = cloud.count(keys::RECORD_SETS).await;
    for name in ["a.lab", "b.lab", "www"] {
        cloud.challenge(name, "one", false).await;
    }
    assert_eq!(cloud.stored("www", "A").await, None, "the wildcard never matched this name");
    cloud.challenge("www", "one", true).await;
    cloud.challenge("a.lab", "one", true).await;
    assert_eq!(cloud.set(admin, ZONE, "_acme-challenge.b.lab TXT").await, Code::FailedPrecondition);
    assert!(!cloud.export().await.contains("\nb.lab"));
    assert_eq!(cloud.import(admin, ZONE, records).await, Code::Ok);

    assert_eq!(cloud.served(ZONE, "_acme-challenge.b.lab", "TXT").await, ["\"one\""]);
    for name in ["b.lab", "*.b.lab", "lab", "*.lab"] {
        assert_eq!(cloud.served(ZONE, name, "A").await, ["192.0.2.1"], "{name}");
    }
    assert_eq!(cloud.served(ZONE, "a.lab", "A").await, NONE);

    cloud.challenge("b.lab", "one", true).await;
    crate::sweep::pass(cloud.api.editor.store(), clock::unix_ms()).await.unwrap();
    assert_eq!(cloud.count(keys::RECORD_SETS).await, before);
    assert_eq!(cloud.count(keys::NAME_OWNERS).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn subzone_inherits_name_servers_and_names_what_it_hides() {
    let cloud = Cloud::start().await;
    let admin = &cloud.admin;
    assert_eq!(
        cloud.import(admin, ZONE, "ns1 A 192.0.2.1\nwww.dev A 192.0.2.2\ndevel A 192.0.2.3").await,
        Code::Ok
    );

    let message = v1::CreateZoneRequest { name: "dev.example.org".to_owned(), ..Default::default() };
    let notes = cloud.zones().create_zone(request(admin, message)).await.unwrap().into_inner().notes;

    assert_eq!(notes, ["www.dev.example.org. A: is in zone example.org., and no longer served; add it here"]);
    assert_eq!(cloud.served(ZONE, "dev", "NS").await, ["ns1.example.org."]);
    assert_eq!(cloud.stored("dev", "NS").await.unwrap().owner, "zone dev.example.org");
    assert_eq!(cloud.set(admin, ZONE, "dev NS").await, Code::FailedPrecondition);
    let data = vec!["192.0.2.4".to_owned()];
    let change = v1::RecordSetChange {
        name: "api.dev".to_owned(),
        r#type: "A".to_owned(),
        data,
        ..Default::default()
    };
    let message =
        v1::ChangeRecordSetsRequest { zone: ZONE.to_owned(), changes: vec![change], ..Default::default() };
    let notes =
        cloud.record_sets().change_record_sets(request(admin, message)).await.unwrap().into_inner().notes;
    assert_eq!(notes, ["api.dev.example.org.: is never served, because it belongs in zone dev.example.org."]);
}

impl Cloud {
    async fn change_names(&self, names: Vec<v1::OwnedName>, removed: &[&str]) -> Vec<String> {
        let removed_names = removed.iter().map(|name| (*name).to_owned()).collect();
        let message = v1::ChangeOwnedNamesRequest { owner: "fiberlb".to_owned(), names, removed_names };
        let problems = self.api.change_owned_names(request(&self.admin, message)).await.unwrap();
        problems.into_inner().problems
    }

    async fn wait_for_address(&self, name: &str) {
        let poll = async {
            while self.served(ZONE, name, "A").await.is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), poll).await.unwrap();
    }

    async fn notes_on(&self, name: &str, rtype: &str, data: &str) -> Vec<String> {
        let change = v1::RecordSetChange {
            name: name.to_owned(),
            r#type: rtype.to_owned(),
            data: vec![data.to_owned()],
            ..Default::default()
        };
        let message = v1::ChangeRecordSetsRequest {
            zone: ZONE.to_owned(),
            changes: vec![change],
            ..Default::default()
        };
        self.record_sets().change_record_sets(request(&self.admin, message)).await.unwrap().into_inner().notes
    }
}

fn managed(name: &str) -> v1::OwnedName {
    v1::OwnedName {
        name: format!("{name}.{ZONE}."),
        addresses: vec!["192.0.2.7".to_owned()],
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_published_names_are_reported_as_served() {
    let cloud = Cloud::start().await;
    assert_eq!(cloud.create(&cloud.admin, ZONE).await, Code::Ok);
    assert_eq!(cloud.change_names(vec![managed("www"), managed("shop"), managed("git")], &[]).await, NONE);
    for name in ["www", "shop", "git"] {
        cloud.wait_for_address(name).await;
    }

    let names = vec![
        managed("www"),
        v1::OwnedName { addresses: Vec::new(), ..managed("shop") },
        v1::OwnedName { addresses: vec!["192.0.2.8".to_owned()], ..managed("git") },
        managed("new"),
    ];
    let message = v1::CheckServedNamesRequest { owner: "fiberlb".to_owned(), names, with_notes: false };
    let response = cloud.api.check_served_names(request(&cloud.admin, message)).await.unwrap().into_inner();

    assert_eq!(response.unserved_names, ["git.example.org.", "new.example.org."]);
}

#[tokio::test(flavor = "multi_thread")]
async fn managed_name_replaces_a_live_record_only_on_request() {
    let cloud = Cloud::start().await;
    assert_eq!(cloud.create(&cloud.admin, ZONE).await, Code::Ok);
    assert_eq!(cloud.set(&cloud.admin, ZONE, "www CNAME old.example.net.").await, Code::Ok);

    let problems = cloud.change_names(vec![managed("www"), managed("shop")], &[]).await;
    assert!(matches!(&problems[..], [problem] if problem.contains("CNAME records already")), "{problems:?}");

    let replacing = v1::OwnedName { replaces_records: true, ..managed("www") };
    assert_eq!(cloud.change_names(vec![replacing], &[]).await, NONE);
    assert_eq!(cloud.stored("www", "A").await.unwrap().data, ["192.0.2.7"]);
    assert_eq!(cloud.stored("www", "CNAME").await, None);

    assert_eq!(cloud.change_names(Vec::new(), &["www.example.org."]).await, NONE);
    assert_eq!(cloud.stored("www", "A").await, None);
    assert!(cloud.stored("shop", "A").await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn managed_alias_survives_an_import_and_yields_to_other_records() {
    let cloud = Cloud::start().await;
    assert_eq!(cloud.create(&cloud.admin, ZONE).await, Code::Ok);
    assert_eq!(cloud.set(&cloud.admin, ZONE, "git TXT x").await, Code::Ok);
    let alias = |name| v1::OwnedName { alias: "home.example.net".to_owned(), ..managed(name) };

    assert_eq!(cloud.change_names(vec![alias("www"), alias("git")], &[]).await.len(), 1);
    assert_eq!(cloud.import(&cloud.admin, ZONE, "other TXT x").await, Code::Ok);

    assert_eq!(cloud.served(ZONE, "www", "CNAME").await, ["home.example.net."]);
    assert_eq!(cloud.served(ZONE, "git", "A").await, ["192.0.2.7"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_subzone_starts_with_the_managed_names_of_its_parent() {
    let cloud = Cloud::start().await;
    assert_eq!(cloud.create(&cloud.admin, ZONE).await, Code::Ok);
    let names = ["api.dev.example.org", "api.test.example.org"];
    assert_eq!(cloud.publish("", &names).await, NONE);

    assert_eq!(cloud.create(&cloud.admin, "dev.example.org").await, Code::Ok);
    assert_eq!(cloud.import(&cloud.admin, "test.example.org", "other TXT x").await, Code::Ok);

    for zone in ["dev.example.org", "test.example.org"] {
        assert_eq!(cloud.served(zone, "api", "A").await, ["192.0.2.7"]);
        assert_eq!(cloud.set(&cloud.admin, zone, "api A 192.0.2.1").await, Code::FailedPrecondition);
    }
    assert_eq!(cloud.publish("", &names).await, NONE);
    assert_eq!(cloud.stored("api.dev", "A").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn write_that_takes_an_address_away_gets_a_note() {
    let cloud = Cloud::start().await;
    assert_eq!(cloud.create(&cloud.admin, ZONE).await, Code::Ok);
    assert_eq!(cloud.publish("", &["api.dev.example.org"]).await, NONE);
    assert_eq!(cloud.set(&cloud.admin, ZONE, "* A 192.0.2.1").await, Code::Ok);
    cloud.wait_for_address("*").await;

    let notes = cloud.notes_on("mail._domainkey.cloud", "TXT", "x").await;
    assert!(
        notes.concat().contains("cloud.example.org.: is no longer covered by *.example.org."),
        "{notes:?}"
    );
    assert_eq!(cloud.notes_on("_verify", "TXT", "x").await, NONE);
    assert_eq!(cloud.notes_on("git", "A", "192.0.2.2").await, NONE);
    let notes = cloud.notes_on("dev", "NS", "ns.example.net.").await;
    assert!(notes.concat().contains("api.dev.example.org.: no longer has an address"), "{notes:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn published_name_stays_until_its_zone_goes_to_another_project() {
    let cloud = Cloud::start().await;
    let Cloud { a, b, .. } = &cloud;
    assert_eq!(cloud.create(a, ZONE).await, Code::Ok);
    assert_eq!(cloud.publish(id(a), &["shop.example.org"]).await, NONE);

    assert_eq!(cloud.assign(ZONE, "").await, Code::Ok);
    assert_eq!(cloud.publish(id(a), &["shop.example.org", "new.example.org"]).await.len(), 1);
    assert!(cloud.stored("shop", "A").await.is_some());
    assert!(cloud.stored("new", "A").await.is_none());

    assert_eq!(cloud.assign(ZONE, id(b)).await, Code::Ok);
    assert_eq!(cloud.publish(id(a), &["shop.example.org"]).await.len(), 1);
    assert!(cloud.stored("shop", "A").await.is_none());
}
