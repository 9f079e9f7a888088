//! Who gets certificates, and who gets the key of the CA.

use std::sync::Arc;

use metadata_store::EmbeddedStore;
use photon_projects::{Editor, NAMESPACE, Ticket};
use photon_runtime::pki::{self, Validity};
use tempfile::TempDir;
use tonic::Code;

use super::*;

const HOUR: Duration = Duration::from_secs(3_600);

async fn door() -> (TempDir, Admission) {
    let folder = TempDir::new().unwrap();
    let store = EmbeddedStore::open(&folder.path().join("store"), NAMESPACE, HOUR).await.unwrap();
    let papers = CredentialStore::new(folder.path());
    let ca = pki::create_ca("photon", Validity::days(1).unwrap()).unwrap();
    let plain = ["images-key.json", "sealing.toml", "tokens.toml", "gossip.key", "admin.token", "cluster"];
    let files = plain.map(|name| file(name, "photon".to_owned()));
    papers.keep(&[&files[..], &[file("ca.crt", ca.cert_pem), file("ca.key", ca.key_pem)]].concat()).unwrap();
    let config_dir = folder.path().to_owned();
    (
        folder,
        Admission { records: Records::new(Editor::new(Arc::new(store))), papers, lifetime: HOUR, config_dir },
    )
}

fn key(service: &str, private: &str) -> Key {
    Key {
        service: service.to_owned(),
        public_key: pki::public_key(private).unwrap().into(),
        expires_unix_s: 0,
    }
}

/// Lets a machine in; returns its private key.
async fn join(door: &Admission, number: u8, voter: bool) -> String {
    let (private, secret) = (pki::create_key().unwrap(), vec![number]);
    let ticket = Ticket { uses: 1, lifetime: HOUR, voter };
    door.records.editor.create_join_token(&sha256_hex(&secret), ticket).await.unwrap();
    let request = JoinRequest {
        is_listening: false,
        secret: secret.into(),
        name: format!("m{number}"),
        address: format!("10.0.0.{number}"),
        unix_ms: unix_ms(),
        keys: vec![key("photon-join", &private)],
    };
    door.join(Request::new(request)).await.unwrap();
    private
}

/// The names of the files that are sent for these keys.
async fn refresh(door: &Admission, keys: Vec<Key>, signer: &str) -> Result<Vec<String>, Code> {
    let now_ms = unix_ms();
    let signature = pki::prove(signer, &signed(now_ms)).unwrap().into();
    let answer = door.refresh(Request::new(RefreshRequest { keys, unix_ms: now_ms, signature })).await;
    Ok(answer.map_err(|status| status.code())?.into_inner().files.into_iter().map(|file| file.name).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_certificate_is_renewed_for_who_has_the_registered_key_until_the_machine_is_removed() {
    let (_folder, door) = door().await;
    let (own, other) = (join(&door, 1, false).await, pki::create_key().unwrap());
    let expired = || vec![key("photon-join", &own)];
    assert_eq!(refresh(&door, expired(), &own).await.unwrap(), [ROSTER, "photon-join-1.crt"]);
    let fresh = Key { expires_unix_s: unix_ms() / 1_000 + 3_000, ..key("photon-join", &own) };
    let unregistered = vec![fresh, key("flashdns", &other)];
    assert_eq!(refresh(&door, unregistered, &own).await.unwrap(), [ROSTER]);
    assert_eq!(refresh(&door, expired(), &other).await, Err(Code::PermissionDenied));
    assert_eq!(refresh(&door, vec![key("photon-join", &other)], &other).await, Err(Code::PermissionDenied));
    let twice = vec![key("photon-join", &other), key("photon-join", &own)];
    assert_eq!(refresh(&door, twice, &other).await, Err(Code::InvalidArgument));
    door.records.editor.remove_machine("m1", None).await.unwrap();
    assert_eq!(refresh(&door, expired(), &own).await, Err(Code::PermissionDenied));
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_that_stands_by_gets_the_key_of_the_ca_when_it_is_promoted_and_not_before() {
    let (_folder, door) = door().await;
    let mut last = String::new();
    for number in 1..=4 {
        last = join(&door, number, true).await;
    }
    let gets_key = async || {
        refresh(&door, vec![key("photon-join", &last)], &last).await.unwrap().contains(&"ca.key".to_owned())
    };
    assert!(!gets_key().await);
    door.records.editor.remove_machine("m1", Some(4)).await.unwrap();
    assert!(gets_key().await);
}

#[test]
fn machine_whose_clock_is_a_day_off_is_told_so() {
    const DAY_MS: u64 = 86_400_000;
    let now_ms = 1_800_000_000_000;
    assert!(check_clock(now_ms + 60_000, now_ms).is_ok() && check_clock(now_ms - 60_000, now_ms).is_ok());
    for (theirs_ms, side) in [(now_ms + DAY_MS, "ahead of"), (now_ms - DAY_MS, "behind")] {
        let refused = check_clock(theirs_ms, now_ms).unwrap_err();
        let words = format!("the clock of this node is 1440 minutes {side} the cloud's");
        assert!(refused.message().starts_with(&words), "{refused}");
    }
}

#[tokio::test]
async fn new_node_inherits_chainfire_unless_it_is_too_old() {
    let (dir, door) = door().await;
    let config = "metadata = { backend = 'chainfire', endpoints = ['own'] }\nregistry.endpoints = ['own']";
    std::fs::write(dir.path().join("flashdns.toml"), config).unwrap();
    let ticket = Ticket { uses: 1, lifetime: HOUR, voter: true };
    door.records.editor.create_join_token(&sha256_hex(b"secret"), ticket).await.unwrap();
    let mut request = Request::new(JoinRequest {
        secret: "secret".into(),
        name: "m1".to_owned(),
        address: "10.0.0.1".to_owned(),
        unix_ms: unix_ms(),
        keys: vec![key("photon-join", &pki::create_key().unwrap())],
        is_listening: false,
    });

    let refusal = door.join(Request::new(request.get_ref().clone())).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition);

    request.metadata_mut().insert(SUPPORT_HEADER, 1.into());
    let files = door.join(request).await.unwrap().into_inner().files;
    assert!(files.contains(&file(CHAINFIRE_SERVICES_FILE, "flashdns\n".to_owned())));
}
