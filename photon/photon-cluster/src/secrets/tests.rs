//! Takes replacements through their phases on credential directories.

use std::{fs, time::Duration};

use photon_join_proto::v1::Key;
use photon_runtime::{
    Role, SealingKeys, Token, add_sealing_key,
    auth::add_token,
    pki::{self, Certified, Validity},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tempfile::TempDir;

use super::*;
use crate::CredentialStore;

const CERTIFICATE: &str = "photon-join-1.crt";
const LIFETIME: Duration = Duration::from_secs(3_600);

struct Node {
    store: CredentialStore,
    public_key: Vec<u8>,
    _dir: TempDir,
}

impl Node {
    fn empty() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let public_key = pki::public_key(&pki::create_key().unwrap()).unwrap();
        Self { store: CredentialStore::new(dir.path()), public_key, _dir: dir }
    }

    fn first() -> Self {
        let node = Self::empty();
        let ca = pki::create_ca("photon", Validity::days(3_650).unwrap()).unwrap();
        let token = Token::generate();
        for (name, text) in [
            ("ca.crt", ca.cert_pem.as_str()),
            ("ca.key", &ca.key_pem),
            ("user-ada.crt", &pki::issue_to_person(&ca, "ada", Validity::days(1).unwrap()).unwrap().cert_pem),
            ("cluster", "photon"),
            ("gossip.key", "first\n"),
            (IMAGE_KEY_FILE, "first"),
            (OPERATOR_TOKEN_FILE, token.expose()),
            (TOKENS_FILE, &add_token("", OPERATOR, &token, Role::Admin).unwrap()),
            (sealing::FILE, &add_sealing_key("", "first").unwrap()),
        ] {
            node.store.write(name, text.as_bytes()).unwrap();
        }
        node.get_certificate(&node);
        node
    }

    fn admit(&self, is_voter: bool) -> Self {
        let node = Self::empty();
        node.store.write_files(&self.store.shared_files().unwrap()).unwrap();
        if is_voter {
            node.store.write_files(&self.store.voter_files().unwrap()).unwrap();
        }
        node.get_certificate(self);
        node
    }

    fn get_certificate(&self, voter: &Self) {
        let key = Key {
            service: "photon-join".to_owned(),
            public_key: self.public_key.clone().into(),
            expires_unix_s: 0,
        };
        let files = voter.store.certify(("n", [127, 0, 0, 1].into()), [&key], LIFETIME).unwrap();
        self.store.write_files(&files).unwrap();
    }

    fn read(&self, name: &str) -> String {
        self.store.read_text(name).unwrap()
    }

    fn lock(&self) -> LockedLedger<'_> {
        self.store.lock_ledger().unwrap()
    }

    fn begin(&self, kind: Kind, is_held: bool) {
        self.lock().begin(kind, "next".to_owned(), is_held, None).unwrap();
        self.lock().apply().unwrap();
    }

    fn advance(&self, kind: Kind) -> bool {
        let ledger = self.store.ledger().unwrap();
        let Some((version, replacement)) = ledger.replacement(kind) else { return false };
        let Some(next) = replacement.next() else { return false };
        self.lock().advance(version, next).unwrap();
        self.lock().apply().unwrap();
        true
    }

    fn fetch(&self, voter: &Self) {
        let is_voter = self.store.is_voter();
        let known = self.store.ledger().unwrap().complete_versions(is_voter);
        let changes = voter.store.ledger().unwrap().newer_than(&known);
        self.lock().merge(if is_voter { changes } else { changes.for_worker() }).unwrap();
        if self.lock().apply().is_err() {
            assert!(!is_voter && self.accepts(self, Kind::Ca), "a worker must stay able to start");
            self.get_certificate(voter);
            self.lock().apply().unwrap();
        }
    }

    fn sealing_keys(&self) -> SealingKeys {
        self.read(sealing::FILE).parse().unwrap()
    }

    fn seal(&self) -> String {
        self.sealing_keys().seal("test", "value").unwrap()
    }

    /// Whether this node accepts what `other` presents.
    fn accepts(&self, other: &Self, kind: Kind) -> bool {
        match kind {
            Kind::OperatorToken => other.store.read_text(OPERATOR_TOKEN_FILE).ok().is_none_or(|token| {
                self.read(TOKENS_FILE).contains(&token.trim().parse::<Token>().unwrap().sha256_hex())
            }),
            Kind::SealingKey => self.sealing_keys().open_presented("test", &other.seal()).is_ok(),
            Kind::GossipKey => {
                self.read("gossip.key").contains(other.read("gossip.key").lines().next().unwrap())
            }
            Kind::ImageKey => self.read(IMAGE_KEY_FILE) == other.read(IMAGE_KEY_FILE),
            Kind::Ca => {
                let authorities = pki::split_certificates(&self.read("ca.crt"));
                authorities.iter().any(|authority| pki::is_signed_by(&other.read(CERTIFICATE), authority))
            }
        }
    }
}

