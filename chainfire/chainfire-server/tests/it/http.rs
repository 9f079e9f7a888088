//! The client port's HTTP endpoints and JSON gateway, and compatibility with older clients.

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

async fn plaintext_node(cloud: &Cloud) -> Running {
    cloud.single_with(|config| config.client.tls = OpenTls::Off).await
}

/// Sends an HTTP/1.1 request and reads until the server closes the connection or the response contains
/// `until`.
async fn send_raw(address: SocketAddr, head: &str, body: &str, until: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let length = body.len();
    let request = format!("{head}\r\nHost: a\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    let mut lines = BufReader::new(stream);
    let reading = async {
        while lines.read_line(&mut response).await.unwrap() > 0
            && (until.is_empty() || !response.contains(until))
        {}
    };
    timeout(TIMEOUT, reading).await.unwrap();
    response
}

/// Sends a request and returns the response's status code and body.
async fn send_request(node: &Running, head: &str, body: &str) -> (u16, String) {
    let response = send_raw(node.config.client.listen, head, body, "").await;
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.trim().to_owned())
}

pub(crate) async fn get(node: &Running, path: &str) -> (u16, String) {
    send_request(node, &format!("GET {path} HTTP/1.1"), "").await
}

async fn post(node: &Running, path: &str, body: &str) -> (u16, Value) {
    let (code, body) = send_request(node, &format!("POST {path} HTTP/1.1"), body).await;
    (code, serde_json::from_str(&body).unwrap_or(Value::String(body)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_version_and_metrics_endpoints_match_etcd() {
    let cloud = Cloud::new();
    let node = plaintext_node(&cloud).await;
    let healthy = (200, r#"{"health":"true","reason":""}"#.to_owned());
    assert_eq!(get(&node, "/health").await, healthy);
    assert_eq!(get(&node, "/health?serializable=true&exclude=NOSPACE").await, healthy);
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
async fn alarm_and_quarantine_fail_health_check() {
    let cloud = Cloud::new();
    let node = plaintext_node(&cloud).await;
    let alarm = r#"{"action":"ACTIVATE","alarm":"NOSPACE","memberID":"1"}"#;
    assert_eq!(post(&node, "/v3/maintenance/alarm", alarm).await.0, 200);
    let unhealthy = (503, r#"{"health":"false","reason":"ALARM NOSPACE"}"#.to_owned());
    assert_eq!(get(&node, "/health").await, unhealthy);
    assert_eq!(get(&node, "/health?exclude=NOSPACE").await.0, 200);
    let config = node.config.clone();
    node.stop().await;
    fs::write(config.node.data_dir.join("quarantine.json"), r#"{"since_s":1,"reason":"it differs"}"#)
        .unwrap();
    let node = cloud.start(config).await.unwrap();
    let (code, message) = get(&node, "/health?serializable=true&exclude=NOSPACE").await;
    assert!(code == 503 && message.contains("quarantined: it differs"), "{code} {message}");
    assert_eq!((get(&node, "/livez").await.0, get(&node, "/readyz").await.0), (200, 503));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_gateway_matches_etcd() {
    let cloud = Cloud::new();
    let node = plaintext_node(&cloud).await;
    let (code, put) = post(&node, "/v3/kv/put", r#"{"key":"YQ==","value":"MQ=="}"#).await;
    assert_eq!((code, &put["header"]["revision"]), (200, &json!("2")));
    let (_, put) = post(&node, "/v3beta/kv/put", r#"{"key":"YQ==","value":"Mg==","prevKv":true}"#).await;
    let previous =
        json!({"key":"YQ==","create_revision":"2","mod_revision":"2","version":"1","value":"MQ=="});
    assert_eq!(put["prev_kv"], previous);
    let (_, range) =
        post(&node, "/v3/kv/range", r#"{"key":"AA==","range_end":"AA==","limit":"5","new":{}}"#).await;
    assert_eq!((&range["count"], &range["kvs"][0]["version"]), (&json!("1"), &json!("2")));
    let message = "etcdserver: requested lease not found";
    let error = post(&node, "/v3/lease/revoke", r#"{"ID":9}"#).await;
    assert_eq!(error, (404, json!({"error": message, "code": 5, "message": message})));
    assert_eq!(post(&node, "/v3/kv/put", r#"{"key":"#).await.0, 400);
    assert_eq!(get(&node, "/v3/kv/put").await.0, 405);
    let cross_origin =
        send_request(&node, "POST /v3/kv/put HTTP/1.1\r\nOrigin: http://a", r#"{"key":"YQ=="}"#).await;
    assert_eq!(cross_origin.0, 403);
    node.stop().await;
}

/// Reads one response from a keep-alive connection and returns its status.
async fn next_code(stream: &mut BufReader<TcpStream>) -> String {
    let mut code = String::new();
    let mut length = 0;
    loop {
        let mut line = String::new();
        timeout(TIMEOUT, stream.read_line(&mut line)).await.unwrap().unwrap();
        let line = line.trim_end().to_ascii_lowercase();
        match line.split_once(' ') {
            Some(("content-length:", value)) => length = value.parse().unwrap(),
            Some(("http/1.1", value)) => code = value.to_owned(),
            Some(_) => assert_ne!(line, "connection: close"),
            None => break,
        }
    }
    stream.read_exact(&mut vec![0; length]).await.unwrap();
    code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_is_reused_after_split_and_chunked_requests() {
    let cloud = Cloud::new();
    let node = plaintext_node(&cloud).await;
    let mut stream = BufReader::new(TcpStream::connect(node.config.client.listen).await.unwrap());
    let head = "POST /v3/kv/range HTTP/1.1\r\nHost: a\r\n";
    let body = r#"{"key":"YQ=="}"#;
    let complete = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
    let chunked = format!("{head}Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n", body.len());
    let requests: [&[&str]; 3] =
        [&[&complete], &[&chunked, "0\r\n\r\n"], &["GET /version HTTP/1.1\r\n", "Host: a\r\n\r\n"]];
    for parts in requests {
        for part in parts {
            stream.write_all(part.as_bytes()).await.unwrap();
            // A round trip on another connection gives the server time to read this part.
            assert_eq!(get(&node, "/version").await.0, 200);
        }
        assert_eq!(next_code(&mut stream).await, "200 ok", "{parts:?}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_streams_send_one_line_per_response() {
    let cloud = Cloud::new();
    let node = plaintext_node(&cloud).await;
    node.put("a", "1").await.unwrap();
    let watch = r#"{"create_request":{"key":"YQ==","start_revision":"1"}}"#;
    let response = send_raw(node.config.client.listen, "POST /v3/watch HTTP/1.1", watch, "events").await;
    assert!(
        response.contains(r#""created":true}}"#) && response.contains(r#""kv":{"key":"YQ==""#),
        "{response}"
    );
    let grant = LeaseGrantRequest { id: 77, ttl: 600 };
    LeaseClient::new(node.channel.clone()).lease_grant(grant).await.unwrap();
    let head = "POST /v3/lease/keepalive HTTP/1.1";
    let keep_alives = send_raw(node.config.client.listen, head, r#"{"ID":"77"}{"ID":"78"}"#, "").await;
    assert_eq!(
        (
            keep_alives.matches(r#"{"result":{"header":"#).count(),
            keep_alives.matches(r#""TTL":"600""#).count()
        ),
        (2, 1)
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_gateway_checks_tokens() {
    let cloud = Cloud::new();
    let node = plaintext_node(&cloud).await;
    users::enable(&node).await;
    let password = r#"{"name":"alice","password":"alice's"}"#;
    let (_, token) = post(&node, "/v3/auth/authenticate", password).await;
    let put = |token: &str| format!("POST /v3/kv/put HTTP/1.1\r\nAuthorization: {token}");
    let body = r#"{"key":"YQ=="}"#;
    let token = token["token"].as_str().unwrap();
    assert_eq!(send_request(&node, &put(token), body).await.0, 200);
    assert_eq!(send_request(&node, &put("wrong"), body).await.0, 401);
    assert_eq!(post(&node, "/v3/kv/put", body).await.0, 400);
    assert_eq!(get(&node, "/health").await.0, 200);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_path_returns_404_over_http2() {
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

/// etcd client 3.5.0 sends its endpoint list as `:authority` (etcd issue 13192).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_authority_from_old_client_is_accepted() {
    let cloud = Cloud::new();
    let node = plaintext_node(&cloud).await;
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
    // The first frame on the request's stream, other than WINDOW_UPDATE, shows whether it was accepted.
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
async fn idle_connections_do_not_delay_shutdown() {
    let cloud = Cloud::new();
    let node = plaintext_node(&cloud).await;
    let mut idle = TcpStream::connect(node.config.client.listen).await.unwrap();
    idle.write_all(b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    let mut first = [0; 12];
    idle.read_exact(&mut first).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 200");
    let silent = TcpStream::connect(node.config.client.listen).await.unwrap();
    timeout(TIMEOUT / 2, node.stop()).await.expect("shutdown timed out");
    drop((idle, silent));
}
