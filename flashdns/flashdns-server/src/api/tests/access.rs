//! Each role's access to a project's zone.

use flashdns_proto::v1::{dnssec_keys_server::DnssecKeys as _, zone_settings_server::ZoneSettings as _};

use super::*;

const ZONE: &str = "a.example";

/// Calls an RPC with `ZONE` in the first field, and returns its code.
macro_rules! call {
    ($service:expr, $caller:expr, $method:ident, $message:ident.$zone:ident $(, $field:ident = $value:expr)*) => {{
        let mut message = v1::$message::default();
        message.$zone.push_str(ZONE);
        $(message.$field.push_str($value);)*
        code($service.$method(request($caller, message)).await)
    }};
}

async fn reads(cloud: &Cloud, caller: &Principal) -> [Code; 8] {
    [
        call!(cloud.zones(), caller, get_zone, GetZoneRequest.name),
        call!(cloud.zones(), caller, export_zone, ExportZoneRequest.name),
        call!(cloud.zones(), caller, list_changes, ListChangesRequest.zone),
        call!(cloud.record_sets(), caller, list_record_sets, ListRecordSetsRequest.zone),
        call!(
            cloud.record_sets(),
            caller,
            get_record_set,
            GetRecordSetRequest.zone,
            name = "@",
            r#type = "NS"
        ),
        call!(cloud.api, caller, list_tsig_keys, ListTsigKeysRequest.zone),
        call!(cloud.api, caller, list_secondaries, ListSecondariesRequest.zone),
        call!(cloud.api, caller, get_dnssec, GetDnssecRequest.zone),
    ]
}

async fn writes(cloud: &Cloud, caller: &Principal) -> [Code; 9] {
    [
        cloud.set(caller, ZONE, "www A 192.0.2.1").await,
        call!(cloud.zones(), caller, update_zone, UpdateZoneRequest.name),
        call!(cloud.api, caller, enable_dnssec, EnableDnssecRequest.zone),
        call!(cloud.api, caller, roll_dnssec_key, RollDnssecKeyRequest.zone),
        call!(cloud.api, caller, confirm_ds, ConfirmDsRequest.zone),
        call!(cloud.api, caller, disable_dnssec, DisableDnssecRequest.zone),
        call!(cloud.api, caller, import_dnssec_keys, ImportDnssecKeysRequest.zone),
        call!(cloud.api, caller, reveal_dnssec_keys, RevealDnssecKeysRequest.zone),
        cloud.delete(caller, ZONE).await,
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn members_reach_only_their_projects_zones() {
    let cloud = Cloud::start().await;
    let Cloud { admin, a, b, .. } = &cloud;
    let viewer = member(id(a), MemberRole::Viewer);
    assert_eq!(cloud.create(admin, ZONE).await, Code::Ok);
    assert_eq!(reads(&cloud, a).await, [Code::NotFound; 8]);

    assert_eq!(cloud.assign(ZONE, "a").await, Code::Ok);
    assert_eq!(reads(&cloud, &viewer).await, [Code::Ok; 8]);
    assert_eq!(writes(&cloud, &viewer).await, [Code::PermissionDenied; 9]);
    assert_eq!(reads(&cloud, b).await, [Code::NotFound; 8]);
    assert_eq!(writes(&cloud, b).await, [Code::NotFound; 9]);
    assert_eq!(cloud.import(b, ZONE, "").await, Code::AlreadyExists);
    assert_eq!(cloud.import(a, ZONE, "").await, Code::Ok);
    let operator_only = [
        call!(cloud.zones(), a, import_zone_transfer, ImportZoneTransferRequest.name),
        call!(cloud.api, a, add_secondary, AddSecondaryRequest.zone),
        call!(cloud.api, a, remove_secondary, RemoveSecondaryRequest.zone),
        call!(cloud.api, a, assign_zone, AssignZoneRequest.name),
        call!(cloud.api, a, set_quota, SetQuotaRequest.project),
        call!(cloud.api, a, close_project, CloseProjectRequest.project_id),
    ];
    assert_eq!(operator_only, [Code::PermissionDenied; 6]);

    assert_eq!(cloud.assign(ZONE, "").await, Code::Ok);
    assert_eq!(writes(&cloud, a).await, [Code::NotFound; 9]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_stay_within_the_project() {
    let cloud = Cloud::start().await;
    let Cloud { a, b, .. } = &cloud;
    for (caller, zone) in [(a, ZONE), (b, "b.example"), (a, "c.example")] {
        assert_eq!(cloud.create(caller, zone).await, Code::Ok);
    }
    let mut page_token = String::new();
    for expected in ["a.example.", "c.example."] {
        let message = v1::ListZonesRequest { page_size: 1, page_token };
        let page = cloud.zones().list_zones(request(a, message)).await.unwrap().into_inner();
        assert_eq!(page.zones[0].name, expected);
        assert_eq!(page.zones[0].project_name, "a");
        page_token = page.next_page_token;
    }
    assert_eq!(page_token, "");

    let all_rows = "/flashdns/rr/#";
    let result =
        call!(cloud.record_sets(), a, list_record_sets, ListRecordSetsRequest.zone, page_token = all_rows);
    assert_eq!(result, Code::InvalidArgument);
}

#[tokio::test(flavor = "multi_thread")]
async fn project_has_zones_only_between_upgrade_and_deletion() {
    let mut cloud = Cloud::start().await;
    cloud.api.gate = FeatureGate::closed();
    let Cloud { admin, a, .. } = &cloud;
    assert_eq!(cloud.create(admin, "ops.example").await, Code::Ok);
    assert_eq!(cloud.create(a, ZONE).await, Code::FailedPrecondition);
    assert_eq!(cloud.import(a, ZONE, "").await, Code::FailedPrecondition);
    assert_eq!(cloud.assign("ops.example", "a").await, Code::FailedPrecondition);
    cloud.api.gate.force_open();

    let close = async |dry_run| {
        let message = v1::CloseProjectRequest { project_id: id(a).to_owned(), dry_run };
        code(cloud.api.close_project(request(admin, message)).await)
    };
    assert_eq!(close(true).await, Code::Ok);
    assert_eq!(cloud.create(a, ZONE).await, Code::Ok);
    assert_eq!(close(false).await, Code::FailedPrecondition);
    assert_eq!(cloud.delete(a, ZONE).await, Code::Ok);
    assert_eq!(close(false).await, Code::Ok);
    assert_eq!(cloud.create(a, ZONE).await, Code::PermissionDenied);
    assert_eq!(cloud.assign("ops.example", "a").await, Code::PermissionDenied);
}
