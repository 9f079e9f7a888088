//! What Octavia's cookbook does, step by step and at once.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn load_balancer_is_put_together_and_taken_apart() {
    let site = Site::new().await;
    let web =
        site.create("loadbalancers", "loadbalancer", json!({ "name": "lb1", "tags": ["b", "a"] })).await;
    assert_eq!((&web["provisioning_status"], &web["provider"]), (&json!("ACTIVE"), &json!("fiberlb")));
    assert_eq!((&web["tags"], &web["vip_address"]), (&json!(["a", "b"]), &json!("0.0.0.0")));
    let twin = site.create("loadbalancers", "loadbalancer", json!({ "name": "lb1" })).await;
    assert_ne!(id(&twin), id(&web), "two may have the same name");

    let wanted = json!({
        "loadbalancer_id": id(&web), "protocol": "HTTP", "protocol_port": 80, "connection_limit": "200",
        "insert_headers": { "X-Forwarded-For": "true" }, "timeout_tcp_inspect": 50,
    });
    let listener = site.create("listeners", "listener", wanted).await;
    assert_eq!((&listener["connection_limit"], &listener["timeout_tcp_inspect"]), (&json!(200), &json!(50)));
    assert_eq!(listener["insert_headers"], json!({ "X-Forwarded-For": "true" }));
    let wanted = json!({ "listener_id": id(&listener), "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN" });
    let pool = site.create("pools", "pool", wanted).await;
    assert_eq!(pool["listeners"][0]["id"], listener["id"]);
    let wanted = json!({
        "pool_id": id(&pool), "type": "HTTP", "delay": 5, "timeout": 10, "max_retries": 2, "url_path": "/health",
    });
    let monitor = site.create("healthmonitors", "healthmonitor", wanted).await;
    assert_eq!((&monitor["delay"], &monitor["timeout"]), (&json!(5), &json!(10)));
    let members = format!("pools/{}/members", id(&pool));
    let member = json!({ "address": "10.0.0.5", "protocol_port": 80, "subnet_id": "x" });
    let member = site.create(&members, "member", member).await;
    assert_eq!((&member["subnet_id"], &member["operating_status"]), (&json!("x"), &json!("OFFLINE")));

    let status = site.get(&format!("loadbalancers/{}/status", id(&web))).await;
    let shown = &status["statuses"]["loadbalancer"]["listeners"][0]["pools"][0];
    assert_eq!(shown["members"][0]["id"], member["id"]);
    assert_eq!(shown["health_monitor"]["id"], monitor["id"]);
    let stats = site.get(&format!("listeners/{}/stats", id(&listener))).await;
    assert_eq!(stats["stats"]["total_connections"], 0);

    let path = format!("healthmonitors/{}", id(&monitor));
    let changed = site.done("PUT", &path, json!({ "healthmonitor": { "admin_state_up": false } })).await;
    assert_eq!(changed["healthmonitor"]["operating_status"], "OFFLINE");
    assert_eq!(changed["healthmonitor"]["id"], monitor["id"], "it stays the same monitor");
    site.done("DELETE", &path, Value::Null).await;
    assert_eq!(site.get(&format!("pools/{}", id(&pool))).await["pool"]["healthmonitor_id"], Value::Null);
    site.done("DELETE", &format!("pools/{}", id(&pool)), Value::Null).await;
    let without = site.get(&format!("listeners/{}", id(&listener))).await;
    assert_eq!(without["listener"]["default_pool_id"], Value::Null);
    site.done("DELETE", &format!("listeners/{}", id(&listener)), Value::Null).await;
    site.done("DELETE", &format!("loadbalancers/{}", id(&web)), Value::Null).await;
    assert_eq!(site.get("loadbalancers").await["loadbalancers"].as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn load_balancer_is_created_whole_and_goes_whole() {
    let site = Site::new().await;
    let member = |last: u8| json!({ "address": format!("10.0.0.{last}"), "protocol_port": 80 });
    let monitor = json!({ "type": "TCP", "delay": 5, "timeout": 3, "max_retries": 2, "name": "alive" });
    let pool = json!({
        "name": "p1", "protocol": "HTTP", "lb_algorithm": "SOURCE_IP",
        "members": [member(1), member(2)], "healthmonitor": monitor,
    });
    let listener =
        |port: u16, pool: Value| json!({ "protocol": "HTTP", "protocol_port": port, "default_pool": pool });
    let listeners = [listener(80, pool), listener(81, json!({ "name": "p1" }))];
    let web = site.create("loadbalancers", "loadbalancer", json!({ "listeners": listeners })).await;
    assert_eq!((web["listeners"].as_array().unwrap().len(), web["pools"].as_array().unwrap().len()), (2, 1));
    let pool = site.get(&format!("pools?loadbalancer_id={}", id(&web))).await["pools"][0].clone();
    assert_eq!(
        (pool["listeners"].as_array().unwrap().len(), pool["members"].as_array().unwrap().len()),
        (2, 2)
    );
    assert_eq!(
        site.get("healthmonitors?name=alive").await["healthmonitors"][0]["id"],
        pool["healthmonitor_id"]
    );

    let path = format!("loadbalancers/{}", id(&web));
    let (status, _) = site.ask(&site.editor, "DELETE", &path, Value::Null).await;
    assert_eq!(status, StatusCode::BAD_REQUEST, "it has listeners and a pool");
    site.done("DELETE", &format!("{path}?cascade=true"), Value::Null).await;
    assert_eq!(site.get("pools").await["pools"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn listener_of_metrics_has_no_pool() {
    let site = Site::new().await;
    let web = site.create("loadbalancers", "loadbalancer", json!({})).await;
    let wanted = json!({
        "loadbalancer_id": id(&web), "protocol": "PROMETHEUS", "protocol_port": 8088, "allowed_cidrs": ["10.0.0.0/8"],
    });
    let listener = site.create("listeners", "listener", wanted).await;
    assert_eq!((&listener["protocol"], &listener["insert_headers"]), (&json!("PROMETHEUS"), &json!({})));
    let wanted = json!({ "listener_id": id(&listener), "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN" });
    let (status, refused) = site.ask(&site.editor, "POST", "pools", json!({ "pool": wanted })).await;
    assert!(
        status == StatusCode::BAD_REQUEST && refused.to_string().contains("no pool on PROMETHEUS"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_gets_all_of_its_members_at_once() {
    let site = Site::new().await;
    let web = site.create("loadbalancers", "loadbalancer", json!({})).await;
    let wanted = json!({ "loadbalancer_id": id(&web), "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN" });
    let pool = site.create("pools", "pool", wanted).await;
    let path = format!("pools/{}/members", id(&pool));
    let member = |last: u8, weight: u8| json!({ "address": format!("10.0.0.{last}"), "protocol_port": 80, "weight": weight });
    let listed = async || {
        let listed = site.get(&format!("{path}?sort=address")).await;
        let members = listed["members"].as_array().unwrap().iter();
        let members = members.map(|member| (id(member).to_owned(), member["weight"].as_u64().unwrap()));
        members.collect::<Vec<_>>()
    };
    site.done("PUT", &path, json!({ "members": [member(1, 1), member(2, 1)] })).await;
    let first = listed().await;
    site.done("PUT", &path, json!({ "members": [member(2, 5), member(3, 1)] })).await;
    let second = listed().await;
    assert_eq!((second.len(), &second[0]), (2, &(first[1].0.clone(), 5)), "the second one has stayed");
    site.done("PUT", &format!("{path}?additive_only=true"), json!({ "members": [member(4, 1)] })).await;
    assert_eq!(listed().await.len(), 3);
    let twice = json!({ "members": [member(1, 1), member(1, 2)] });
    let (status, _) = site.ask(&site.editor, "PUT", &path, twice).await;
    assert_eq!((status, listed().await.len()), (StatusCode::CONFLICT, 3));
}
