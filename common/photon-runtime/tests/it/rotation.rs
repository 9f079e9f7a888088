//! Replacement of the CA and of tokens in a running process.

use std::{fs, time::Duration};

use photon_runtime::{
    ClientTls, Process, Role, SealingKeys, Token, add_sealing_key,
    auth::add_token,
    follow_certificate_file, follow_token_file,
    pki::{self, Issued, Validity},
};
use serde_json::Value;
use tokio::time::sleep;
use tonic::{Code, service::interceptor::InterceptedService};

use crate::{
    admin::get,
    cloud::{Client, Cloud, client, endpoint, leaf, with_timeout},
    probe::{LAST, WHO},
};

/// The names of the lagging files. Other tests in this program follow files too, which are left out.
async fn lagging(cloud: &Cloud, process: &Process) -> Vec<String> {
    let (status, body) = get(process.admin_address(), "/credentials").await;
    let body: Value = serde_json::from_str(&body).unwrap();
    let files = body["lagging"].as_array().unwrap();
    assert_eq!(status, if files.is_empty() { 200 } else { 503 });
    let dir = format!("{}/", cloud.dir.path().display());
    files.iter().filter_map(|file| file.as_str()?.strip_prefix(&dir)).map(str::to_owned).collect()
}

async fn until_loaded(cloud: &Cloud, process: &Process) {
    let wait = async {
        while !lagging(cloud, process).await.is_empty() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    with_timeout("loading", wait).await;
}

fn read(cloud: &Cloud, name: &str) -> String {
    fs::read_to_string(cloud.dir.path().join(name)).unwrap()
}

fn recertify(cloud: &Cloud, ca: &Issued, name: &str) {
    cloud.write(name, &pki::recertify(ca, &read(cloud, name)).unwrap());
}

fn next_ca() -> Issued {
    pki::create_next_ca("photon", Validity::days(1).unwrap()).unwrap()
}

fn lazy_client(process: &Process, credentials: &ClientTls) -> Client {
    Client(InterceptedService::new(endpoint(process, credentials).connect_lazy(), credentials.bearer()))
}

#[tokio::test]
async fn clients_from_every_phase_survive_ca_replacement() {
    let cloud = Cloud::new();
    let process = cloud.start("ca-phases").await;
    let old = &cloud.ca;
    let new = &next_ca();
    let caller = leaf(old, "photon", "flashdns");
    follow_certificate_file(&cloud.write("caller.crt", &caller.cert_pem)).unwrap();
    let stolen = cloud.with_certificate(&leaf(old, "photon", "flashdns"));
    let connected = client(&process, &stolen).await;
    connected.call(WHO).await.unwrap();
    let mut unconnected = Vec::new();

    for bundle in [vec![old], vec![old, new], vec![new, old], vec![new]] {
        let ca_pem: String = bundle.iter().map(|ca| ca.cert_pem.as_str()).collect();
        cloud.write("ca.crt", &ca_pem);
        for (file, key) in [("own.crt", read(&cloud, "own.key")), ("caller.crt", caller.key_pem.clone())] {
            recertify(&cloud, bundle[0], file);
            let identity_pem = Some((read(&cloud, file).into(), key.into()));
            let credentials = ClientTls { ca_pem: Some(ca_pem.clone().into()), identity_pem, token: None };
            unconnected.push(lazy_client(&process, &credentials));
            lazy_client(&process, &credentials).call(WHO).await.unwrap();
        }
        until_loaded(&cloud, &process).await;
    }

    for client in unconnected {
        client.call(WHO).await.unwrap();
    }
    connected.call(WHO).await.unwrap();
    lazy_client(&process, &stolen).call(WHO).await.unwrap_err();
    process.stop().await.unwrap();
}

#[tokio::test]
async fn server_of_dropped_ca_is_refused() {
    let cloud = Cloud::new();
    let process = cloud.start("ca-dropped").await;
    let server = endpoint(&process, &cloud.operator());

    cloud.write("ca.crt", &next_ca().cert_pem);

    let error = server.connect().await.unwrap_err();
    assert!(format!("{error:?}").contains("UnknownIssuer"), "{error:?}");
    process.stop().await.unwrap();
}

#[tokio::test]
async fn certificate_may_arrive_before_its_ca() {
    let cloud = Cloud::new();
    let process = cloud.start("ca-late").await;
    let new = next_ca();

    recertify(&cloud, &new, "own.crt");
    // The same task watches both files, so it has seen the certificate once it has loaded the tokens.
    cloud.write("tokens.toml", &add_token("", "bob", &cloud.token, Role::Admin).unwrap());
    with_timeout("the tokens", async { while lagging(&cloud, &process).await != ["own.crt"] {} }).await;
    cloud.write("ca.crt", &new.cert_pem);

    until_loaded(&cloud, &process).await;
    lazy_client(&process, &cloud.operator()).call(WHO).await.unwrap();
    process.stop().await.unwrap();
}

#[tokio::test]
async fn invalid_files_are_reported_and_not_used() {
    let cloud = Cloud::new();
    let process = cloud.start("invalid-files").await;
    follow_token_file(&cloud.write("admin.token", cloud.token.expose())).unwrap();
    let keys_file = cloud.write("sealing.toml", &add_sealing_key("", "first").unwrap());
    let keys = SealingKeys::read("keys", &keys_file).unwrap();
    let names = ["admin.token", "ca.crt", "own.crt", "sealing.toml", "tokens.toml"];

    for name in names {
        cloud.write(name, "not\nvalid");
    }

    assert_eq!(lagging(&cloud, &process).await, names);
    lazy_client(&process, &cloud.operator()).call(WHO).await.unwrap();
    keys.seal("purpose", "secret").unwrap();
    process.stop().await.unwrap();
}

#[tokio::test]
async fn followed_token_is_replaced_and_old_streams_end() {
    let cloud = Cloud::new();
    let process = cloud.start("token-phases").await;
    let fixed = lazy_client(&process, &cloud.operator());
    follow_token_file(&cloud.write("admin.token", cloud.token.expose())).unwrap();
    let following = lazy_client(&process, &cloud.operator());
    let unrelated = lazy_client(&process, &ClientTls { token: Some(Token::generate()), ..cloud.anonymous() });
    let mut stream = fixed.stream(LAST).await.unwrap();
    stream.message().await.unwrap();
    let new = Token::generate();
    let only_new = add_token("", "new", &new, Role::Admin).unwrap();

    cloud.write("admin.token", &format!("{}\n", new.expose()));
    cloud.write("tokens.toml", &only_new);
    until_loaded(&cloud, &process).await;

    assert_eq!(following.call(WHO).await.unwrap(), "admin new");
    assert_eq!(lazy_client(&process, &cloud.operator()).call(WHO).await.unwrap(), "admin new");
    assert_eq!(with_timeout("the end", stream.message()).await.unwrap_err().code(), Code::Unavailable);
    for refused in [fixed, unrelated] {
        assert_eq!(refused.call(WHO).await.unwrap_err().code(), Code::Unauthenticated);
    }
    process.stop().await.unwrap();
}
