//! Compares ChainFire's HTTP/JSON gateway with etcd's, using curl.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::Run;
use crate::{
    etcd::{Etcd, free_ports},
    process::output,
};

/// Paths and POST bodies, sent in this order. An empty body means a GET request.
const REQUESTS: &[(&str, &str)] = &[
    ("/health", ""),
    ("/nonsense", ""),
    ("/v3/nonsense", "{}"),
    ("/v3/kv/range", ""),
    ("/v3/kv/range", "{}"),
    ("/v3/kv/range", r#"{"key":"#),
    ("/v3/kv/range", r#"{"key":"YQ==","new":1}"#),
    ("/v3/kv/put", r#"{"key":"YQ==","value":"MQ=="}"#),
    ("/v3/kv/put", r#"{"key":"YQ==","value":"Mg==","prevKv":true}"#),
    ("/v3/kv/put", r#"{"key":"Yg==","value":"MQ==","prev_kv":true,"lease":"7"}"#),
    ("/v3/kv/range", r#"{"key":"YQ==","range_end":"Yg==","limit":"1"}"#),
    ("/v3beta/kv/range", r#"{"key":"YQ==","rangeEnd":"AA==","sort_order":"DESCEND","limit":1}"#),
    ("/v3/kv/txn", TXN),
    ("/v3/lease/grant", r#"{"ID":"77","TTL":600}"#),
    ("/v3/lease/grant", r#"{"ID":"77","TTL":600}"#),
    ("/v3/lease/keepalive", r#"{"ID":"77"}{"ID":78}"#),
    ("/v3/kv/lease/leases", "{}"),
    ("/v3/lease/revoke", r#"{"ID":"77"}"#),
    ("/v3/lease/timetolive", r#"{"ID":"77"}"#),
    ("/v3/kv/compaction", r#"{"revision":"1000"}"#),
    ("/v3/kv/deleterange", r#"{"key":"Yg==","prev_kv":true}"#),
    ("/v3/auth/authenticate", r#"{"name":"a","password":"b"}"#),
    ("/v3/auth/role/add", r#"{"name":"a"}"#),
    ("/v3/auth/role/grant", r#"{"name":"a","perm":{"permType":"WRITE","key":"YQ=="}}"#),
    ("/v3/auth/role/get", r#"{"role":"a"}"#),
];
const TXN: &str = r#"{"compare":[{"key":"YQ==","target":"VERSION","version":"2"}],
    "success":[{"request_range":{"key":"YQ=="}},{"requestPut":{"key":"Yw==","value":"MQ=="}}]}"#;

/// Compares status codes and bodies, ignoring server-specific fields.
pub(super) async fn chainfire_json_gateway_matches_etcd(run: Run) -> Result<()> {
    let chainfire = Etcd::start_chainfire(&run.dir, &free_ports(1)?).await?;
    let etcd = Etcd::start(&run.dir, 1, None).await?;
    for (path, request_body) in REQUESTS {
        let [actual, expected] = [&chainfire, &etcd].map(|server| send_request(server, path, request_body));
        let actual = actual?;
        let expected = expected?;
        ensure!(
            actual == expected,
            "{path} {request_body}: ChainFire returned {actual:?}, etcd {expected:?}"
        );
    }
    let [chainfire, etcd] = [&chainfire, &etcd].map(|server| send_request(server, "/version", ""));
    let field_names = |response: &HttpResponse| {
        response
            .values
            .iter()
            .filter_map(Value::as_object)
            .flat_map(|object| object.keys().cloned())
            .collect::<Vec<_>>()
    };
    ensure!(field_names(&chainfire?) == field_names(&etcd?), "/version has different fields");
    Ok(())
}

#[derive(Debug, PartialEq)]
struct HttpResponse {
    code: String,
    /// The JSON objects in the body. Plain text is dropped, because its wording is server-specific.
    values: Vec<Value>,
}

fn send_request(server: &Etcd, path: &str, request_body: &str) -> Result<HttpResponse> {
    let url = format!("{}{path}", server.urls().first().context("there is no node")?);
    let mut curl = Command::new("curl");
    curl.args(["-sSL", "-m", "10", "-w", "\n%{http_code}", &url]);
    if !request_body.is_empty() {
        curl.args(["-d", request_body]);
    }
    let stdout = output(&mut curl)?;
    let (body, code) = stdout.rsplit_once('\n').context("curl printed no status code")?;
    // etcd before 3.5 returns 412 for a failed precondition.
    let code = if code == "412" { "400" } else { code };
    let values = serde_json::Deserializer::from_str(body).into_iter().map_while(Result::ok);
    let values = values.filter(Value::is_object).map(|value| normalize(value, 0)).collect();
    Ok(HttpResponse { code: code.to_owned(), values })
}

/// Removes server-specific fields: keeps only the revision of the response header, and drops nested headers.
fn normalize(value: Value, depth: usize) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().filter_map(|(name, value)| match name.as_str() {
                "header" if depth > 1 => None,
                // A field of `/health` that Debian's etcd does not have yet.
                "reason" => None,
                "header" => Some((name, value["revision"].clone())),
                _ => Some((name, normalize(value, depth + 1))),
            });
            Value::Object(fields.collect())
        }
        Value::Array(values) => values.into_iter().map(|value| normalize(value, depth + 1)).collect(),
        other => other,
    }
}
