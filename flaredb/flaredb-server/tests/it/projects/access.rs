//! What each kind of stored token reaches, and for how long.

use flaredb_proto::v1::{
    CasDeleteRequest, CasRequest, CreateProjectNamespaceRequest, GetManyRequest, GetRequest,
    RawDeleteRequest, RawGetRequest, RawPutRequest, RawScanRequest, ScanRequest, WatchRequest,
    commit_outcome::Outcome, kv_cas_client::KvCasClient,
};
use futures::stream;
use photon_projects::{Grant, TokenCreator, users::UserRole};
use photon_runtime::{MemberRole, RpcPath, UserRef};
use serde_json::{Value, json};
use tokio::process::Command;
use tonic::Code;

use super::{Fixture, SIZE, code, put};
use crate::{
    cloud::{Caller, wait_for},
    credentials::{call_with, every_rpc},
};

const READS: [&str; 8] =
    ["DescribeNamespace", "Get", "GetEach", "GetMany", "GetWithTtl", "Scan", "ScanWithTtl", "Watch"];
const WRITES: [&str; 5] = ["Commit", "CommitEach", "CommitWithTtl", "CompareAndDelete", "CompareAndSwap"];

/// Calls an RPC with a request that names the namespace, if it can.
async fn call_on(caller: &Caller, rpc: &RpcPath, name: &str) -> Code {
    let namespace = name.to_owned();
    let key = "k".into();
    macro_rules! send {
        ($request:ident { $($field:ident $(: $value:expr)?),* }) => {
            call_with(caller, rpc, $request { namespace, $($field $(: $value)?,)* ..Default::default() }).await
        };
    }
    let status = match rpc.method.as_str() {
        "CommitEach" => return commit_in_stream(caller, name).await,
        "Commit" | "CommitWithTtl" => call_with(caller, rpc, put(name, "k", 1)).await,
        "CompareAndSwap" => send!(CasRequest { key }),
        "CompareAndDelete" => send!(CasDeleteRequest { key, expected_version: u64::MAX }),
        "Get" | "GetWithTtl" => call_with(caller, rpc, GetRequest { namespace, key }).await,
        "GetMany" | "GetEach" => call_with(caller, rpc, GetManyRequest { namespace, keys: vec![key] }).await,
        "Scan" | "ScanWithTtl" => send!(ScanRequest {}),
        "Watch" => send!(WatchRequest { from_revision: 1 }),
        "RawPut" => send!(RawPutRequest { key }),
        "RawGet" => send!(RawGetRequest { key }),
        "RawScan" => send!(RawScanRequest {}),
        "RawDelete" => send!(RawDeleteRequest { key }),
        // A string is encoded as the first field, which is the name in these requests.
        _ if rpc.service.contains("Namespace") || rpc.service.ends_with("Moves") => {
            call_with(caller, rpc, namespace).await
        }
        _ => call_with(caller, rpc, ()).await,
    };
    status.code()
}

async fn commit_in_stream(caller: &Caller, name: &str) -> Code {
    let response = KvCasClient::new(caller.clone()).commit_each(stream::iter([put(name, "k", 1)])).await;
    match response.unwrap().into_inner().message().await.unwrap().unwrap().outcome.unwrap() {
        Outcome::Answer(_) => Code::Ok,
        Outcome::Failure(failure) => failure.code.into(),
    }
}

