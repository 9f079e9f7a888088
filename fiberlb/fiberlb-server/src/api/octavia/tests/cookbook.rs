//! The scenarios of Octavia's basic cookbook, built step by step and in a single request.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn load_balancer_is_built_and_deleted_step_by_step() {
    let api = TestApi::new().await;
    let web = api.create("loadbalancers", "loadbalancer", json!({ "name": "lb1", "tags": ["b", "a"] })).await;
    assert_eq!(web["provisioning_status"], json!("ACTIVE"));
    assert_eq!(web["provider"], json!("fiberlb"));
    assert_eq!(web["tags"], json!(["a", "b"]));
    assert_eq!(web["vip_address"], json!("0.0.0.0"));
    let same_name = api.create("loadbalancers", "loadbalancer", json!({ "name": "lb1" })).await;
    assert_ne!(id(&same_name), id(&web), "names need not be unique");

    let fields = json!({
        "loadbalancer_id": id(&web), "protocol": "HTTP", "protocol_port": 80, "connection_limit": "200",
        "insert_headers": { "X-Forwarded-For": "true" }, "timeout_tcp_inspect": 50,
    });
    let listener = api.create("listeners", "listener", fields).await;
    assert_eq!(listener["connection_limit"], json!(200));
    assert_eq!(listener["timeout_tcp_inspect"], json!(50));
    assert_eq!(listener["insert_headers"], json!({ "X-Forwarded-For": "true" }));
    let fields = json!({ "listener_id": id(&listener), "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN" });
    let pool = api.create("pools", "pool", fields).await;
    assert_eq!(pool["listeners"][0]["id"], listener["id"]);
    let fields = json!({
        "pool_id": id(&pool), "type": "HTTP", "delay": 5, "timeout": 10, "max_retries": 2, "url_path": "/health",
    });
    let monitor = api.create("healthmonitors", "healthmonitor", fields).await;
    assert_eq!(monitor["delay"], json!(5));
    assert_eq!(monitor["timeout"], json!(10));
    let members = format!("pools/{}/members", id(&pool));
    let member = json!({ "address": "10.0.0.5", "protocol_port": 80, "subnet_id": "x" });
    let member = api.create(&members, "member", member).await;
    assert_eq!(member["subnet_id"], json!("x"));
    assert_eq!(member["operating_status"], json!("OFFLINE"));

    let status = api.get(&format!("loadbalancers/{}/status", id(&web))).await;
    let pool_status = &status["statuses"]["loadbalancer"]["listeners"][0]["pools"][0];
    assert_eq!(pool_status["members"][0]["id"], member["id"]);
    assert_eq!(pool_status["health_monitor"]["id"], monitor["id"]);
    let stats = api.get(&format!("listeners/{}/stats", id(&listener))).await;
    assert_eq!(stats["stats"]["total_connections"], 0);

    let path = format!("healthmonitors/{}", id(&monitor));
    let updated = api.request_ok("PUT", &path, json!({ "healthmonitor": { "admin_state_up": false } })).await;
    assert_eq!(updated["healthmonitor"]["operating_status"], "OFFLINE");
    assert_eq!(updated["healthmonitor"]["id"], monitor["id"], "an update keeps the monitor's id");
    api.request_ok("DELETE", &path, Value::Null).await;
    assert_eq!(api.get(&format!("pools/{}", id(&pool))).await["pool"]["healthmonitor_id"], Value::Null);
    api.request_ok("DELETE", &format!("pools/{}", id(&pool)), Value::Null).await;
    let detached = api.get(&format!("listeners/{}", id(&listener))).await;
    assert_eq!(detached["listener"]["default_pool_id"], Value::Null);
    api.request_ok("DELETE", &format!("listeners/{}", id(&listener)), Value::Null).await;
    api.request_ok("DELETE", &format!("loadbalancers/{}", id(&web)), Value::Null).await;
    assert_eq!(api.get("loadbalancers").await["loadbalancers"].as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn populated_load_balancer_is_created_and_cascade_deleted() {
    let api = TestApi::new().await;
    let member = |last_octet: u8| json!({ "address": format!("10.0.0.{last_octet}"), "protocol_port": 80 });
    let monitor = json!({ "type": "TCP", "delay": 5, "timeout": 3, "max_retries": 2, "name": "alive" });
    let pool = json!({
        "name": "p1", "protocol": "HTTP", "lb_algorithm": "SOURCE_IP",
        "members": [member(1), member(2)], "healthmonitor": monitor,
    });
    let listener =
        |port: u16, pool: Value| json!({ "protocol": "HTTP", "protocol_port": port, "default_pool": pool });
    let listeners = [listener(80, pool), listener(81, json!({ "name": "p1" }))];
    let web = api.create("loadbalancers", "loadbalancer", json!({ "listeners": listeners })).await;
    assert_eq!(web["listeners"].as_array().unwrap().len(), 2);
    assert_eq!(web["pools"].as_array().unwrap().len(), 1);
    let pool = api.get(&format!("pools?loadbalancer_id={}", id(&web))).await["pools"][0].clone();
    assert_eq!(pool["listeners"].as_array().unwrap().len(), 2);
    assert_eq!(pool["members"].as_array().unwrap().len(), 2);
    assert_eq!(
        api.get("healthmonitors?name=alive").await["healthmonitors"][0]["id"],
        pool["healthmonitor_id"]
    );

    let path = format!("loadbalancers/{}", id(&web));
    let (status, _) = api.request(&api.editor, "DELETE", &path, Value::Null).await;
    assert_eq!(status, StatusCode::BAD_REQUEST, "the load balancer still has listeners and a pool");
    api.request_ok("DELETE", &format!("{path}?cascade=true"), Value::Null).await;
    assert_eq!(api.get("pools").await["pools"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_listener_rejects_pool() {
    let api = TestApi::new().await;
    let web = api.create("loadbalancers", "loadbalancer", json!({})).await;
    let fields = json!({
        "loadbalancer_id": id(&web), "protocol": "PROMETHEUS", "protocol_port": 8088, "allowed_cidrs": ["10.0.0.0/8"],
    });
    let listener = api.create("listeners", "listener", fields).await;
    assert_eq!(listener["protocol"], json!("PROMETHEUS"));
    assert_eq!(listener["insert_headers"], json!({}));
    let fields = json!({ "listener_id": id(&listener), "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN" });
    let (status, error) = api.request(&api.editor, "POST", "pools", json!({ "pool": fields })).await;
    assert!(
        status == StatusCode::BAD_REQUEST && error.to_string().contains("no pool on PROMETHEUS"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_update_replaces_members_atomically() {
    let api = TestApi::new().await;
    let web = api.create("loadbalancers", "loadbalancer", json!({})).await;
    let fields = json!({ "loadbalancer_id": id(&web), "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN" });
    let pool = api.create("pools", "pool", fields).await;
    let path = format!("pools/{}/members", id(&pool));
    let member = |last_octet: u8, weight: u8| json!({ "address": format!("10.0.0.{last_octet}"), "protocol_port": 80, "weight": weight });
    let list_members = async || {
        let response = api.get(&format!("{path}?sort=address")).await;
        let members = response["members"].as_array().unwrap().iter();
        let members = members.map(|member| (id(member).to_owned(), member["weight"].as_u64().unwrap()));
        members.collect::<Vec<_>>()
    };
    api.request_ok("PUT", &path, json!({ "members": [member(1, 1), member(2, 1)] })).await;
    let first = list_members().await;
    api.request_ok("PUT", &path, json!({ "members": [member(2, 5), member(3, 1)] })).await;
    let second = list_members().await;
    assert_eq!(second.len(), 2);
    assert_eq!(second[0], (first[1].0.clone(), 5), "a member in both batches keeps its id");
    api.request_ok("PUT", &format!("{path}?additive_only=true"), json!({ "members": [member(4, 1)] })).await;
    assert_eq!(list_members().await.len(), 3);
    let duplicates = json!({ "members": [member(1, 1), member(1, 2)] });
    let (status, _) = api.request(&api.editor, "PUT", &path, duplicates).await;
    assert_eq!(status, StatusCode::CONFLICT);
    assert_eq!(list_members().await.len(), 3);
}
