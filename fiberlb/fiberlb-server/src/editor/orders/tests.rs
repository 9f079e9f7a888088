//! Tests of two processes that compete for one ACME order while users change the certificate.

use std::{sync::Arc, time::Duration};

use fiberlb_proto::v1::AcmeSpec;
use metadata_store::EmbeddedStore;
use tempfile::TempDir;

use super::*;
use crate::{
    certificates::{CertificateInfo, examples},
    editor::{CreateCertificate, Stored, UpdateCertificate},
    metadata::{NAMESPACE, ServiceStore},
};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Two editors on one store, with an ACME certificate requested for `a.example`.
struct Fixture {
    first: Editor,
    second: Editor,
    certificate: Uuid,
    _dir: TempDir,
}

fn ada() -> Author {
    Author { name: "ada".to_owned(), is_operator: false }
}

fn spec(hosts: &[&str]) -> CertificateSpec {
    let dns_names = hosts.iter().map(|&host| host.to_owned()).collect();
    CertificateSpec {
        acme: Some(AcmeSpec { dns_names, ..AcmeSpec::default() }),
        ..CertificateSpec::default()
    }
}

impl Fixture {
    async fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let store = EmbeddedStore::open(dir.path(), NAMESPACE, TIMEOUT).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let vault = Arc::new(examples::vault());
        let editor = || Editor::new(store.clone(), Vec::new()).with_vault(Arc::clone(&vault));
        let result = editor().edit("shop", &ada(), &CreateCertificate { spec: &spec(&["a.example"]) }).await;
        assert!(result.unwrap_err().to_string().contains("photon lb acme enable"));
        let first = editor().with_acme();
        let second = editor().with_acme();
        let create = CreateCertificate { spec: &spec(&["A.example."]) };
        let ((certificate, _), _) = first.edit("shop", &ada(), &create).await.unwrap();
        Self { first, second, certificate, _dir: dir }
    }

    async fn stored(&self) -> Stored<CertificateRecord> {
        self.first.object(Kind::Certificate, "shop", self.certificate).await.unwrap()
    }

    async fn claim(&self, editor: &Editor, can_serve_challenge: bool) -> Option<Uuid> {
        let claim = Uuid::now_v7();
        let change =
            ClaimOrder { certificate: self.certificate, claim, observed_due_unix_ms: 0, can_serve_challenge };
        let (claimed, _) = editor.edit_order("shop", &change).await.unwrap();
        claimed.map(|_record| claim)
    }

    async fn update(&self, editor: &Editor, spec: &CertificateSpec) {
        let update = UpdateCertificate { id: self.certificate, spec, expected: Version::ABSENT };
        editor.edit("shop", &ada(), &update).await.unwrap();
    }

    async fn record_step(&self, claim: Uuid, step: OrderStep) -> bool {
        let change = RecordOrderStep { certificate: self.certificate, claim, step };
        self.first.edit_order("shop", &change).await.unwrap().0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn claim_is_exclusive_and_revoked_by_update() {
    let fixture = Fixture::new().await;
    let placeholder = fixture.stored().await.record;
    assert_eq!(CertificateInfo::from_pem(&placeholder.chain).dns_names, ["a.example"]);
    let claim = fixture.claim(&fixture.first, true).await.unwrap();
    assert_eq!(fixture.claim(&fixture.second, true).await, None);
    assert!(fixture.record_step(claim, OrderStep::Placed(OrderRecord::default())).await);

    fixture.update(&fixture.second, &spec(&["b.example"])).await;
    assert!(!fixture.record_step(claim, OrderStep::Released).await, "the update revoked the claim");
    assert_eq!(CertificateInfo::from_pem(&fixture.stored().await.record.chain).dns_names, ["b.example"]);
    let claim = fixture.claim(&fixture.second, true).await.unwrap();
    let chain = placeholder.chain.clone();
    let sealed_key = placeholder.sealed_key;
    assert!(
        fixture.record_step(claim, OrderStep::Issued { chain, sealed_key, renewal_unix_ms: u64::MAX }).await
    );
    let issued = fixture.stored().await.record;
    let acme = issued.acme.unwrap();
    assert!(!acme.is_placeholder);
    assert_eq!(acme.due_unix_ms, u64::MAX);
    assert_eq!(acme.claim, None);
    assert_eq!(issued.chain, placeholder.chain);
    assert_eq!(issued.stamp.updated_by, "acme");

    fixture.update(&fixture.first, &spec(&["c.example"])).await;
    let pending = fixture.stored().await.record;
    assert_eq!(
        CertificateInfo::from_pem(&pending.chain).dns_names,
        ["a.example"],
        "the old certificate is kept until the new one is issued"
    );
    let (certificate, key) = examples::self_signed(&["d.example"]);
    let certificate = Some([certificate, key].concat().into_bytes());
    let upload = CertificateSpec { certificate, ..CertificateSpec::default() };
    fixture.update(&fixture.first, &upload).await;
    assert_eq!(fixture.stored().await.record.acme, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_challenge_listener_is_recorded_once() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.claim(&fixture.first, false).await, None);
    let stored = fixture.stored().await;
    assert_eq!(stored.record.acme.as_ref().unwrap().failure, NO_LISTENER_MESSAGE);
    assert_eq!(fixture.claim(&fixture.second, false).await, None);
    assert_eq!(fixture.stored().await.version, stored.version);
    assert!(fixture.claim(&fixture.second, true).await.is_some());
    assert_eq!(fixture.stored().await.record.acme.unwrap().failure, "");
}
