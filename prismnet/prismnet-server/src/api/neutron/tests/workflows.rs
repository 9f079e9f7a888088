//! Tests of typical user workflows.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn network_subnet_and_port_lifecycle() {
    let cloud = TestCloud::new().await;
    let (network, subnet) = cloud.network("private", "10.0.0.0/24").await;
    assert!(network["status"] == "ACTIVE" && network["mtu"].as_u64() >= Some(1_280), "{network}");
    assert_eq!((&network["tenant_id"], network.get("provider:network_type")), (&json!("default"), None));
    assert_eq!((&subnet["gateway_ip"], &subnet["enable_dhcp"]), (&json!("10.0.0.1"), &json!(true)));
    let pools = json!([{ "start": "10.0.0.2", "end": "10.0.0.254" }]);
    assert_eq!((&subnet["allocation_pools"], &subnet["ipv6_ra_mode"]), (&pools, &Value::Null));
    let response = cloud.get(&format!("networks/{}", id(&network))).await;
    assert_eq!(response["network"]["subnets"], json!([id(&subnet)]));
    let (_, response) =
        cloud.send(&cloud.operator, "GET", &format!("networks/{}", id(&network)), Value::Null).await;
    assert_eq!(response["network"]["provider:network_type"], "vxlan", "operators see provider attributes");

    let body = json!({
        "network_id": id(&network), "name": "web", "dns_name": "web", "tags": ["b", "a"],
        "fixed_ips": [{ "subnet_id": id(&subnet), "ip_address": "10.0.0.9" }],
        "allowed_address_pairs": [{ "ip_address": "10.0.0.200" }],
    });
    let port = cloud.create("ports", "port", body).await;
    assert_eq!((&port["status"], &port["tags"]), (&json!("DOWN"), &json!(["a", "b"])));
    let pair = json!({ "ip_address": "10.0.0.200", "mac_address": port["mac_address"] });
    assert_eq!(port["allowed_address_pairs"], json!([pair]));
    assert_eq!(port["dns_assignment"][0]["fqdn"], "web.internal.");
    assert_eq!(port["security_groups"].as_array().unwrap().len(), 1, "the port joins the default group");
    let path = format!("ports/{}", id(&port));
    let response = cloud.get(&path).await;
    assert_eq!(response["port"], port);
    let body = json!({ "port": { "fixed_ips": [port["fixed_ips"][0], { "subnet_id": id(&subnet) }] } });
    let changed = cloud.put(&path, body).await;
    assert_eq!(changed["port"]["fixed_ips"].as_array().unwrap().len(), 2);
    assert!(changed["port"]["revision_number"].as_u64() > port["revision_number"].as_u64());

    cloud.send_ok(&cloud.editor, "DELETE", &path, Value::Null).await;
    cloud.send_ok(&cloud.editor, "DELETE", &format!("networks/{}", id(&network)), Value::Null).await;
    assert_eq!(cloud.get("subnets").await["subnets"], json!([]), "the subnet is deleted with its network");
}

