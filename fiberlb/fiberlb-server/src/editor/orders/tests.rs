//! Two processes that would order the same certificate, and people who change their minds meanwhile.

use std::{sync::Arc, time::Duration};

use fiberlb_proto::v1::AcmeSpec;
use metadata_store::EmbeddedStore;
use tempfile::TempDir;

use super::*;
use crate::{
    certificates::{Facts, examples},
    editor::{CreateCertificate, Stored, UpdateCertificate},
    metadata::{NAMESPACE, ServiceStore},
};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Two processes of a cloud, where one certificate is ordered for `a.example`.
struct Site {
    one: Editor,
    other: Editor,
    certificate: Uuid,
    _folder: TempDir,
}

fn ada() -> Author {
    Author { name: "ada".to_owned(), is_operator: false }
}

fn spec(hosts: &[&str]) -> CertificateSpec {
    let dns_names = hosts.iter().map(|&host| host.to_owned()).collect();
    CertificateSpec { acme: Some(AcmeSpec { dns_names }), ..CertificateSpec::default() }
}

impl Site {
    async fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let store = EmbeddedStore::open(folder.path(), NAMESPACE, TIMEOUT).await.unwrap();
        let store = ServiceStore::over(Arc::new(store));
        let vault = Arc::new(examples::vault());
        let editor = || Editor::new(store.clone(), Vec::new()).sealing_in(Arc::clone(&vault));
        let refused = editor().edit("shop", &ada(), &CreateCertificate { spec: &spec(&["a.example"]) }).await;
        assert!(refused.unwrap_err().to_string().contains("[acme]"));
        let (one, other) = (editor().ordering(), editor().ordering());
        let create = CreateCertificate { spec: &spec(&["A.example."]) };
        let ((certificate, _), _) = one.edit("shop", &ada(), &create).await.unwrap();
        Self { one, other, certificate, _folder: folder }
    }

    async fn stored(&self) -> Stored<CertificateRecord> {
        self.one.object(Kind::Certificate, "shop", self.certificate).await.unwrap()
    }

    async fn claim(&self, editor: &Editor, is_answered: bool) -> Option<Uuid> {
        let claim = Uuid::now_v7();
        let change = ClaimOrder { certificate: self.certificate, claim, looked_at_unix_ms: 0, is_answered };
        let (claimed, _) = editor.order("shop", &change).await.unwrap();
        claimed.map(|_record| claim)
    }

    async fn update(&self, editor: &Editor, spec: &CertificateSpec) {
        let update = UpdateCertificate { id: self.certificate, spec, expected: Version::ABSENT };
        editor.edit("shop", &ada(), &update).await.unwrap();
    }

    async fn note(&self, claim: Uuid, step: Step) -> bool {
        let change = NoteOrder { certificate: self.certificate, claim, step };
        self.one.order("shop", &change).await.unwrap().0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn order_is_in_one_hand_until_people_want_something_else() {
    let site = Site::new().await;
    let placeholder = site.stored().await.record;
    assert_eq!(Facts::read(&placeholder.chain).dns_names, ["a.example"]);
    let claim = site.claim(&site.one, true).await.unwrap();
    assert_eq!(site.claim(&site.other, true).await, None);
    assert!(site.note(claim, Step::Asked(OrderRecord::default())).await);

    site.update(&site.other, &spec(&["b.example"])).await;
    assert!(!site.note(claim, Step::Left).await, "nobody wants it any more");
    assert_eq!(Facts::read(&site.stored().await.record.chain).dns_names, ["b.example"]);
    let claim = site.claim(&site.other, true).await.unwrap();
    let (chain, sealed_key) = (placeholder.chain.clone(), placeholder.sealed_key);
    assert!(site.note(claim, Step::Issued { chain, sealed_key, renewal_unix_ms: u64::MAX }).await);
    let issued = site.stored().await.record;
    let acme = issued.acme.unwrap();
    assert_eq!((acme.is_placeholder, acme.due_unix_ms, acme.claim), (false, u64::MAX, None));
    assert_eq!((issued.chain, issued.stamp.updated_by.as_str()), (placeholder.chain, "acme"));

    site.update(&site.one, &spec(&["c.example"])).await;
    let asked = site.stored().await.record;
    assert_eq!(
        Facts::read(&asked.chain).dns_names,
        ["a.example"],
        "the old one stays until the new one is there"
    );
    let (certificate, key) = examples::web(&["d.example"]);
    let certificate = Some([certificate, key].concat().into_bytes());
    let brought = CertificateSpec { certificate, ..CertificateSpec::default() };
    site.update(&site.one, &brought).await;
    assert_eq!(site.stored().await.record.acme, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn that_nobody_can_answer_is_noted_once() {
    let site = Site::new().await;
    assert_eq!(site.claim(&site.one, false).await, None);
    let noted = site.stored().await;
    assert_eq!(noted.record.acme.as_ref().unwrap().failure, NOBODY_ANSWERS);
    assert_eq!(site.claim(&site.other, false).await, None);
    assert_eq!(site.stored().await.version, noted.version);
    assert!(site.claim(&site.other, true).await.is_some());
    assert_eq!(site.stored().await.record.acme.unwrap().failure, "");
}
