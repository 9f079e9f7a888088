//! Tests certificate issuance, renewal and roster updates.

use std::time::{Duration, SystemTime};

use photon_join_proto::v1::Key;
use photon_runtime::{
    Identity,
    pki::{self, Issued, Leaf, Validity},
};
use tempfile::TempDir;

use super::{
    issue::{GOSSIP_KEY, SHARED_FILES, VOTER_FILES},
    *,
};

const DAY: Duration = Duration::from_secs(24 * 3_600);
const MONTH: Duration = DAY.saturating_mul(30);
const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

fn voter() -> (TempDir, CredentialStore, Issued) {
    let dir = tempfile::tempdir().unwrap();
    let store = CredentialStore::new(dir.path());
    let write = |name: &str, text: &str| store.write(name, text.as_bytes()).unwrap();
    let ca = pki::create_ca("photon", Validity::days(CA_DAYS).unwrap()).unwrap();
    SHARED_FILES.iter().chain(&VOTER_FILES).chain(&[GOSSIP_KEY]).for_each(|name| write(name, name));
    write("ca.crt", &ca.cert_pem);
    write("ca.key", &ca.key_pem);
    write("cluster", "photon\n");
    (dir, store, ca)
}

fn issue(store: &CredentialStore, ca: &Issued, service: &str, lifetime: Duration) {
    let identity = Identity::new("photon", service, "1").unwrap();
    let validity = Validity::lasting(lifetime);
    let issued =
        pki::issue(ca, &Leaf { identity, dns_names: Vec::new(), addresses: vec![ADDRESS], validity });
    store.write(&format!("{service}-1.crt"), issued.unwrap().cert_pem.as_bytes()).unwrap();
}

fn names(files: &[File]) -> Vec<&str> {
    files.iter().map(|file| file.name.as_str()).collect()
}

#[test]
fn nodes_get_certificates_and_only_voters_get_ca_key() {
    let (_dir, store, _ca) = voter();
    let public_key = pki::public_key(&pki::create_key().unwrap()).unwrap();
    let certify = |service: &str| {
        let key =
            Key { service: service.to_owned(), public_key: public_key.clone().into(), expires_unix_s: 0 };
        store.certify(("m2", ADDRESS), [&key], MONTH)
    };
    assert_eq!(names(&certify("flashdns").unwrap()), ["flashdns-1.crt"]);
    assert!(matches!(certify("flaredb"), Err(CredentialError::Service(_))));
    assert!(names(&store.shared_files().unwrap()).iter().all(|name| !VOTER_FILES.contains(name)));
    assert_eq!(names(&store.voter_files().unwrap()), VOTER_FILES);
}

#[test]
fn renewal_is_due_near_expiry_or_beyond_lifetime() {
    let now_s = 1_800_000_000;
    for (days_left, due) in [(30, false), (11, false), (10, true), (0, true), (31, true)] {
        assert_eq!(is_renewal_due(now_s + days_left * DAY.as_secs(), now_s, MONTH), due, "{days_left}");
    }
    assert!(is_renewal_due(now_s - 1_000_000, now_s, MONTH), "the certificate expired long ago");
    assert!(!is_renewal_due(now_s + MONTH.as_secs() + 300, now_s, MONTH), "the issuer's clock is ahead");
}

#[test]
fn renewal_keeps_keys_and_skips_manual_certificates() {
    let (_dir, store, ca) = voter();
    issue(&store, &ca, "flaredb", Duration::ZERO);
    issue(&store, &ca, "flashdns", MONTH);
    issue(&store, &ca, "shop", Duration::ZERO);
    let keys = store.keys().unwrap();
    assert_eq!(store.renew_own(MONTH).unwrap(), ["flaredb-1"]);
    assert_eq!(store.renew_own(MONTH).unwrap(), [""; 0]);
    assert_eq!(store.keys().unwrap(), keys);
    assert_eq!(keys.len(), 3);
}

#[test]
fn certificates_from_a_wrong_clock_are_reissued() {
    let now = SystemTime::now();
    for wrong in [now + DAY / 2, now + 365 * DAY, now - 365 * DAY, SystemTime::UNIX_EPOCH] {
        let (_dir, store, ca) = voter();
        let validity = Validity::starting(wrong.into(), MONTH).unwrap();
        let ca_validity =
            Validity::starting(wrong.into(), if wrong < now { MONTH } else { CA_DAYS * DAY }).unwrap();
        let ca_pem = pki::renew_ca(&ca, "photon", ca_validity).unwrap().unwrap();
        store.write("ca.crt", ca_pem.as_bytes()).unwrap();
        let identity = Identity::new("photon", "flaredb", "1").unwrap();
        let leaf = Leaf { identity, dns_names: Vec::new(), addresses: vec![ADDRESS], validity };
        store.write("flaredb-1.crt", pki::issue(&ca, &leaf).unwrap().cert_pem.as_bytes()).unwrap();
        issue(&store, &ca, "flashdns", DAY);
        let keys = store.keys().unwrap();

        let reissued = store.reissue_invalid().unwrap().join(" ");

        assert_eq!(reissued, if wrong < now { "ca flaredb-1" } else { "flaredb-1" });
        assert_eq!(store.reissue_invalid().unwrap(), [""; 0]);
        assert_eq!(store.keys().unwrap(), keys);
    }
}

