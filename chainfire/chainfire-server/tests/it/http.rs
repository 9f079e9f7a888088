//! What etcd's port answers to whoever speaks HTTP and not gRPC, and to clients that are older than this server.

use std::{fs, future::poll_fn, net::SocketAddr};

use chainfire_proto::etcdserverpb::{LeaseGrantRequest, lease_client::LeaseClient};
use photon_runtime::OpenTls;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    time::timeout,
};
use tonic::{
    body::Body,
    codegen::{Service as _, http},
};

use crate::{
    cloud::{Cloud, Running, TIMEOUT},
    users,
};

async fn plain(cloud: &Cloud) -> Running {
    cloud.single_with(|config| config.client.tls = OpenTls::Off).await
}

/// Sends a request in HTTP/1.1, and reads until the server closes or `until` is there.
async fn ask(address: SocketAddr, head: &str, body: &str, until: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let length = body.len();
    let request = format!("{head}\r\nHost: a\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    let mut lines = BufReader::new(stream);
    let reading = async {
        while lines.read_line(&mut answer).await.unwrap() > 0 && (until.is_empty() || !answer.contains(until))
        {
        }
    };
    timeout(TIMEOUT, reading).await.unwrap();
    answer
}

/// The code and the body of an answer.
async fn asked(node: &Running, head: &str, body: &str) -> (u16, String) {
    let answer = ask(node.config.client.listen, head, body, "").await;
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.trim().to_owned())
}

pub(crate) async fn get(node: &Running, path: &str) -> (u16, String) {
    asked(node, &format!("GET {path} HTTP/1.1"), "").await
}

