//! Tests which nodes receive certificates and the CA key.

use std::sync::Arc;

use metadata_store::EmbeddedStore;
use photon_projects::{Editor, JoinTokenSpec, NAMESPACE, Projects};
use photon_runtime::pki::{self, Validity};
use tempfile::TempDir;
use tonic::Code;

use super::*;

const HOUR: Duration = Duration::from_secs(3_600);

async fn test_admission() -> (TempDir, Admission) {
    let dir = TempDir::new().unwrap();
    let store = EmbeddedStore::open(&dir.path().join("store"), NAMESPACE, HOUR).await.unwrap();
    let credential_store = CredentialStore::new(dir.path());
    let ca = pki::create_ca("photon", Validity::days(1).unwrap()).unwrap();
    let file_names =
        ["images-key.json", "sealing.toml", "tokens.toml", "gossip.key", "admin.token", "cluster"];
    let files = file_names.map(|name| file(name, "photon".to_owned()));
    credential_store
        .write_files(&[&files[..], &[file("ca.crt", ca.cert_pem), file("ca.key", ca.key_pem)]].concat())
        .unwrap();
    let config_dir = dir.path().to_owned();
    let store = Arc::new(store);
    (
        dir,
        Admission {
            records: Records::new(Editor::new(Arc::<EmbeddedStore>::clone(&store)), Projects::over(store)),
            credential_store,
            lifetime: HOUR,
            config_dir,
        },
    )
}

fn key(service: &str, private_key: &str) -> Key {
    Key {
        service: service.to_owned(),
        public_key: pki::public_key(private_key).unwrap().into(),
        expires_unix_s: 0,
    }
}

/// Creates a join token, and returns a request that uses it.
async fn join_request(admission: &Admission, number: u8, voter: bool, private_key: &str) -> JoinRequest {
    let secret = vec![number];
    let ticket = JoinTokenSpec { uses: 1, lifetime: HOUR, voter };
    admission.records.editor.create_join_token(&sha256_hex(&secret), ticket).await.unwrap();
    JoinRequest {
        is_listening: false,
        secret: secret.into(),
        name: format!("m{number}"),
        address: format!("10.0.0.{number}"),
        unix_ms: unix_ms(),
        keys: vec![key("photon-join", private_key)],
    }
}

/// Joins a node and returns its private key.
async fn join(admission: &Admission, number: u8, voter: bool) -> String {
    let private_key = pki::create_key().unwrap();
    let request = join_request(admission, number, voter, &private_key).await;
    admission.join(Request::new(request)).await.unwrap();
    private_key
}