#[test]
fn nodes_accept_each_other_at_every_step_and_refuse_the_old_secret_at_the_end() {
    for kind in [Kind::OperatorToken, Kind::SealingKey, Kind::GossipKey, Kind::Ca] {
        let first = Node::first();
        let [voter, worker, stolen] = [true, false, true].map(|is_voter| first.admit(is_voter));
        let nodes = [&first, &voter, &worker];

        first.begin(kind, false);
        loop {
            for node in nodes {
                node.fetch(&first);
                assert!(nodes.iter().all(|a| nodes.iter().all(|b| a.accepts(b, kind))), "{kind:?}");
            }
            assert!(!worker.store.is_voter());
            assert!(!worker.read(LEDGER_FILE).contains("PRIVATE KEY"));
            assert!(!worker.read(LEDGER_FILE).contains(first.read(OPERATOR_TOKEN_FILE).trim()));
            if !first.advance(kind) {
                break;
            }
        }

        assert!(nodes.iter().all(|node| !node.accepts(&stolen, kind)), "{kind:?}");
        worker.sealing_keys().open("test", &stolen.seal()).unwrap();
    }
}

#[test]
fn node_catches_up_after_missing_several_replacements() {
    let first = Node::first();
    let absent = [true, false].map(|is_voter| first.admit(is_voter));
    let mut sealed = Vec::new();
    for kind in Kind::ALL.repeat(2) {
        first.begin(kind, false);
        while first.advance(kind) {}
        sealed.push(first.seal());
    }

    for node in absent {
        node.fetch(&first);

        assert!(Kind::ALL.iter().all(|kind| node.accepts(&first, *kind) && first.accepts(&node, *kind)));
        assert!(sealed.iter().all(|value| node.sealing_keys().open("test", value).is_ok()));
        assert_eq!(node.read("ca.crt"), first.read("ca.crt"));
        assert_eq!(node.read("cloud-id"), first.read("cloud-id"));
    }
}

#[test]
fn concurrent_replacements_converge_and_lose_no_sealing_key() {
    const KINDS: [Kind; 3] = [Kind::OperatorToken, Kind::SealingKey, Kind::Ca];
    for seed in 0..4 {
        let mut random = StdRng::seed_from_u64(seed);
        let first = Node::first();
        let nodes = [first.admit(true), first.admit(true), first];
        let mut sealed = Vec::new();
        for _ in 0..40 {
            let node = &nodes[random.random_range(0..3)];
            let kind = KINDS[random.random_range(0..3)];
            match random.random_range(0..4) {
                0 => node.begin(kind, false),
                1 => node.fetch(&nodes[random.random_range(0..3)]),
                _ => _ = node.advance(kind),
            }
            sealed.push(node.seal());
        }

        nodes.iter().for_each(|other| nodes[0].fetch(other));
        for node in &nodes {
            node.fetch(&nodes[0]);
            assert!(
                KINDS.iter().all(|kind| node.accepts(&nodes[0], *kind) && nodes[0].accepts(node, *kind)),
                "{seed}"
            );
            assert!(sealed.iter().all(|value| node.sealing_keys().open("test", value).is_ok()), "{seed}");
        }
    }
}

#[test]
fn prepared_ca_signs_only_the_users_certificates() {
    let node = Node::first();
    let old_ca = node.read("ca.crt");
    let old_user = Certified::of_pem(&node.read("user-ada.crt")).unwrap();

    node.begin(Kind::Ca, true);
    while node.advance(Kind::Ca) {}

    let authorities = pki::split_certificates(&node.read("ca.crt"));
    assert!(pki::is_signed_by(&node.read(CERTIFICATE), &old_ca));
    assert!(pki::is_signed_by(&node.read("user-ada.crt"), &authorities[1]));
    assert_eq!(Certified::of_pem(&node.read("user-ada.crt")).unwrap().key_sha256, old_user.key_sha256);
}

#[test]
fn promoted_worker_gets_the_private_parts() {
    let first = Node::first();
    let worker = first.admit(false);
    let outdated = first.store.voter_files().unwrap();
    first.begin(Kind::Ca, false);
    while first.advance(Kind::Ca) {}
    worker.fetch(&first);

    worker.store.write_files(&outdated).unwrap();
    worker.fetch(&first);

    assert_eq!(worker.read("ca.key"), first.read("ca.key"));
}

#[test]
fn token_changes_of_two_voters_merge_and_manual_entries_stay() {
    let first = Node::first();
    let second = first.admit(true);
    let manual = add_token(&second.read(TOKENS_FILE), "manual", &Token::generate(), Role::Viewer).unwrap();
    second.store.write(TOKENS_FILE, manual.replace('\n', "\r\n").as_bytes()).unwrap();
    first.lock().record_token("ada", Some((&Token::generate(), Role::Admin))).unwrap();
    second.fetch(&first);

    second.lock().record_token("ada", None).unwrap();
    first.lock().record_token("bob", Some((&Token::generate(), Role::Viewer))).unwrap();
    first.fetch(&second);
    second.fetch(&first);

    assert_eq!(first.store.other_token_names().unwrap(), ["bob"]);
    assert_eq!(second.store.other_token_names().unwrap(), ["manual", "bob"]);
}

#[test]
fn damaged_key_file_is_left_alone_and_reported() {
    let first = Node::first();
    let second = first.admit(true);
    fs::write(second.store.authority_key().with_file_name(sealing::FILE), "[[key]] secret").unwrap();
    first.begin(Kind::SealingKey, false);

    second.lock().merge(first.store.ledger().unwrap()).unwrap();
    let error = second.lock().apply().unwrap_err();

    assert_eq!(error.to_string(), "sealing.toml is not valid");
    assert_eq!(second.read(sealing::FILE), "[[key]] secret");
    assert!(second.store.ledger().unwrap().applied_versions().is_empty());
}
