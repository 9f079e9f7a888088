//! Migration gates: only transactions that compare the gate can write under its prefix.

use chainfire_store::{internal::outcome::Outcome, refusal::MOVED};

use crate::driver::{Driver, delete, op, put, refused, txn, version_is};

const GATE: &str = "/a/.photon-moved";

fn gated_store() -> Driver {
    let mut driver = Driver::new();
    driver.put("/a/one", "1");
    driver.put(GATE, "{}");
    driver
}

#[test]
fn write_under_gate_is_rejected_without_compare() {
    for mut driver in [gated_store(), gated_store().restart(), gated_store().copy()] {
        let gated_txn = txn(vec![version_is("/a/one", 1)], vec![op(put("/a/one", "2"))], Vec::new());
        for write in [put("/a/two", "2"), delete("/a/one", ""), delete("/", "0"), gated_txn] {
            assert_eq!(driver.apply(write), refused(MOVED));
        }
        assert_eq!(&driver.get("/a/one").unwrap().value[..], b"1");
        driver.put("/ab", "2");
        driver.put("/b/a", "2");
    }
}

#[test]
fn comparing_or_deleting_gate_allows_writes() {
    let mut driver = gated_store();
    let migration_txn = txn(vec![version_is(GATE, 1)], vec![op(put("/a/one", "2"))], Vec::new());
    assert!(matches!(driver.apply(migration_txn), Outcome::Txn(response) if response.succeeded));
    assert!(
        matches!(driver.apply(delete(GATE, "")), Outcome::DeleteRange(response) if response.deleted == 1)
    );
    driver.put("/a/two", "2");
}
