//! Tests of authorization and error responses.

use super::*;

/// Every endpoint, with the status that a viewer gets. `ID` is replaced by a nonexistent id. Mutating
/// endpoints come last.
const PATHS: [(&str, &str, u16); 59] = [
    ("GET", "loadbalancers", 200),
    ("GET", "loadbalancers/ID", 404),
    ("GET", "loadbalancers/ID/status", 404),
    ("GET", "loadbalancers/ID/stats", 404),
    ("GET", "listeners", 200),
    ("GET", "listeners/ID", 404),
    ("GET", "listeners/ID/stats", 404),
    ("GET", "pools", 200),
    ("GET", "pools/ID", 404),
    ("GET", "pools/ID/members", 404),
    ("GET", "pools/ID/members/ID", 404),
    ("GET", "healthmonitors", 200),
    ("GET", "healthmonitors/ID", 404),
    ("GET", "l7policies", 200),
    ("GET", "l7policies/ID", 404),
    ("GET", "l7policies/ID/rules", 404),
    ("GET", "l7policies/ID/rules/ID", 404),
    ("GET", "quotas", 200),
    ("GET", "quotas/defaults", 200),
    ("GET", "quotas/default", 200),
    ("GET", "providers", 200),
    ("GET", "flavors", 200),
    ("GET", "/network/v2.0/subnets", 200),
    ("GET", "/network/v2.0/subnets/ID", 404),
    ("GET", "/key-manager/v1/secrets", 200),
    ("GET", "/key-manager/v1/secrets/ID", 404),
    ("GET", "/key-manager/v1/secrets/ID/payload", 404),
    ("GET", "/key-manager/v1/containers", 200),
    ("GET", "/key-manager/v1/containers/ID", 404),
    ("POST", "loadbalancers", 403),
    ("PUT", "loadbalancers/ID", 403),
    ("DELETE", "loadbalancers/ID", 403),
    ("PUT", "loadbalancers/ID/failover", 403),
    ("POST", "listeners", 403),
    ("PUT", "listeners/ID", 403),
    ("DELETE", "listeners/ID", 403),
    ("POST", "pools", 403),
    ("PUT", "pools/ID", 403),
    ("DELETE", "pools/ID", 403),
    ("POST", "pools/ID/members", 403),
    ("PUT", "pools/ID/members", 403),
    ("PUT", "pools/ID/members/ID", 403),
    ("DELETE", "pools/ID/members/ID", 403),
    ("POST", "healthmonitors", 403),
    ("PUT", "healthmonitors/ID", 403),
    ("DELETE", "healthmonitors/ID", 403),
    ("POST", "l7policies", 403),
    ("PUT", "l7policies/ID", 403),
    ("DELETE", "l7policies/ID", 403),
    ("POST", "l7policies/ID/rules", 403),
    ("PUT", "l7policies/ID/rules/ID", 403),
    ("DELETE", "l7policies/ID/rules/ID", 403),
    ("PUT", "quotas/default", 403),
    ("DELETE", "quotas/default", 403),
    ("POST", "flavors", 403),
    ("POST", "/key-manager/v1/secrets", 403),
    ("DELETE", "/key-manager/v1/secrets/ID", 403),
    ("POST", "/key-manager/v1/containers", 403),
    ("DELETE", "/key-manager/v1/containers/ID", 403),
];

