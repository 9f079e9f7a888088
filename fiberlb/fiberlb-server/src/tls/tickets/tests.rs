//! Tests of which nodes and listeners accept a ticket.

use rustls::version::{TLS12, TLS13};

use super::{examples::session, *};
use crate::certificates::examples::{trust_record, vault};

/// The ticketer of a listener with the given CA and CRL.
fn tickets(vault: &Vault, listener: Uuid, authentication: Authentication, [ca, crl]: [&str; 2]) -> Tickets {
    let ca = trust_record(ca.to_owned(), String::new());
    let crl = trust_record(String::new(), crl.to_owned());
    let trust_store = TrustStore { ca: Some(Arc::new(ca)), crl: Some(Arc::new(crl)), is_partial: false };
    Tickets::new(vault, listener, authentication, &trust_store).unwrap()
}

#[test]
fn only_tls13_sessions_resume_on_another_node() {
    let vault = vault();
    let listener = Uuid::now_v7();
    let new_node = || tickets(&vault, listener, Authentication::None, ["", ""]);
    let issuer = new_node();
    let peer = new_node();
    for (version, is_shared) in [(&TLS13, true), (&TLS12, false)] {
        let (plaintext, _) = session(version);
        let ticket = issuer.encrypt(&plaintext).unwrap();
        assert_eq!(issuer.decrypt(&ticket).as_ref(), Some(&plaintext), "{version:?}");
        assert_eq!(peer.decrypt(&ticket).is_some(), is_shared, "{version:?}");
    }
    let without_keys =
        Tickets::new(&Vault::default(), listener, Authentication::None, &TrustStore::default());
    assert!(without_keys.is_none());
}

#[test]
fn ticket_is_bound_to_listener_and_client_auth_settings() {
    let own_vault = vault();
    let listener = Uuid::now_v7();
    let (plaintext, _) = session(&TLS13);
    let mandatory = Authentication::Mandatory;
    let optional = Authentication::Optional;
    let ticket = tickets(&own_vault, listener, mandatory, ["a", "b"]).encrypt(&plaintext).unwrap();
    assert_eq!(tickets(&own_vault, listener, mandatory, ["a", "b"]).decrypt(&ticket), Some(plaintext));
    for (other, difference) in [
        (tickets(&vault(), listener, mandatory, ["a", "b"]), "sealing keys"),
        (tickets(&own_vault, Uuid::now_v7(), mandatory, ["a", "b"]), "listener"),
        (tickets(&own_vault, listener, optional, ["a", "b"]), "authentication"),
        (tickets(&own_vault, listener, mandatory, ["c", "b"]), "CA"),
        (tickets(&own_vault, listener, mandatory, ["a", "c"]), "CRL"),
        (tickets(&own_vault, listener, mandatory, ["ab", ""]), "CA and CRL"),
    ] {
        assert_eq!(other.decrypt(&ticket), None, "another {difference}");
    }
}

#[test]
fn session_expires_with_client_certificate() {
    let ticketer = tickets(&vault(), Uuid::now_v7(), Authentication::Mandatory, ["a", ""]);
    let (plaintext, _) = session(&TLS13);
    for (now_s, is_valid) in [(1_800_000_000, true), (5_000_000_000, false)] {
        let ticket = ticketer.shared().unwrap().seal(now_s, [0; 12], &plaintext).unwrap();
        assert_eq!(ticketer.open(now_s, &ticket).is_some(), is_valid, "{now_s}");
    }
}

#[test]
fn running_listener_follows_the_first_sealing_key() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("sealing.toml");
    let old = photon_runtime::add_sealing_key("", "first").unwrap();
    std::fs::write(&file, &old).unwrap();
    let start = || tickets(&Vault::read(Some(&file)).unwrap(), Uuid::nil(), Authentication::None, ["", ""]);
    let running = start();
    let (plaintext, _) = session(&TLS13);
    let old_ticket = running.encrypt(&plaintext).unwrap();

    std::fs::write(&file, photon_runtime::add_sealing_key(&old, "key-2").unwrap()).unwrap();

    assert!(!photon_runtime::unloadable_files().contains(&file));
    assert_eq!(running.decrypt(&old_ticket), None);
    assert_eq!(running.decrypt(&start().encrypt(&plaintext).unwrap()), Some(plaintext));
}
