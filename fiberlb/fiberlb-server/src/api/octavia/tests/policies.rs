//! Cookbook scenarios for L7 policies, protocols, session persistence and header insertion.

use super::*;

impl TestApi {
    /// Creates a load balancer with one listener, and returns both.
    async fn create_balancer_with_listener(
        &self,
        protocol: &str,
        port: u16,
        extra_fields: Value,
    ) -> [Value; 2] {
        let web = self.create("loadbalancers", "loadbalancer", json!({})).await;
        let mut fields = json!({ "loadbalancer_id": id(&web), "protocol": protocol, "protocol_port": port });
        fields.as_object_mut().unwrap().append(&mut extra_fields.as_object().unwrap().clone());
        let listener = self.create("listeners", "listener", fields).await;
        [web, listener]
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn policy_round_trips_and_blocks_pool_deletion() {
    let api = TestApi::new().await;
    let [web, listener] = api.create_balancer_with_listener("HTTP", 80, json!({})).await;
    let fields = json!({ "loadbalancer_id": id(&web), "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN" });
    let pool = api.create("pools", "pool", fields).await;
    let fields = json!({
        "listener_id": id(&listener), "action": "REDIRECT_TO_POOL", "redirect_pool_id": id(&pool),
        "name": "policy1", "tags": ["a"], "redirect_url": null, "redirect_http_code": null,
    });
    let policy = api.create("l7policies", "l7policy", fields).await;
    assert_eq!(policy["position"], json!(1));
    assert_eq!(policy["redirect_pool_id"], pool["id"]);
    assert_eq!(policy["tags"], json!(["a"]));
    assert_eq!(policy["redirect_http_code"], Value::Null);

    let rules = format!("l7policies/{}/rules", id(&policy));
    let fields = json!({ "type": "PATH", "compare_type": "STARTS_WITH", "value": "/api", "tags": ["b"] });
    let rule = api.create(&rules, "rule", fields).await;
    let path = format!("{rules}/{}", id(&rule));
    let updated = api.request_ok("PUT", &path, json!({ "rule": { "invert": true } })).await["rule"].clone();
    assert_eq!(updated["value"], json!("/api"));
    assert_eq!(updated["invert"], json!(true));
    assert_eq!(updated["id"], rule["id"]);
    assert_eq!(updated["tags"], json!(["b"]));
    assert_eq!(api.get(&rules).await["rules"].as_array().unwrap().len(), 1);
    let view = api.get("l7policies?name=policy1").await["l7policies"][0].clone();
    assert_eq!(view["rules"], json!([{ "id": rule["id"] }]));
    let view = api.get(&format!("listeners/{}", id(&listener))).await["listener"].clone();
    assert_eq!(view["l7policies"], json!([{ "id": policy["id"] }]));

    let pool = format!("pools/{}", id(&pool));
    let (status, error) = api.request(&api.editor, "DELETE", &pool, Value::Null).await;
    assert_eq!(status, StatusCode::CONFLICT, "{error}");
    let policy = format!("l7policies/{}", id(&policy));
    let fields = json!({ "action": "REDIRECT_TO_URL", "redirect_url": "https://a.example/" });
    let updated = api.request_ok("PUT", &policy, json!({ "l7policy": fields })).await["l7policy"].clone();
    assert_eq!(updated["redirect_pool_id"], Value::Null);
    assert_eq!(updated["redirect_http_code"], json!(302));
    api.request_ok("DELETE", &pool, Value::Null).await;
    api.request_ok("DELETE", &path, Value::Null).await;
    api.request_ok("DELETE", &policy, Value::Null).await;
    assert_eq!(api.get("l7policies").await["l7policies"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_are_created_with_their_load_balancer() {
    let api = TestApi::new().await;
    let pool = |name: &str| json!({ "name": name, "protocol": "HTTP", "lb_algorithm": "ROUND_ROBIN" });
    let rule = json!({ "type": "HOST_NAME", "compare_type": "EQUAL_TO", "value": "api.example" });
    let policy = json!({ "action": "REDIRECT_TO_POOL", "redirect_pool": pool("api"), "rules": [rule] });
    let fields = |port: u16| {
        let listener = json!({
            "protocol": "HTTP", "protocol_port": port, "default_pool": pool("web"), "l7policies": [policy],
        });
        json!({ "listeners": [listener] })
    };
    // Both load balancers use the same pool names.
    for port in [80, 81] {
        let web = api.create("loadbalancers", "loadbalancer", fields(port)).await;
        let pools = api.get(&format!("pools?loadbalancer_id={}&name=api", id(&web))).await["pools"].clone();
        let listener = &web["listeners"][0]["id"];
        assert_eq!(pools[0]["listeners"], json!([{ "id": listener }]));
        let response = api.get(&format!("l7policies?listener_id={}", listener.as_str().unwrap())).await;
        assert_eq!(response["l7policies"][0]["redirect_pool_id"], pools[0]["id"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn protocols_and_client_settings_round_trip() {
    let api = TestApi::new().await;
    for (port, protocol, pool_protocol) in
        [(53, "UDP", "UDP"), (53, "TCP", "PROXYV2"), (443, "HTTPS", "HTTPS"), (80, "HTTP", "PROXY")]
    {
        let extra_fields = json!({ "allowed_cidrs": ["10.0.0.0/8"] });
        let [_, listener] = api.create_balancer_with_listener(protocol, port, extra_fields).await;
        assert_eq!(listener["protocol"], json!(protocol));
        assert_eq!(listener["insert_headers"], json!({}));
        assert_eq!(listener["allowed_cidrs"], json!(["10.0.0.0/8"]));
        let persistence = json!({ "type": "SOURCE_IP" });
        let fields = json!({
            "listener_id": id(&listener), "protocol": pool_protocol, "lb_algorithm": "SOURCE_IP",
            "session_persistence": persistence,
        });
        let pool = api.create("pools", "pool", fields).await;
        let persistence = &pool["session_persistence"];
        assert_eq!(pool["protocol"], json!(pool_protocol));
        assert_eq!(persistence["type"], json!("SOURCE_IP"));
        let disable_persistence = json!({ "pool": { "session_persistence": null } });
        let updated = api.request_ok("PUT", &format!("pools/{}", id(&pool)), disable_persistence).await;
        assert_eq!(updated["pool"]["session_persistence"], Value::Null);
    }
    let headers = json!({ "X-Forwarded-For": "true", "X-Forwarded-Port": "false" });
    let [_, listener] =
        api.create_balancer_with_listener("HTTP", 81, json!({ "insert_headers": headers })).await;
    assert_eq!(listener["insert_headers"], headers);
}