#[tokio::test(flavor = "multi_thread")]
async fn endpoints_reject_unknown_tokens_and_writes_by_viewers() {
    let api = TestApi::new().await;
    let unknown_token = Token::generate();
    for (method, path, viewer_status) in PATHS {
        let path = path.replace("ID", "0191f7a0-0000-7000-8000-000000000001");
        let body = || json!({ "quota": {} });
        let (status, error) = api.request(&unknown_token, method, &path, body()).await;
        assert_eq!(status, StatusCode::UNAUTHORIZED, "{path}");
        assert_eq!(error["error"]["code"], json!(401), "{path}");
        let (status, _) = api.request(&api.viewer, method, &path, body()).await;
        assert_eq!(status.as_u16(), viewer_status, "{method} {path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resources_of_other_projects_are_hidden() {
    let api = TestApi::new().await;
    let web = api.create("loadbalancers", "loadbalancer", json!({ "name": "web" })).await;
    let path = format!("loadbalancers/{}", id(&web));
    for method in ["GET", "DELETE"] {
        let (status, _) = api.request(&api.other_editor, method, &path, Value::Null).await;
        assert_eq!(status, StatusCode::NOT_FOUND, "{method}");
    }
    let (_, response) = api.request(&api.other_editor, "GET", "loadbalancers", Value::Null).await;
    assert_eq!(response["loadbalancers"], json!([]));
    let (_, response) = api.request(&api.operator, "GET", "loadbalancers?fields=id", Value::Null).await;
    assert_eq!(response["loadbalancers"], json!([{ "id": web["id"] }]));
    let (_, created) = api
        .request(&api.other_editor, "POST", "loadbalancers", json!({ "loadbalancer": { "name": "web" } }))
        .await;
    let other_project = created["loadbalancer"]["project_id"].as_str().unwrap();
    // Log in as an operator scoped to the other project.
    let login = format!("{}.{other_project}", api.operator.expose());
    let (_, response) = api.request_with_token(&login, "GET", "loadbalancers?fields=id", Value::Null).await;
    assert_eq!(response["loadbalancers"], json!([{ "id": created["loadbalancer"]["id"] }]));
    let (status, _) = api.request_with_token(&login, "PUT", &format!("{path}/failover"), Value::Null).await;
    assert_eq!(status, StatusCode::ACCEPTED, "operators reach any project's resources by id");
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_use_octavia_format() {
    let api = TestApi::new().await;
    let web = api.create("loadbalancers", "loadbalancer", json!({})).await;
    let listener = |protocol: &str, extra_fields: Value| {
        let mut fields = json!({ "loadbalancer_id": id(&web), "protocol": protocol, "protocol_port": 80 });
        fields.as_object_mut().unwrap().append(&mut extra_fields.as_object().unwrap().clone());
        json!({ "listener": fields })
    };
    let balancer = |fields: Value| json!({ "loadbalancer": fields });
    for (path, body, status, expected_message) in [
        ("listeners", listener("SCTP", json!({})), 501, "does not support a requested option: protocol SCTP"),
        ("listeners", listener("http", json!({})), 400, "Value should be one of: HTTP"),
        ("listeners", listener("HTTP", json!({ "tls_versions": ["TLSv1.3"] })), 400, "tls_versions"),
        ("listeners", listener("HTTP", json!({ "client_authentication": "ANY" })), 400, "one of: NONE"),
        ("listeners", listener("HTTP", json!({ "allowed_cidrs": ["intranet"] })), 400, "allowed_cidrs"),
        ("listeners", listener("HTTP", json!({ "colour": "red" })), 400, "argument listener: colour"),
        ("listeners", listener("HTTP", json!({ "insert_headers": { "A": "true" } })), 400, "insert_headers"),
        (
            "listeners",
            listener("HTTP", json!({ "insert_headers": { "X-SSL-Client-CN": "true" } })),
            400,
            "client_certificate_headers",
        ),
        ("listeners", json!({ "listener": { "protocol": "HTTP" } }), 400, "loadbalancer_id"),
        (
            "loadbalancers",
            balancer(json!({ "provider": "amphora" })),
            400,
            "Provider 'amphora' is not enabled",
        ),
        ("loadbalancers", balancer(json!({ "vip_address": "10.0.0.9" })), 400, "only operators may choose"),
        ("flavors", json!({}), 501, "flavors"),
        ("colours", json!({}), 404, "not found"),
    ] {
        let (actual_status, error) = api.request(&api.editor, "POST", path, body).await;
        let message = error["faultstring"].as_str().unwrap_or_default();
        assert!(
            actual_status.as_u16() == status && message.contains(expected_message),
            "{path}: {actual_status} {error}"
        );
        assert_eq!(error["faultcode"], if status < 500 { "Client" } else { "Server" });
    }
    api.request_ok("POST", "listeners", listener("HTTP", json!({ "allowed_cidrs": [], "l7policies": [] })))
        .await;
    let (status, _) = api.request(&api.editor, "POST", "listeners", listener("HTTP", json!({}))).await;
    assert_eq!(status, StatusCode::CONFLICT, "the port is taken");
    api.request(&api.operator, "PUT", "quotas/default", json!({ "quota": { "load_balancer": 1 } })).await;
    let (status, _) = api.request(&api.editor, "POST", "loadbalancers", balancer(json!({}))).await;
    assert_eq!(status, StatusCode::FORBIDDEN, "the quota is used up");
}

#[tokio::test(flavor = "multi_thread")]
async fn quota_update_rejects_only_unknown_fields() {
    let api = TestApi::new().await;
    let known = json!({ "quota": { "loadbalancer": 3, "healthmonitor": 3, "l7rule": -1 } });
    let (status, _) = api.request(&api.operator, "PUT", "quotas/default", known).await;
    assert_eq!(status, StatusCode::ACCEPTED);

    let misspelt = json!({ "quota": { "loadbalancer": 4, "listeners": 4 } });
    let (status, _) = api.request(&api.operator, "PUT", "quotas/default", misspelt).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert_eq!(api.get("quotas/default").await["quota"]["load_balancer"], 3);
}
