//! What is issued, what is renewed, and whose keys are named.

use std::time::Duration;

use photon_join_proto::v1::Key;
use photon_runtime::{
    Identity,
    pki::{self, Issued, Leaf, Validity},
};
use tempfile::TempDir;

use super::{
    issue::{GOSSIP_KEY, SHARED, VOTERS},
    *,
};

const DAY: Duration = Duration::from_secs(24 * 3_600);
const MONTH: Duration = DAY.saturating_mul(30);
const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

fn voter() -> (TempDir, CredentialStore, Issued) {
    let folder = tempfile::tempdir().unwrap();
    let papers = CredentialStore::new(folder.path());
    let write = |name: &str, text: &str| papers.write(name, text.as_bytes()).unwrap();
    let ca = pki::create_ca("photon", Validity::days(1).unwrap()).unwrap();
    SHARED.iter().chain(&VOTERS).chain(&[GOSSIP_KEY]).for_each(|name| write(name, name));
    write("ca.crt", &ca.cert_pem);
    write("ca.key", &ca.key_pem);
    write("cluster", "photon\n");
    (folder, papers, ca)
}

fn issue(papers: &CredentialStore, ca: &Issued, service: &str, lifetime: Duration) {
    let identity = Identity::new("photon", service, "1").unwrap();
    let validity = Validity::lasting(lifetime);
    let issued =
        pki::issue(ca, &Leaf { identity, dns_names: Vec::new(), addresses: vec![ADDRESS], validity });
    papers.write(&format!("{service}-1.crt"), issued.unwrap().cert_pem.as_bytes()).unwrap();
}

fn names(files: &[File]) -> Vec<&str> {
    files.iter().map(|file| file.name.as_str()).collect()
}

#[test]
fn machine_gets_certificates_and_only_a_voter_gets_the_key_of_the_ca() {
    let (_folder, papers, _ca) = voter();
    let public_key = pki::public_key(&pki::create_key().unwrap()).unwrap();
    let of = |service: &str| {
        let key =
            Key { service: service.to_owned(), public_key: public_key.clone().into(), expires_unix_s: 0 };
        papers.certify(("m2", ADDRESS), [&key], MONTH)
    };
    assert_eq!(names(&of("flashdns").unwrap()), ["flashdns-1.crt"]);
    assert!(matches!(of("flaredb"), Err(CredentialError::Service(_))));
    assert!(names(&papers.shared().unwrap()).iter().all(|name| !VOTERS.contains(name)));
    assert_eq!(names(&papers.for_voters().unwrap()), VOTERS);
}

#[test]
fn certificate_is_due_after_two_thirds_of_its_time_and_when_it_would_last_too_long() {
    let now_s = 1_800_000_000;
    for (days_left, due) in [(30, false), (11, false), (10, true), (0, true), (31, true)] {
        assert_eq!(is_due(now_s + days_left * DAY.as_secs(), now_s, MONTH), due, "{days_left}");
    }
    assert!(is_due(now_s - 1_000_000, now_s, MONTH), "it has expired long ago");
    assert!(!is_due(now_s + MONTH.as_secs() + 300, now_s, MONTH), "another clock is ahead");
}

#[test]
fn voter_renews_what_is_due_with_the_same_keys_and_leaves_what_people_have_issued() {
    let (_folder, papers, ca) = voter();
    issue(&papers, &ca, "flaredb", Duration::ZERO);
    issue(&papers, &ca, "flashdns", MONTH);
    issue(&papers, &ca, "shop", Duration::ZERO);
    let keys = papers.keys().unwrap();
    assert_eq!(papers.renew_own(MONTH).unwrap(), ["flaredb-1"]);
    assert_eq!(papers.renew_own(MONTH).unwrap(), [""; 0]);
    assert_eq!(papers.keys().unwrap(), keys);
    assert_eq!(keys.len(), 3);
}

#[test]
fn own_keys_are_named_beside_those_of_other_machines() {
    let (folder, papers, ca) = voter();
    let other =
        Listed { name: "m1".to_owned(), address: ADDRESS, voter: true, keys: ["k".to_owned()].into() };
    papers.keep(&[file(ROSTER, Roster { machines: vec![other.clone()] }.text())]).unwrap();
    for (service, keys) in [("flaredb", 1), ("chainfire", 2)] {
        issue(&papers, &ca, service, MONTH);
        papers.name_own_keys("m2", ADDRESS).unwrap();
        let Roster { machines } = papers.roster().unwrap();
        assert_eq!((machines.len(), &machines[0], machines[1].keys.len()), (2, &other, keys));
    }
    let mode = |name| fs::metadata(folder.path().join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!([ROSTER, "flaredb-1.crt", "ca.key"].map(mode), [0o644, 0o644, 0o600]);
    assert!(matches!(papers.keep(&[file("../ca.crt", String::new())]), Err(CredentialError::Name(_))));
}
