//! Tests of authorization and error responses.

use super::*;

/// Each method and path, with the status that a viewer gets. `ID` stands for a nonexistent ID.
const PATHS: [(&str, &str, u16); 42] = [
    ("GET", "networks", 200),
    ("GET", "networks/ID", 404),
    ("GET", "networks/ID/tags", 404),
    ("GET", "subnets", 200),
    ("GET", "ports", 200),
    ("GET", "security-groups", 200),
    ("GET", "security-group-rules", 200),
    ("GET", "security-group-rules/ID", 404),
    ("GET", "address-groups", 200),
    ("GET", "routers", 200),
    ("GET", "floatingips", 200),
    ("GET", "quotas", 200),
    ("GET", "quotas/default", 200),
    ("GET", "quotas/default/default", 200),
    ("GET", "quotas/default/details", 200),
    ("GET", "extensions", 200),
    ("GET", "extensions/router", 200),
    ("GET", "extensions/qos", 404),
    ("GET", "agents", 200),
    ("GET", "agents/host-1", 404),
    ("GET", "availability_zones", 200),
    ("POST", "networks", 403),
    ("PUT", "networks/ID", 403),
    ("DELETE", "networks/ID", 403),
    ("DELETE", "subnets/ID", 403),
    ("PUT", "subnets/ID", 403),
    ("PUT", "ports/ID", 403),
    ("DELETE", "ports/ID", 403),
    ("POST", "security-groups", 403),
    ("DELETE", "security-groups/ID", 403),
    ("DELETE", "security-group-rules/ID", 403),
    ("POST", "address-groups", 403),
    ("PUT", "address-groups/ID/add_addresses", 403),
    ("PUT", "address-groups/ID/remove_addresses", 403),
    ("POST", "routers", 403),
    ("DELETE", "routers/ID", 403),
    ("POST", "floatingips", 403),
    ("PUT", "floatingips/ID", 403),
    ("DELETE", "floatingips/ID", 403),
    ("PUT", "quotas/default", 403),
    ("DELETE", "quotas/default", 403),
    ("DELETE", "agents/host-1", 403),
];

