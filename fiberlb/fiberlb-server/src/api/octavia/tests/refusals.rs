//! Who gets what answer, and how refusals look.

use super::*;

/// What every client may ask, with an id that nobody has where one is needed. Those that change something come last.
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
async fn every_path_is_refused_to_strangers_and_changes_are_to_viewers() {
    let site = Site::new().await;
    let nobody = Token::generate();
    for (method, path, of_viewer) in PATHS {
        let path = path.replace("ID", "0191f7a0-0000-7000-8000-000000000001");
        let body = || json!({ "quota": {} });
        let (status, refused) = site.ask(&nobody, method, &path, body()).await;
        assert_eq!((status, &refused["error"]["code"]), (StatusCode::UNAUTHORIZED, &json!(401)), "{path}");
        let (status, _) = site.ask(&site.viewer, method, &path, body()).await;
        assert_eq!(status.as_u16(), of_viewer, "{method} {path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_belongs_to_another_project_is_not_there() {
    let site = Site::new().await;
    let web = site.create("loadbalancers", "loadbalancer", json!({ "name": "web" })).await;
    let path = format!("loadbalancers/{}", id(&web));
    for method in ["GET", "DELETE"] {
        let (status, _) = site.ask(&site.stranger, method, &path, Value::Null).await;
        assert_eq!(status, StatusCode::NOT_FOUND, "{method}");
    }
    let (_, listed) = site.ask(&site.stranger, "GET", "loadbalancers", Value::Null).await;
    assert_eq!(listed["loadbalancers"], json!([]));
    let (_, listed) = site.ask(&site.operator, "GET", "loadbalancers?fields=id", Value::Null).await;
    assert_eq!(listed["loadbalancers"], json!([{ "id": web["id"] }]));
    let (_, own) =
        site.ask(&site.stranger, "POST", "loadbalancers", json!({ "loadbalancer": { "name": "web" } })).await;
    let other = own["loadbalancer"]["project_id"].as_str().unwrap();
    // An operator who has chosen the other project.
    let login = format!("{}.{other}", site.operator.expose());
    let (_, listed) = site.ask_as(&login, "GET", "loadbalancers?fields=id", Value::Null).await;
    assert_eq!(listed["loadbalancers"], json!([{ "id": own["loadbalancer"]["id"] }]));
    let (status, _) = site.ask_as(&login, "PUT", &format!("{path}/failover"), Value::Null).await;
    assert_eq!(status, StatusCode::ACCEPTED, "what has an id is there for operators in all projects");
}

#[tokio::test(flavor = "multi_thread")]
async fn refusal_says_in_octavias_form_what_is_wrong() {
    let site = Site::new().await;
    let web = site.create("loadbalancers", "loadbalancer", json!({})).await;
    let listener = |protocol: &str, more: Value| {
        let mut wanted = json!({ "loadbalancer_id": id(&web), "protocol": protocol, "protocol_port": 80 });
        wanted.as_object_mut().unwrap().append(&mut more.as_object().unwrap().clone());
        json!({ "listener": wanted })
    };
    let balancer = |wanted: Value| json!({ "loadbalancer": wanted });
    for (path, body, status, words) in [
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
        let (found, refused) = site.ask(&site.editor, "POST", path, body).await;
        let told = refused["faultstring"].as_str().unwrap_or_default();
        assert!(found.as_u16() == status && told.contains(words), "{path}: {found} {refused}");
        assert_eq!(refused["faultcode"], if status < 500 { "Client" } else { "Server" });
    }
    site.done("POST", "listeners", listener("HTTP", json!({ "allowed_cidrs": [], "l7policies": [] }))).await;
    let (status, _) = site.ask(&site.editor, "POST", "listeners", listener("HTTP", json!({}))).await;
    assert_eq!(status, StatusCode::CONFLICT, "the port is taken");
    site.ask(&site.operator, "PUT", "quotas/default", json!({ "quota": { "load_balancer": 1 } })).await;
    let (status, _) = site.ask(&site.editor, "POST", "loadbalancers", balancer(json!({}))).await;
    assert_eq!(status, StatusCode::FORBIDDEN, "the quota is used up");
}