/// `rights` has `r` for reading and `w` for writing. A new RPC must be denied until it is listed here.
fn expected_code(method: &str, rights: &str) -> Code {
    match method {
        "ListNamespaces" => Code::Ok,
        "RawGet" | "RawScan" if rights.contains('r') => Code::FailedPrecondition,
        "RawPut" | "RawDelete" if rights.contains('w') => Code::FailedPrecondition,
        _ if READS.contains(&method) && rights.contains('r') => Code::Ok,
        _ if WRITES.contains(&method) && rights.contains('w') => Code::Ok,
        _ => Code::PermissionDenied,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_rpc_confines_stored_tokens() {
    let fixture = Fixture::start(1).await;
    let shop = fixture.tenant("shop").await;
    let blog = fixture.tenant("blog").await;
    let viewer = fixture.token("reader", Grant::Viewer { project: shop.id.clone() }).await;
    let admin = fixture.token("automation", Grant::Admin).await;
    let notes = format!("{}/notes", shop.id);
    shop.client.commit(put("notes", "k", 1)).await.unwrap();
    let (project_rpcs, rpcs): (Vec<_>, Vec<_>) =
        every_rpc().into_iter().partition(|rpc| rpc.service.contains(".Project"));

    for (token, name, rights) in [
        (&shop.token, notes.as_str(), "rw"),
        (&viewer, &notes, "r"),
        (&blog.token, &notes, ""),
        (&blog.token, "/photon", ""),
        (&admin, &notes, "rw"),
        (&admin, "photon", ""),
    ] {
        let caller = fixture.connect(0, token).await;
        for rpc in &rpcs {
            let expected = match rpc.method.as_str() {
                // It accepts no full name.
                "CreateNamespace" if rights == "rw" => Code::InvalidArgument,
                method => expected_code(method, rights),
            };
            assert_eq!(
                call_on(&caller, rpc, name).await,
                expected,
                "{} on {name} with {rights:?}",
                rpc.path()
            );
        }
    }

    let outsider = fixture.connect(0, &blog.token).await;
    for rpc in rpcs.iter().filter(|rpc| rpc.method != "ListNamespaces") {
        let expected = if rpc.service.contains(".Kv") { Code::NotFound } else { Code::PermissionDenied };
        assert_eq!(call_on(&outsider, rpc, "photon").await, expected, "{}", rpc.path());
    }
    let viewer = fixture.connect(0, &viewer).await;
    for rpc in &project_rpcs {
        let is_read = rpc.method.starts_with("Get") || rpc.method.starts_with("List");
        let is_budget = rpc.service.ends_with("Budgets");
        // The other requests have a subset of these fields.
        let name = if is_budget { String::new() } else { "notes".to_owned() };
        let request = CreateProjectNamespaceRequest { project: shop.id.clone(), name, bytes_max: SIZE };
        let expected = if is_budget && !is_read { Code::PermissionDenied } else { Code::NotFound };
        assert_eq!(call_with(&outsider, rpc, request.clone()).await.code(), expected, "{}", rpc.path());
        let expected = if is_read { Code::Ok } else { Code::PermissionDenied };
        assert_eq!(call_with(&viewer, rpc, request).await.code(), expected, "{}", rpc.path());
    }

    assert!(blog.client.get("notes", "k").await.unwrap().record.is_none());
    for (client, visible) in [(blog.client, 1), (fixture.client(&admin), 2)] {
        assert_eq!(client.namespaces().list().await.unwrap().len(), visible);
        assert_eq!(client.projects().list("").await.unwrap().len(), visible);
    }
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs curl"]
async fn json_calls_have_the_same_rights() {
    let fixture = Fixture::start(1).await;
    let shop = fixture.tenant("shop").await;
    let admin = fixture.token("automation", Grant::Admin).await;
    for (token, namespace, field, expected) in [
        (&shop.token, "notes", "success", json!(true)),
        (&shop.token, "photon", "code", json!("not_found")),
        (&shop.token, "default/notes", "code", json!("permission_denied")),
        (&admin, "photon", "code", json!("permission_denied")),
    ] {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--oauth2-bearer", token.expose()]);
        curl.arg("--cacert").arg(fixture.cloud.write("curl-ca.crt", &fixture.cloud.ca.cert_pem));
        curl.arg("--json").arg(json!({"namespace": namespace, "key": "aw=="}).to_string());
        curl.arg(format!("{}/photon.flaredb.v1.KvCas/CompareAndSwap", fixture.nodes[0].endpoint));
        let response: Value = serde_json::from_slice(&curl.output().await.unwrap().stdout).unwrap();
        assert_eq!(response[field], expected, "{response}");
    }
    fixture.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revocation_suspension_and_withdrawal_end_watches() {
    let fixture = Fixture::start(1).await;
    let editor = &fixture.editor;
    let shop = fixture.tenant("shop").await;
    let ada = editor.create_user("ada").await.unwrap();
    editor.grant_role("ada", &UserRole::Member(shop.id.clone(), MemberRole::Editor)).await.unwrap();
    let creator = TokenCreator::Member(UserRef::new(ada.id, ada.name));
    let owned =
        editor.create_token_as(creator, "ci", Grant::Editor { project: shop.id }, None).await.unwrap();
    let blog = fixture.tenant("blog").await;
    let cases = [
        (shop.token, Code::Unauthenticated),
        (owned, Code::Unauthenticated),
        (blog.token, Code::ResourceExhausted),
    ];
    let mut watches = Vec::new();
    for (token, _) in &cases {
        let request = WatchRequest { namespace: "notes".to_owned(), ..WatchRequest::default() };
        let response = KvCasClient::new(fixture.connect(0, token).await).watch(request).await;
        watches.push(tokio::sync::Mutex::new(response.unwrap().into_inner()));
    }

    editor.revoke_token("shop").await.unwrap();
    editor.set_user_disabled("ada", true).await.unwrap();
    fixture.limit("blog", |budget| budget.bytes_max = Some(0)).await.unwrap();

    for (watch, (token, expected)) in watches.iter().zip(cases) {
        let status = wait_for("the watch ends", async || watch.lock().await.message().await.err()).await;
        assert_eq!(status.code(), expected);
        assert_eq!(code(fixture.client(&token).get("notes", "k").await), expected);
    }
    blog.client.projects().delete("", "notes").await.unwrap();
    fixture.stop().await;
}
