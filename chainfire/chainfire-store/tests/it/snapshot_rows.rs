//! Round trips through etcd's snapshot rows.

use bytes::Bytes;
use chainfire_proto::{
    authpb::Permission,
    etcdserverpb::{
        AlarmRequest, AlarmType, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
        AuthUserGrantRoleRequest, CompactionRequest, alarm_request::AlarmAction,
    },
};
use chainfire_store::{
    backend::{Bucket, ImportError},
    internal::{AuthEnable, BeginTerm, command::Request},
};
use tempfile::TempDir;

use crate::driver::{Driver, Row, delete, import, op, put, put_with_lease, rows, txn};

/// A store with keys, history, leases, users, roles and an alarm.
fn filled() -> Driver {
    let mut driver = Driver::new();
    driver.apply(Request::BeginTerm(BeginTerm { term: 300 }));
    driver.grant(-7);
    driver.grant(7);
    driver.apply(put_with_lease("a", "1", 7));
    driver.apply(txn(Vec::new(), vec![op(put("z", "1")), op(put("b", "1"))], Vec::new()));
    driver.put("b", "2");
    driver.apply(delete("a", ""));
    let revision = driver.put("c", "1");
    driver.apply(Request::Compaction(CompactionRequest { revision, physical: false }));
    driver.put("c", "2");
    for name in ["root", "alice"] {
        let hashed_password = format!("$2b$10$of-{name}");
        let user = AuthUserAddRequest { name: name.to_owned(), hashed_password, ..Default::default() };
        driver.apply(Request::UserAdd(user));
    }
    driver.apply(Request::RoleAdd(AuthRoleAddRequest { name: "reader".to_owned() }));
    let perm = Some(Permission { perm_type: 0, key: "a".into(), range_end: "b".into() });
    let grant = AuthRoleGrantPermissionRequest { name: "reader".to_owned(), perm };
    driver.apply(Request::RoleGrantPermission(grant));
    for (user, role) in [("root", "root"), ("alice", "reader")] {
        let grant = AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
        driver.apply(Request::UserGrantRole(grant));
    }
    driver.apply(Request::AuthEnable(AuthEnable { token_key: "key".into() }));
    driver.apply(Request::Alarm(AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: 1,
        alarm: AlarmType::Nospace.into(),
    }));
    driver
}

#[test]
fn copy_keeps_auth_and_leases_but_no_cluster_state() {
    let source = filled();
    let copy = source.copy();
    let old = source.store.auth().unwrap();
    let new = copy.store.auth().unwrap();
    assert!(new.enabled() && new.token_keys().is_empty());
    assert_eq!(new.revision(), old.revision());
    assert!(new.users().eq(old.users()) && new.roles().eq(old.roles()));
    assert_eq!(new.password_hash("alice"), Some("$2b$10$of-alice"));
    assert_eq!(new.roles_of("alice"), old.roles_of("alice"));
    assert_eq!(new.permissions_of("reader"), old.permissions_of("reader"));
    assert!(copy.store.alarms().unwrap().is_empty());
    assert_eq!(copy.store.term().unwrap(), 0);
    let leases = copy.store.leases(None, 10).unwrap();
    assert_eq!(leases.iter().map(|lease| (lease.id, lease.ttl_s)).collect::<Vec<_>>(), [(-7, 10), (7, 10)]);
    assert!(leases.iter().all(|lease| lease.epoch <= copy.index));
    // Exporting the copy yields the same rows, except for the log position.
    let data_rows =
        |store| rows(store).into_iter().filter(|(bucket, ..)| *bucket != Bucket::Meta).collect::<Vec<_>>();
    assert_eq!(data_rows(&source.store), data_rows(&copy.store));
}

#[test]
fn import_is_deterministic() {
    let source = filled();
    let first = source.copy();
    let second = source.copy();
    assert_eq!(first.store.region().state_hash().unwrap(), second.store.region().state_hash().unwrap());
    assert_eq!(first.index, second.index);
}

#[test]
fn empty_store_round_trips() {
    let mut copy = Driver::new().copy();
    assert_eq!(copy.store.revision(), 1);
    assert_eq!(copy.put("a", "1"), 2);
}

#[test]
fn malformed_rows_are_rejected() {
    let valid_rows = rows(&filled().store);
    let import_error = |change: &dyn Fn(&mut Row) -> bool| {
        let mut rows = valid_rows.clone();
        assert!(rows.iter_mut().any(change));
        let dir = TempDir::new().unwrap();
        import(dir.path(), &rows).unwrap_err()
    };
    let with_row = |bucket, key: &'static [u8], value: &'static [u8]| {
        import_error(&move |row: &mut Row| {
            let is_match = row.0 == bucket;
            if is_match {
                row.1 = Bytes::from_static(key);
                row.2 = Bytes::from_static(value);
            }
            is_match
        })
    };
    for error in [
        with_row(Bucket::Key, b"short", b""),
        with_row(Bucket::Key, &[0xff; 17], b""),
        with_row(Bucket::Key, b"\0\0\0\0\0\0\0\x09_\0\0\0\0\0\0\0\0", b"\x0a\x01a"),
        with_row(Bucket::Key, b"\0\0\0\0\0\0\0\x09_\0\0\0\0\0\0\0\0", b"\xff"),
        with_row(Bucket::Key, b"\x10\0\0\0\0\0\0\x09_\0\0\0\0\0\0\0\0t", b"\x0a\x01a"),
        with_row(Bucket::Lease, b"\0\0\0\0\0\0\0\x09", b"\x08\x07"),
        with_row(Bucket::Auth, b"authRevision", b"1"),
        with_row(Bucket::Meta, b"finishedCompactRev", b"1"),
    ] {
        assert!(matches!(error, ImportError::Row { .. }), "{error}");
    }
}