#[test]
fn ca_is_renewed_in_its_last_year_and_keeps_the_cloud_id() {
    let (_dir, store, ca) = voter();
    let (_worker_dir, worker, other_ca) = voter();
    let now_s = photon_records::unix_ms() / 1_000;
    let old = pki::renew_ca(&ca, "photon", Validity::days(360).unwrap()).unwrap().unwrap();
    store.write("ca.crt", old.as_bytes()).unwrap();
    worker.write("ca.crt", old.as_bytes()).unwrap();

    assert_eq!(store.renew_own(MONTH).unwrap(), ["ca"]);
    let new = store.authority_pem().unwrap();
    for offered in [&other_ca.cert_pem, &new, &old] {
        worker.accept_renewed_authority(offered, now_s).unwrap();
    }

    assert_eq!(worker.authority_pem().unwrap(), new);
    assert_eq!(store.outdated_authority_lifetime_s(now_s).unwrap() / DAY.as_secs(), 360);
    let id = file("cloud-id", pki::sha256_hex(old.as_bytes())[..8].to_owned());
    assert!(store.cloud_keys().unwrap().contains(&id));
    assert!(worker.shared_files().unwrap().contains(&id));
}

#[test]
fn standalone_certificates_are_renewed_before_any_warning() {
    let (_dir, store, ca) = voter();
    issue(&store, &ca, "flaredb", 20 * DAY);
    issue(&store, &ca, "flashdns", 40 * DAY);

    assert_eq!(store.renew_standalone().unwrap(), ["flaredb-1"]);
}

fn has_flaredb_name(pem: &str) -> bool {
    let leaf = Certified::of_pem(pem).unwrap().renewal_leaf(Validity::lasting(DAY)).unwrap();
    leaf.dns_names.iter().any(|name| pki::is_reserved_name(name))
}

#[test]
fn joining_node_cannot_get_the_flaredb_name() {
    let (_dir, store, _ca) = voter();
    store.add_tls_sans(&[pki::FLAREDB_NAME.to_owned(), "*.photon.invalid".to_owned()]).unwrap();
    let public_key = pki::public_key(&pki::create_key().unwrap()).unwrap();
    let keys = crate::SERVICES.map(|service| Key {
        service: service.to_owned(),
        public_key: public_key.clone().into(),
        expires_unix_s: 0,
    });

    let files = store.certify((pki::FLAREDB_NAME, ADDRESS), &keys, MONTH).unwrap();

    assert_eq!(files.len(), keys.len());
    for file in files {
        assert!(!has_flaredb_name(str::from_utf8(&file.contents).unwrap()), "{}", file.name);
    }
}

#[test]
fn flaredb_certificate_without_its_name_is_reissued_once() {
    type Step = fn(&CredentialStore);
    let steps: [(Duration, Step); 3] = [
        (MONTH, |store| drop(store.renew_own(MONTH).unwrap())),
        (2 * MONTH, |store| drop(store.renew_standalone().unwrap())),
        (MONTH, |store| store.complete_names("", ADDRESS).unwrap()),
    ];
    for (lifetime, step) in steps {
        let (_dir, store, ca) = voter();
        issue(&store, &ca, "flashdns", lifetime);
        store.write("flaredb-1.crt", flaredb_certificate_of_0_4(lifetime).as_bytes()).unwrap();
        let keys = store.keys().unwrap();
        let read = || ["flaredb-1.crt", "flashdns-1.crt"].map(|file| store.read_text(file).unwrap());
        let before = read();
        assert!(!has_flaredb_name(&before[0]));

        step(&store);

        let after = read();
        assert!(has_flaredb_name(&after[0]));
        assert_eq!(after[1], before[1]);
        assert_eq!(store.keys().unwrap(), keys);
        step(&store);
        assert_eq!(read(), after);
    }
}

/// Returns a self-signed certificate with the names that release 0.4.0 gave FlareDB.
fn flaredb_certificate_of_0_4(lifetime: Duration) -> String {
    let mut params = rcgen::CertificateParams::new([ADDRESS.to_string()]).unwrap();
    params.subject_alt_names.push(rcgen::SanType::URI("spiffe://photon/flaredb/1".try_into().unwrap()));
    params.not_after = (SystemTime::now() + lifetime).into();
    params.self_signed(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().pem()
}

#[test]
fn adding_own_keys_preserves_other_roster_entries() {
    let (dir, store, ca) = voter();
    let other =
        RosterNode { name: "m1".to_owned(), address: ADDRESS, voter: true, keys: ["k".to_owned()].into() };
    store.write_files(&[file(ROSTER, Roster { machines: vec![other.clone()] }.text())]).unwrap();
    for (service, keys) in [("flaredb", 1), ("chainfire", 2)] {
        issue(&store, &ca, service, MONTH);
        store.add_own_keys_to_roster("m2", ADDRESS).unwrap();
        let Roster { machines: nodes } = store.roster().unwrap();
        assert_eq!((nodes.len(), &nodes[0], nodes[1].keys.len()), (2, &other, keys));
    }
    let mode = |name| fs::metadata(dir.path().join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!([ROSTER, "flaredb-1.crt", "ca.key"].map(mode), [0o644, 0o644, 0o600]);
    assert!(matches!(store.write_files(&[file("../ca.crt", String::new())]), Err(CredentialError::Name(_))));
}