#[tokio::test(flavor = "multi_thread")]
async fn router_gateway_and_floating_ip_lifecycle() {
    let cloud = TestCloud::new().await;
    let external = cloud.external_network().await;
    let (network, subnet) = cloud.network("private", "10.0.0.0/24").await;
    let gateway = json!({ "network_id": id(&external) });
    let router = cloud.create("routers", "router", json!({ "external_gateway_info": gateway })).await;
    let gateway_info = &router["external_gateway_info"];
    assert_eq!((&gateway_info["network_id"], &gateway_info["enable_snat"]), (&external["id"], &json!(true)));
    assert!(gateway_info["external_fixed_ips"][0]["subnet_id"].is_string(), "{gateway_info}");

    let path = format!("routers/{}", id(&router));
    let subnet_id = json!({ "subnet_id": id(&subnet) });
    let interface = cloud.put(&format!("{path}/add_router_interface"), subnet_id.clone()).await;
    let port = cloud.get(&format!("ports/{}", interface["port_id"].as_str().unwrap())).await["port"].clone();
    assert_eq!((&port["device_id"], &port["status"]), (&router["id"], &json!("ACTIVE")));
    let noop_update = json!({ "port": { "fixed_ips": [subnet_id] } });
    cloud.put(&format!("ports/{}", id(&port)), noop_update).await;

    let web = cloud.create("ports", "port", json!({ "network_id": id(&network) })).await;
    let body = json!({ "floating_network_id": id(&external), "port_id": id(&web) });
    let floating = cloud.create("floatingips", "floatingip", body).await;
    assert_eq!((&floating["status"], &floating["router_id"]), (&json!("ACTIVE"), &router["id"]));
    assert_eq!(floating["fixed_ip_address"], web["fixed_ips"][0]["ip_address"]);
    // Removing or adding an address is a change, so the conflict must be reported.
    let any_address = json!({ "subnet_id": id(&subnet) });
    for (target, fixed_ips) in
        [(&web, json!([])), (&port, json!([])), (&port, json!([any_address, any_address]))]
    {
        let port_path = format!("ports/{}", id(target));
        let update = json!({ "port": { "fixed_ips": fixed_ips } });
        let (status, response) = cloud.send(&cloud.editor, "PUT", &port_path, update).await;
        assert_eq!(status, StatusCode::CONFLICT, "{response}");
    }
    let floating = format!("floatingips/{}", id(&floating));
    let disassociated = cloud.put(&floating, json!({ "floatingip": { "port_id": null } })).await;
    assert_eq!(
        (&disassociated["floatingip"]["port_id"], &disassociated["floatingip"]["status"]),
        (&Value::Null, &json!("DOWN"))
    );

    let route = |last: u8| json!({ "destination": "10.9.0.0/16", "nexthop": format!("10.0.0.{last}") });
    let routes = json!({ "router": { "routes": [route(9)] } });
    let with_route = cloud.put(&format!("{path}/add_extraroutes"), routes.clone()).await;
    assert_eq!(with_route["router"]["routes"], json!([route(9)]));
    let without_route = cloud.put(&format!("{path}/remove_extraroutes"), routes).await;
    assert_eq!(without_route["router"]["routes"], json!([]));
    let port_id = json!({ "port_id": interface["port_id"] });
    cloud.put(&format!("{path}/remove_router_interface"), port_id).await;
    let without_gateway = cloud.put(&path, json!({ "router": { "external_gateway_info": {} } })).await;
    assert_eq!(without_gateway["router"]["external_gateway_info"], Value::Null);
    cloud.send_ok(&cloud.operator, "DELETE", &format!("networks/{}", id(&external)), Value::Null).await;
    assert_eq!(
        cloud.get("floatingips").await["floatingips"],
        json!([]),
        "the unassociated floating IP is released"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn security_group_rules_and_address_groups_round_trip() {
    let cloud = TestCloud::new().await;
    let groups = cloud.get("security-groups").await["security_groups"].clone();
    assert_eq!((&groups[0]["name"], ids(&groups).len()), (&json!("default"), 1));
    assert_eq!(groups[0]["security_group_rules"].as_array().unwrap().len(), 4);
    let group = cloud.create("security-groups", "security_group", json!({ "name": "web" })).await;
    assert_eq!(group["security_group_rules"].as_array().unwrap().len(), 2, "a new group allows all egress");
    let body = json!({
        "security_group_id": id(&group), "direction": "ingress", "ethertype": "IPv6", "protocol": "icmp",
        "port_range_min": 128, "port_range_max": null, "remote_group_id": id(&groups[0]),
    });
    let rule = cloud.create("security-group-rules", "security_group_rule", body.clone()).await;
    assert_eq!((&rule["protocol"], &rule["port_range_min"]), (&json!("ipv6-icmp"), &json!(128)));
    assert_eq!((&rule["remote_group_id"], &rule["remote_ip_prefix"]), (&groups[0]["id"], &Value::Null));
    let path = format!("security-group-rules/{}", id(&rule));
    assert_eq!(cloud.get(&path).await["security_group_rule"], rule);
    let duplicate = json!({ "security_group_rule": body });
    let (status, error) = cloud.send(&cloud.editor, "POST", "security-group-rules", duplicate).await;
    let kind = &error["NeutronError"]["type"];
    assert_eq!((status, kind), (StatusCode::CONFLICT, &json!("SecurityGroupRuleExists")));

    let body = json!({ "name": "office", "addresses": ["192.0.2.0/24"] });
    let office = cloud.create("address-groups", "address_group", body).await;
    let extra = json!({ "addresses": ["198.51.100.7/32"] });
    let path = format!("address-groups/{}", id(&office));
    let after_add = cloud.put(&format!("{path}/add_addresses"), extra.clone()).await;
    assert_eq!(after_add["address_group"]["addresses"].as_array().unwrap().len(), 2);
    let after_remove = cloud.put(&format!("{path}/remove_addresses"), extra).await;
    assert_eq!(after_remove["address_group"]["addresses"], json!(["192.0.2.0/24"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_subnet_releases_slaac_addresses() {
    let cloud = TestCloud::new().await;
    let network = cloud.create("networks", "network", json!({})).await;
    let body = json!({ "network_id": id(&network), "cidr": "fd00:1::/64", "ipv6_ra_mode": "slaac" });
    let subnet = cloud.create("subnets", "subnet", body).await;
    assert_eq!((&subnet["ip_version"], &subnet["ipv6_address_mode"]), (&json!(6), &json!("slaac")));
    let body = json!({ "network_id": id(&network), "mac_address": "52:54:00:12:34:56" });
    let port = cloud.create("ports", "port", body).await;
    assert_eq!(port["fixed_ips"][0]["ip_address"], "fd00:1::5054:ff:fe12:3456");
    cloud.send_ok(&cloud.editor, "DELETE", &format!("subnets/{}", id(&subnet)), Value::Null).await;
    let response = cloud.get(&format!("ports/{}", id(&port))).await;
    assert_eq!(response["port"]["fixed_ips"], json!([]));
}
