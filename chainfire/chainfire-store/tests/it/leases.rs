//! Lease expiry fencing, checkpoints and revocation.

use chainfire_proto::{
    authpb::{Permission, permission::Type},
    etcdserverpb::{
        AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserGrantRoleRequest, LeaseRevokeRequest,
    },
};
use chainfire_store::{
    internal::{
        BeginTerm, Caller, LeaseCheckpoint, LeaseEpoch, LeaseExpire, LeaseLeft, LeasesExpired,
        command::Request, outcome::Outcome,
    },
    refusal,
};

use crate::{
    auth::{add_user, enable},
    driver::{Driver, put_with_lease, refused},
};

fn expire(driver: &mut Driver, term: u64, leases: &[(i64, u64)]) -> Vec<i64> {
    let leases = leases.iter().map(|&(id, epoch)| LeaseEpoch { id, epoch }).collect();
    match driver.apply(Request::LeaseExpire(LeaseExpire { term, leases })) {
        Outcome::Expired(LeasesExpired { ids, .. }) => ids,
        other => panic!("{other:?}"),
    }
}

fn begin_term(driver: &mut Driver, term: u64) {
    driver.apply(Request::BeginTerm(BeginTerm { term }));
}

#[test]
fn expiry_from_earlier_term_is_ignored() {
    let mut driver = Driver::new();
    begin_term(&mut driver, 3);
    driver.grant(7);
    let epoch = driver.store.lease(7).unwrap().unwrap().epoch;
    driver.apply(put_with_lease("a", "1", 7));
    begin_term(&mut driver, 4);
    assert!(expire(&mut driver, 3, &[(7, epoch)]).is_empty());
    begin_term(&mut driver, 2);
    assert_eq!(driver.store.term().unwrap(), 4);
    assert!(driver.get("a").is_some());
    assert_eq!(expire(&mut driver, 4, &[(7, epoch)]), [7]);
    assert!(driver.get("a").is_none() && driver.store.lease(7).unwrap().is_none());
}

/// Checkpoints lease 7 and returns its stored remaining time.
fn checkpoint(driver: &mut Driver, term: u64, number: u64, epoch: u64, left_ms: u64) -> u64 {
    let lease = Some(LeaseEpoch { id: 7, epoch });
    let leases = vec![LeaseLeft { lease, left_ms }];
    driver.apply(Request::LeaseCheckpoint(LeaseCheckpoint { term, number, leases }));
    driver.store.lease(7).unwrap().unwrap().left_ms
}

#[test]
fn stale_checkpoints_are_ignored() {
    let mut driver = Driver::new();
    begin_term(&mut driver, 3);
    driver.grant(7);
    let epoch = driver.store.lease(7).unwrap().unwrap().epoch;
    assert_eq!(checkpoint(&mut driver, 3, 1, epoch, 900), 900);
    driver.apply(put_with_lease("a", "1", 7));
    assert_eq!(checkpoint(&mut driver, 3, 2, epoch + 1, 1), 900);
    assert_eq!(checkpoint(&mut driver, 3, 4, epoch, 0), 0);
    assert_eq!(checkpoint(&mut driver, 3, 3, epoch, 700), 0);
    assert_eq!(checkpoint(&mut driver, 3, 4, epoch, 700), 0);
    begin_term(&mut driver, 4);
    assert_eq!(checkpoint(&mut driver, 3, 9, epoch, 700), 0);
    assert_eq!(checkpoint(&mut driver, 4, 1, epoch, 700), 700);
    begin_term(&mut driver, 4);
    let outcome =
        driver.apply(Request::LeaseCheckpoint(LeaseCheckpoint { term: 4, number: 1, leases: vec![] }));
    assert_eq!(outcome, refused(refusal::NO_LEADER));
}

#[test]
fn expiry_of_old_epoch_spares_regranted_lease() {
    let mut driver = Driver::new();
    begin_term(&mut driver, 1);
    driver.grant(7);
    let old = driver.store.lease(7).unwrap().unwrap().epoch;
    driver.apply(Request::LeaseRevoke(LeaseRevokeRequest { id: 7 }));
    driver.grant(7);
    let new = driver.store.lease(7).unwrap().unwrap().epoch;
    assert!(expire(&mut driver, 1, &[(7, old)]).is_empty());
    assert_eq!(expire(&mut driver, 1, &[(7, new), (7, new)]), [7]);
}

#[test]
fn revoke_deletes_keys_at_one_revision() {
    let mut driver = Driver::new();
    driver.grant(7);
    for key in ["a", "b", "c"] {
        driver.apply(put_with_lease(key, "1", 7));
    }
    driver.put("b", "stays");
    let old_revision = driver.store.revision();
    driver.apply(Request::LeaseRevoke(LeaseRevokeRequest { id: 7 }));
    assert_eq!(driver.store.revision(), old_revision + 1);
    assert!(driver.get("a").is_none() && driver.get("b").is_some() && driver.get("c").is_none());
    let outcome = driver.apply(Request::LeaseRevoke(LeaseRevokeRequest { id: 7 }));
    assert_eq!(outcome, refused(refusal::LEASE_NOT_FOUND));
}

#[test]
fn revoke_and_attach_require_write_permission_on_lease_keys() {
    let mut driver = Driver::new();
    driver.grant(7);
    driver.apply(put_with_lease("root's", "1", 7));
    add_user(&mut driver, "alice");
    driver.apply(Request::RoleAdd(AuthRoleAddRequest { name: "a".to_owned() }));
    let perm = Permission { perm_type: Type::Readwrite.into(), key: "a".into(), range_end: "b".into() };
    let grant = AuthRoleGrantPermissionRequest { name: "a".to_owned(), perm: Some(perm) };
    driver.apply(Request::RoleGrantPermission(grant));
    let user = "alice".to_owned();
    let role = "a".to_owned();
    driver.apply(Request::UserGrantRole(AuthUserGrantRoleRequest { user, role }));
    enable(&mut driver);
    let auth_revision = driver.store.auth().unwrap().revision();
    let alice = Caller { user: "alice".to_owned(), auth_revision };
    let revoke = Request::LeaseRevoke(LeaseRevokeRequest { id: 7 });
    assert_eq!(driver.apply_as(&alice, revoke), refused(refusal::PERMISSION_DENIED));
    assert_eq!(driver.apply_as(&alice, put_with_lease("a", "1", 7)), refused(refusal::PERMISSION_DENIED));
    assert!(matches!(driver.apply_as(&alice, put_with_lease("a", "1", 0)), Outcome::Put(_)));
}
