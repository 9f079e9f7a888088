//! Tests of lists, bulk creation, tags, quotas and discovery documents.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn bulk_create_is_all_or_nothing() {
    let cloud = TestCloud::new().await;
    let (network, _) = cloud.network("private", "10.0.0.0/24").await;
    let port = |name: &str, address: &str| json!({ "network_id": id(&network), "name": name, "fixed_ips": [{ "ip_address": address }] });
    let ports = json!({ "ports": [port("a", "10.0.0.5"), { "port": port("b", "10.0.0.6") }] });
    let created = cloud.send_ok(&cloud.editor, "POST", "ports", ports).await;
    assert_eq!((&created["ports"][0]["name"], &created["ports"][1]["name"]), (&json!("a"), &json!("b")));
    let ports = json!({ "ports": [port("c", "10.0.0.7"), port("d", "10.0.0.5")] });
    let (status, _) = cloud.send(&cloud.editor, "POST", "ports", ports).await;
    assert_eq!(status, StatusCode::CONFLICT);
    let sorted = cloud.get("ports?sort_key=name&sort_dir=desc&fields=name").await;
    assert_eq!(sorted["ports"], json!([{ "name": "b" }, { "name": "a" }]));
    let filtered = cloud.get("ports?fixed_ips=ip_address%3D10.0.0.6").await;
    assert_eq!(ids(&filtered["ports"]), [id(&created["ports"][1])]);
}

#[tokio::test(flavor = "multi_thread")]
async fn tags_can_be_added_replaced_and_removed() {
    let cloud = TestCloud::new().await;
    let network = cloud.create("networks", "network", json!({})).await;
    let path = format!("networks/{}/tags", id(&network));
    let (status, _) = cloud.send(&cloud.editor, "PUT", &format!("{path}/blue"), json!({})).await;
    assert_eq!(status, StatusCode::CREATED);
    cloud.put(&format!("{path}/blue"), json!({})).await;
    assert_eq!(cloud.get(&path).await, json!({ "tags": ["blue"] }));
    assert_eq!(ids(&cloud.get("networks?tags=blue").await["networks"]), [id(&network)]);
    let (status, _) = cloud.send(&cloud.editor, "GET", &format!("{path}/red"), Value::Null).await;
    assert_eq!(status, StatusCode::NOT_FOUND);
    assert_eq!(
        cloud.put(&path, json!({ "tags": ["red", "green"] })).await,
        json!({ "tags": ["green", "red"] })
    );
    cloud.send_ok(&cloud.editor, "DELETE", &format!("{path}/red"), Value::Null).await;
    cloud.send_ok(&cloud.editor, "DELETE", &path, Value::Null).await;
    assert_eq!(cloud.get(&path).await, json!({ "tags": [] }));
}

#[tokio::test(flavor = "multi_thread")]
async fn if_match_rejects_stale_revision() {
    let cloud = TestCloud::new().await;
    let network = cloud.create("networks", "network", json!({})).await;
    let path = format!("networks/{}", id(&network));
    let revision = &network["revision_number"];
    let rename = |name: &str| json!({ "network": { "name": name } });
    let condition = format!("revision_number={revision}");
    let (status, _) = cloud.send_if_match(&cloud.editor, "PUT", &path, (rename("a"), &condition)).await;
    assert_eq!(status, StatusCode::OK);
    let (status, error) = cloud.send_if_match(&cloud.editor, "PUT", &path, (rename("b"), &condition)).await;
    let kind = &error["NeutronError"]["type"];
    assert_eq!((status, kind), (StatusCode::PRECONDITION_FAILED, &json!("RevisionNumberConstraintFailed")));
}

#[tokio::test(flavor = "multi_thread")]
async fn quota_is_enforced_and_can_be_reset() {
    let cloud = TestCloud::new().await;
    cloud.create("networks", "network", json!({})).await;
    let limit = |limit: i64| json!({ "quota": { "network": limit, "check_limit": true } });
    let response = cloud.send_ok(&cloud.operator, "PUT", "quotas/default", limit(1)).await;
    assert_eq!(response["quota"]["network"], 1);
    let (status, error) = cloud.send(&cloud.editor, "POST", "networks", json!({ "network": {} })).await;
    let kind = &error["NeutronError"]["type"];
    assert_eq!((status, kind), (StatusCode::CONFLICT, &json!("OverQuota")));
    let (status, _) = cloud.send(&cloud.operator, "PUT", "quotas/default", limit(0)).await;
    assert_eq!(status, StatusCode::CONFLICT, "usage exceeds the new limit");
    let details = cloud.get("quotas/default/details.json").await;
    assert_eq!(details["quota"]["network"], json!({ "used": 1, "limit": 1, "reserved": 0 }));
    cloud.send_ok(&cloud.operator, "DELETE", "quotas/default", Value::Null).await;
    let defaults = cloud.get("quotas/default/default").await;
    assert_eq!(cloud.get("quotas/default").await, defaults);
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_lists_versions_resources_and_extensions() {
    let cloud = TestCloud::new().await;
    let versions = cloud.get("/network/").await;
    assert_eq!(versions["versions"][0]["links"][0]["href"], "http://cloud.example:9696/network/v2.0/");
    for base in ["/v2.0", "/network/v2.0/"] {
        let kinds = cloud.get(base).await["resources"].clone();
        assert!(
            kinds.as_array().unwrap().iter().any(|kind| kind["collection"] == "security_groups"),
            "{kinds}"
        );
    }
    let extensions = cloud.get("extensions").await["extensions"].clone();
    let first = cloud.get("extensions/address-group").await;
    assert_eq!(first["extension"], extensions[0]);
    let zones = cloud.get("availability_zones").await;
    assert_eq!(zones["availability_zones"][0]["state"], "available");
    assert_eq!(cloud.get("agents?agent_type=DHCP%20agent").await["agents"], json!([]));
}