async fn post(node: &Running, path: &str, body: &str) -> (u16, Value) {
    let (code, body) = asked(node, &format!("POST {path} HTTP/1.1"), body).await;
    (code, serde_json::from_str(&body).unwrap_or(Value::String(body)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probes_and_installers_are_answered_as_by_etcd() {
    let cloud = Cloud::new();
    let node = plain(&cloud).await;
    let well = (200, r#"{"health":"true","reason":""}"#.to_owned());
    assert_eq!(get(&node, "/health").await, well);
    assert_eq!(get(&node, "/health?serializable=true&exclude=NOSPACE").await, well);
    assert_eq!(get(&node, "/version").await.1, r#"{"etcdserver":"3.5.29","etcdcluster":"3.5.0"}"#);
    assert_eq!(get(&node, "/livez").await, (200, "ok".to_owned()));
    let checks = get(&node, "/readyz?verbose").await.1;
    assert!(checks.contains("[+]linearizable_read ok\n[+]non_learner ok"), "{checks}");
    assert_eq!(get(&node, "/readyz/data_corruption").await.0, 200);
    for path in ["/", "/nonsense", "/readyz/nonsense", "/etcdserverpb.KV/Range", "/v2/keys"] {
        assert_eq!(get(&node, path).await.0, 404, "{path}");
    }
    let (_, metrics) = get(&node, "/metrics").await;
    for line in
        ["\netcd_server_has_leader 1\n", "\netcd_server_is_leader 1\n", "\nprocess_resident_memory_bytes "]
    {
        assert!(metrics.contains(line), "{line} is not in\n{metrics}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn alarm_and_quarantine_make_a_node_unwell() {
    let cloud = Cloud::new();
    let node = plain(&cloud).await;
    let alarm = r#"{"action":"ACTIVATE","alarm":"NOSPACE","memberID":"1"}"#;
    assert_eq!(post(&node, "/v3/maintenance/alarm", alarm).await.0, 200);
    let unwell = (503, r#"{"health":"false","reason":"ALARM NOSPACE"}"#.to_owned());
    assert_eq!(get(&node, "/health").await, unwell);
    assert_eq!(get(&node, "/health?exclude=NOSPACE").await.0, 200);
    let config = node.config.clone();
    node.stop().await;
    fs::write(config.node.data_dir.join("quarantine.json"), r#"{"since_s":1,"reason":"it differs"}"#)
        .unwrap();
    let node = cloud.start(config).await.unwrap();
    let (code, words) = get(&node, "/health?serializable=true&exclude=NOSPACE").await;
    assert!(code == 503 && words.contains("quarantined: it differs"), "{code} {words}");
    assert_eq!((get(&node, "/livez").await.0, get(&node, "/readyz").await.0), (200, 503));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn api_in_json_is_etcds() {
    let cloud = Cloud::new();
    let node = plain(&cloud).await;
    let (code, put) = post(&node, "/v3/kv/put", r#"{"key":"YQ==","value":"MQ=="}"#).await;
    assert_eq!((code, &put["header"]["revision"]), (200, &json!("2")));
    let (_, put) = post(&node, "/v3beta/kv/put", r#"{"key":"YQ==","value":"Mg==","prevKv":true}"#).await;
    let before = json!({"key":"YQ==","create_revision":"2","mod_revision":"2","version":"1","value":"MQ=="});
    assert_eq!(put["prev_kv"], before);
    let (_, found) =
        post(&node, "/v3/kv/range", r#"{"key":"AA==","range_end":"AA==","limit":"5","new":{}}"#).await;
    assert_eq!((&found["count"], &found["kvs"][0]["version"]), (&json!("1"), &json!("2")));
    let words = "etcdserver: requested lease not found";
    let refused = post(&node, "/v3/lease/revoke", r#"{"ID":9}"#).await;
    assert_eq!(refused, (404, json!({"error": words, "code": 5, "message": words})));
    assert_eq!(post(&node, "/v3/kv/put", r#"{"key":"#).await.0, 400);
    assert_eq!(get(&node, "/v3/kv/put").await.0, 405);
    let page = asked(&node, "POST /v3/kv/put HTTP/1.1\r\nOrigin: http://a", r#"{"key":"YQ=="}"#).await;
    assert_eq!(page.0, 403);
    node.stop().await;
}

/// Reads one answer of several on a connection; returns its code.
async fn next_code(stream: &mut BufReader<TcpStream>) -> String {
    let (mut code, mut length) = (String::new(), 0);
    loop {
        let mut line = String::new();
        timeout(TIMEOUT, stream.read_line(&mut line)).await.unwrap().unwrap();
        let line = line.trim_end().to_ascii_lowercase();
        match line.split_once(' ') {
            Some(("content-length:", found)) => length = found.parse().unwrap(),
            Some(("http/1.1", found)) => code = found.to_owned(),
            Some(_) => assert_ne!(line, "connection: close"),
            None => break,
        }
    }
    stream.read_exact(&mut vec![0; length]).await.unwrap();
    code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_is_used_again_however_its_requests_come() {
    let cloud = Cloud::new();
    let node = plain(&cloud).await;
    let mut stream = BufReader::new(TcpStream::connect(node.config.client.listen).await.unwrap());
    let (head, body) = ("POST /v3/kv/range HTTP/1.1\r\nHost: a\r\n", r#"{"key":"YQ=="}"#);
    let whole = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
    let begun = format!("{head}Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n", body.len());
    let requests: [&[&str]; 3] =
        [&[&whole], &[&begun, "0\r\n\r\n"], &["GET /version HTTP/1.1\r\n", "Host: a\r\n\r\n"]];
    for pieces in requests {
        for piece in pieces {
            stream.write_all(piece.as_bytes()).await.unwrap();
            // Meanwhile, the server has looked at it.
            assert_eq!(get(&node, "/version").await.0, 200);
        }
        assert_eq!(next_code(&mut stream).await, "200 ok", "{pieces:?}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_in_json_are_a_line_for_each_answer() {
    let cloud = Cloud::new();
    let node = plain(&cloud).await;
    node.put("a", "1").await.unwrap();
    let watch = r#"{"create_request":{"key":"YQ==","start_revision":"1"}}"#;
    let seen = ask(node.config.client.listen, "POST /v3/watch HTTP/1.1", watch, "events").await;
    assert!(seen.contains(r#""created":true}}"#) && seen.contains(r#""kv":{"key":"YQ==""#), "{seen}");
    let grant = LeaseGrantRequest { id: 77, ttl: 600 };
    LeaseClient::new(node.channel.clone()).lease_grant(grant).await.unwrap();
    let head = "POST /v3/lease/keepalive HTTP/1.1";
    let kept = ask(node.config.client.listen, head, r#"{"ID":"77"}{"ID":"78"}"#, "").await;
    assert_eq!(
        (kept.matches(r#"{"result":{"header":"#).count(), kept.matches(r#""TTL":"600""#).count()),
        (2, 1)
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_count_in_json() {
    let cloud = Cloud::new();
    let node = plain(&cloud).await;
    users::enable(&node).await;
    let password = r#"{"name":"alice","password":"alice's"}"#;
    let (_, token) = post(&node, "/v3/auth/authenticate", password).await;
    let put = |token: &str| format!("POST /v3/kv/put HTTP/1.1\r\nAuthorization: {token}");
    let (body, token) = (r#"{"key":"YQ=="}"#, token["token"].as_str().unwrap());
    assert_eq!(asked(&node, &put(token), body).await.0, 200);
    assert_eq!(asked(&node, &put("wrong"), body).await.0, 401);
    assert_eq!(post(&node, "/v3/kv/put", body).await.0, 400);
    assert_eq!(get(&node, "/health").await.0, 200);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_paths_are_not_found_over_http2_either() {
    let cloud = Cloud::new();
    let node = cloud.single().await;
    for (path, code) in [("/nonsense", 404), ("/health", 200)] {
        let request = http::Request::get(path).body(Body::empty()).unwrap();
        let mut channel = node.channel.clone();
        poll_fn(|context| channel.poll_ready(context)).await.unwrap();
        assert_eq!(channel.call(request).await.unwrap().status(), code, "{path}");
    }
    node.stop().await;
}

/// A request of etcd's client 3.5.0, whose `:authority` is the name of a list (etcd's issue 13192).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_that_names_no_host_is_served() {
    let cloud = Cloud::new();
    let node = plain(&cloud).await;
    let text = |text: &[u8]| [&[u8::try_from(text.len()).unwrap()], text].concat();
    // HPACK: POST, http, and then :path, :authority, content-type and te, spelled out.
    let block = [
        vec![0x83, 0x86, 0x44],
        text(b"/etcdserverpb.Maintenance/Status"),
        vec![0x41],
        text(b"#initially=[127.0.0.1:2379]"),
        vec![0x5f],
        text(b"application/grpc"),
        vec![0x40],
        text(b"te"),
        text(b"trailers"),
    ];
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, stream], payload].concat()
    };
    let request = [
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
        frame(4, 0, 0, &[]),
        frame(1, 4, 1, &block.concat()),
        frame(0, 1, 1, &[0; 5]),
    ];
    let mut stream = TcpStream::connect(node.config.client.listen).await.unwrap();
    stream.write_all(&request.concat()).await.unwrap();
    // Of all frames, the first one of the request's own says what became of it.
    let kind = loop {
        let mut head = [0; 9];
        timeout(TIMEOUT, stream.read_exact(&mut head)).await.unwrap().unwrap();
        let mut payload = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
        stream.read_exact(&mut payload).await.unwrap();
        if head[8] == 1 && head[3] != 8 {
            break head[3];
        }
    };
    assert_eq!(kind, 1, "3 is RST_STREAM");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_that_are_idle_do_not_hold_up_the_end() {
    let cloud = Cloud::new();
    let node = plain(&cloud).await;
    let mut idle = TcpStream::connect(node.config.client.listen).await.unwrap();
    idle.write_all(b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    let mut first = [0; 12];
    idle.read_exact(&mut first).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 200");
    let silent = TcpStream::connect(node.config.client.listen).await.unwrap();
    timeout(TIMEOUT / 2, node.stop()).await.expect("the end");
    drop((idle, silent));
}