#[tokio::test(flavor = "multi_thread")]
async fn all_paths_require_token_and_viewers_cannot_write() {
    let cloud = TestCloud::new().await;
    let unknown_token = Token::generate();
    let kinds =
        ["network", "subnet", "port", "security_group", "address_group", "router", "floatingip", "quota"];
    let body: Value = kinds.map(|kind| (kind.to_owned(), json!({}))).into_iter().collect();
    for (method, path, viewer_status) in PATHS {
        let path = path.replace("ID", "0191f7a0-0000-7000-8000-000000000001");
        let (status, response) = cloud.send(&unknown_token, method, &path, body.clone()).await;
        assert_eq!((status, &response["error"]["code"]), (StatusCode::UNAUTHORIZED, &json!(401)), "{path}");
        let (status, response) = cloud.send(&cloud.viewer, method, &path, body.clone()).await;
        assert_eq!(status.as_u16(), viewer_status, "{method} {path}: {response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn other_projects_resources_are_invisible() {
    let cloud = TestCloud::new().await;
    let (network, _) = cloud.network("private", "10.0.0.0/24").await;
    let path = format!("networks/{}", id(&network));
    for method in ["GET", "DELETE"] {
        let (status, response) = cloud.send(&cloud.other_editor, method, &path, Value::Null).await;
        let kind = &response["NeutronError"]["type"];
        assert_eq!((status, kind), (StatusCode::NOT_FOUND, &json!("NetworkNotFound")), "{method}");
    }
    let external = cloud.external_network().await;
    let other_network =
        cloud.create_as(&cloud.other_editor, "networks", "network", json!({ "name": "private" })).await;
    let list_ids = async |token, query: &str| {
        let response = cloud.send_ok(token, "GET", &format!("networks{query}"), Value::Null).await;
        ids(&response["networks"]).into_iter().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(
        list_ids(&cloud.other_editor, "").await,
        [id(&external), id(&other_network)],
        "an external network is visible to all projects"
    );
    assert_eq!(list_ids(&cloud.operator, "").await.len(), 3);
    let query = format!("?tenant_id={}", other_network["tenant_id"].as_str().unwrap());
    assert_eq!(list_ids(&cloud.operator, &query).await, [id(&other_network)]);
}

/// The HTTP status, Neutron's exception name, and a substring of the message.
type ExpectedError = (u16, &'static str, &'static str);

impl TestCloud {
    async fn assert_rejected(
        &self,
        method: &str,
        path: &str,
        body: Value,
        (code, kind, substring): ExpectedError,
    ) {
        let (status, response) = self.send(&self.editor, method, path, body).await;
        let error = &response["NeutronError"];
        let has_substring = error["message"].as_str().is_some_and(|message| message.contains(substring));
        let is_expected = status.as_u16() == code && error["type"] == kind && has_substring;
        assert!(is_expected, "{method} {path}, {kind}: {status} {response}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_use_neutron_names_and_messages() {
    let cloud = TestCloud::new().await;
    let (network, subnet) = cloud.network("private", "10.0.0.0/30").await;
    let port = cloud.create("ports", "port", json!({ "network_id": id(&network) })).await;
    for (attributes, expected) in [
        (json!({}), (409, "IpAddressGenerationFailure", "no address left")),
        (json!({ "mac_address": port["mac_address"], "fixed_ips": [] }), (409, "MacAddressInUse", "")),
        (json!({ "fixed_ips": port["fixed_ips"] }), (409, "IpAddressAlreadyAllocated", "")),
        (json!({ "colour": "red" }), (400, "InvalidInput", "'colour'")),
    ] {
        let mut port = attributes;
        port["network_id"] = network["id"].clone();
        cloud.assert_rejected("POST", "ports", json!({ "port": port }), expected).await;
    }
    let unknown_network = json!({ "port": { "network_id": id(&port) } });
    cloud.assert_rejected("POST", "ports", unknown_network, (404, "NetworkNotFound", "")).await;
    for (cidr, version, substring) in [
        ("10.0.0.0/24", 4, "overlaps with another subnet"),
        ("10.1.0.0/24", 6, "ip_version"),
        ("x", 4, "cidr"),
    ] {
        let subnet = json!({ "network_id": id(&network), "cidr": cidr, "ip_version": version });
        cloud
            .assert_rejected("POST", "subnets", json!({ "subnet": subnet }), (400, "InvalidInput", substring))
            .await;
    }
    let network = format!("networks/{}", id(&network));
    let subnet = format!("subnets/{}", id(&subnet));
    let substring = "one or more ports still in use on the network";
    cloud.assert_rejected("DELETE", &network, Value::Null, (409, "NetworkInUse", substring)).await;
    cloud.assert_rejected("DELETE", &subnet, Value::Null, (409, "SubnetInUse", "")).await;
    cloud.assert_rejected("GET", "networks?colour=red", Value::Null, (400, "InvalidInput", "colour")).await;
    cloud.assert_rejected("POST", "trunks", json!({ "trunk": {} }), (404, "HTTPNotFound", "")).await;

    let external = cloud.external_network().await;
    let unreachable = json!({ "floating_network_id": id(&external), "port_id": id(&port) });
    let expected = (404, "ExternalGatewayForFloatingIPNotFound", "not reachable");
    cloud.assert_rejected("POST", "floatingips", json!({ "floatingip": unreachable }), expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_rules_use_neutron_messages() {
    let cloud = TestCloud::new().await;
    let group = cloud.create("security-groups", "security_group", json!({ "name": "web" })).await;
    for (attributes, expected) in [
        (json!({ "port_range_min": 80, "port_range_max": 79 }), "port_range_min must be <= port_range_max"),
        (json!({ "port_range_max": 6 }), "port_range_min must be <= port_range_max"),
        (json!({ "port_range_min": -16 }), "Invalid value for port -16"),
        (
            json!({ "protocol": "icmp", "port_range_min": 1, "port_range_max": 256 }),
            "Invalid value for ICMP code",
        ),
        (json!({ "protocol": "icmp", "port_range_max": 6 }), "ICMP type (port-range-min) is missing"),
        (json!({ "protocol": "bad" }), "protocol bad not supported"),
        (json!({ "ethertype": "IPv6", "remote_ip_prefix": "10.0.0.0/8" }), "Conflicting value ethertype"),
    ] {
        let mut rule = json!({ "security_group_id": id(&group), "direction": "ingress", "protocol": "tcp" });
        rule.as_object_mut().unwrap().extend(attributes.as_object().unwrap().clone());
        let body = json!({ "security_group_rule": rule });
        cloud.assert_rejected("POST", "security-group-rules", body, (400, "InvalidInput", expected)).await;
    }
    let rule = json!({ "security_group_id": id(&group), "direction": "ingress", "remote_group_id": "none" });
    let body = json!({ "security_group_rule": rule });
    cloud.assert_rejected("POST", "security-group-rules", body, (404, "SecurityGroupNotFound", "")).await;
    let default_group = json!({ "security_group": { "name": "default" } });
    let expected = (409, "SecurityGroupDefaultAlreadyExists", "");
    cloud.assert_rejected("POST", "security-groups", default_group, expected).await;
}