/// Sends a refresh request signed with `signer` and returns the names of the files in the response.
async fn refresh(admission: &Admission, keys: Vec<Key>, signer: &str) -> Result<Vec<String>, Code> {
    let now_ms = unix_ms();
    let signature = pki::prove(signer, &message_to_sign(now_ms)).unwrap().into();
    let response = admission.refresh(Request::new(RefreshRequest { keys, unix_ms: now_ms, signature })).await;
    let files = response.map_err(|status| status.code())?.into_inner().files;
    Ok(files.into_iter().map(|file| file.name).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn refresh_sends_roster_only_if_it_differs() {
    let (_dir, admission) = test_admission().await;
    let node_key = join(&admission, 1, false).await;
    let fetch_roster = async |stored: &[u8]| {
        let now_ms = unix_ms();
        let keys =
            vec![Key { expires_unix_s: now_ms / 1_000 + HOUR.as_secs(), ..key("photon-join", &node_key) }];
        let signature = pki::prove(&node_key, &message_to_sign(now_ms)).unwrap().into();
        let mut request = Request::new(RefreshRequest { keys, unix_ms: now_ms, signature });
        request.metadata_mut().insert(ROSTER_HASH_HEADER, sha256_hex(stored).parse().unwrap());
        let files = admission.refresh(request).await.unwrap().into_inner().files;
        files.into_iter().find(|file| file.name == ROSTER).map(|file| file.contents)
    };
    let first = fetch_roster(b"").await.unwrap();
    assert_eq!(fetch_roster(&first).await, None);

    join(&admission, 2, false).await;

    let second = photon_testkit::wait_for("the roster changes", async || fetch_roster(&first).await).await;
    assert!(second.len() > first.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn join_waits_for_the_first_start() {
    let (dir, admission) = test_admission().await;
    let images_key = dir.path().join("images-key.json");
    std::fs::remove_file(&images_key).unwrap();
    let request = join_request(&admission, 1, false, &pki::create_key().unwrap()).await;
    let mut joining = admission.join(Request::new(request));
    assert!(futures::poll!(&mut joining).is_pending());
    std::fs::write(&images_key, "key").unwrap();
    let files = joining.await.unwrap().into_inner().files;
    assert!(files.iter().any(|file| file.name == "images-key.json"));
}

#[tokio::test(flavor = "multi_thread")]
async fn renewal_requires_registered_key_of_current_member() {
    let (_dir, admission) = test_admission().await;
    let node_key = join(&admission, 1, false).await;
    let other_key = pki::create_key().unwrap();
    let expired = || vec![key("photon-join", &node_key)];
    assert_eq!(
        refresh(&admission, expired(), &node_key).await.unwrap(),
        ["peers.json", ROSTER, "ca.crt", "photon-join-1.crt"]
    );
    let fresh = Key { expires_unix_s: unix_ms() / 1_000 + 3_000, ..key("photon-join", &node_key) };
    let unregistered = vec![fresh, key("flashdns", &other_key)];
    assert_eq!(refresh(&admission, unregistered, &node_key).await.unwrap(), ["peers.json", ROSTER, "ca.crt"]);
    assert_eq!(refresh(&admission, expired(), &other_key).await, Err(Code::PermissionDenied));
    assert_eq!(
        refresh(&admission, vec![key("photon-join", &other_key)], &other_key).await,
        Err(Code::PermissionDenied)
    );
    let duplicate_keys = vec![key("photon-join", &other_key), key("photon-join", &node_key)];
    assert_eq!(refresh(&admission, duplicate_keys, &other_key).await, Err(Code::InvalidArgument));
    admission.records.editor.remove_machine("m1", None).await.unwrap();
    assert_eq!(refresh(&admission, expired(), &node_key).await, Err(Code::PermissionDenied));
}

#[tokio::test(flavor = "multi_thread")]
async fn standby_node_gets_ca_key_only_after_promotion() {
    let (_dir, admission) = test_admission().await;
    let mut standby_key = String::new();
    for number in 1..=4 {
        standby_key = join(&admission, number, true).await;
    }
    let gets_key = async || {
        refresh(&admission, vec![key("photon-join", &standby_key)], &standby_key)
            .await
            .unwrap()
            .contains(&"ca.key".to_owned())
    };
    assert!(!gets_key().await);
    admission.records.editor.remove_machine("m1", Some(4)).await.unwrap();
    assert!(gets_key().await);
}

#[test]
fn large_clock_skew_is_rejected() {
    const DAY_MS: u64 = 86_400_000;
    let now_ms = 1_800_000_000_000;
    assert!(check_clock(now_ms + 60_000, now_ms).is_ok() && check_clock(now_ms - 60_000, now_ms).is_ok());
    for (peer_ms, direction) in [(now_ms + DAY_MS, "ahead of"), (now_ms - DAY_MS, "behind")] {
        let status = check_clock(peer_ms, now_ms).unwrap_err();
        let expected = format!("the clock of this node is 1440 minutes {direction} the cloud's");
        assert!(status.message().starts_with(&expected), "{status}");
    }
}

#[tokio::test]
async fn new_node_inherits_chainfire_backend_if_supported() {
    let (dir, admission) = test_admission().await;
    let config = "metadata = { backend = 'chainfire', endpoints = ['own'] }\nregistry.endpoints = ['own']";
    std::fs::write(dir.path().join("flashdns.toml"), config).unwrap();
    let ticket = JoinTokenSpec { uses: 1, lifetime: HOUR, voter: true };
    admission.records.editor.create_join_token(&sha256_hex(b"secret"), ticket).await.unwrap();
    let mut request = Request::new(JoinRequest {
        secret: "secret".into(),
        name: "m1".to_owned(),
        address: "10.0.0.1".to_owned(),
        unix_ms: unix_ms(),
        keys: vec![key("photon-join", &pki::create_key().unwrap())],
        is_listening: false,
    });

    let status = admission.join(Request::new(request.get_ref().clone())).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition);

    request.metadata_mut().insert(SUPPORT_HEADER, 1.into());
    let files = admission.join(request).await.unwrap().into_inner().files;
    assert!(files.contains(&file(CHAINFIRE_SERVICES_FILE, "flashdns\n".to_owned())));
}
