//! What a plan shows clients before and after a change.

use metadata_store::encode;
use photon_records::DesiredState as _;

use super::*;
use crate::{
    certificates::examples::{self, record},
    metadata::keys::{self, Kind},
    plan::{self, Plan},
};

fn put(wanted: &mut DesiredState, id: Uuid, record: &CertificateRecord) {
    assert!(wanted.put(&keys::object(Kind::Certificate, "shop", id), &encode(record).unwrap()));
}

fn tls(plan: &Plan) -> &Arc<Tls> {
    plan.listeners.values().next().unwrap().tls.as_ref().unwrap()
}

#[test]
fn certificate_is_replaced_by_one_that_can_be_used_and_by_no_other() {
    let (vault, balancer, id) = (Arc::new(examples::vault()), Uuid::now_v7(), Uuid::now_v7());
    let mut wanted = DesiredState::default();
    wanted.balancers.insert(balancer, plan::examples::balancer());
    let mut listener = plan::examples::listener(balancer, 443, None);
    listener.certificates = Some(ShownRecord { default: id, by_host: Vec::new(), tls: Default::default() });
    wanted.listeners.insert(Uuid::now_v7(), listener);
    put(&mut wanted, id, &record(&vault, id, "a.example"));
    let first = Plan::opening_by(Arc::clone(&vault)).next(&wanted);
    let same = first.next(&wanted);
    assert!(Arc::ptr_eq(tls(&first), tls(&same)) && tls(&first).problem.is_none());

    put(&mut wanted, id, &record(&vault, id, "b.example"));
    let second = same.next(&wanted);
    assert_eq!(tls(&second).default.as_ref().unwrap().dns_names, ["b.example"]);
    let tickets = |plan: &Plan| Arc::clone(&tls(plan).config.as_ref().unwrap().ticketer);
    assert!(Arc::ptr_eq(&tickets(&first), &tickets(&second)), "sessions go on");

    put(&mut wanted, id, &record(&examples::vault(), id, "c.example"));
    let third = second.next(&wanted);
    assert_eq!(tls(&third).default.as_ref().unwrap().dns_names, ["b.example"]);
    let (gets_traffic, why) = tls(&third).problem.as_ref().unwrap();
    assert!(*gets_traffic && why.starts_with("certificate c.example: "), "{why}");

    let fresh = Plan::default().next(&wanted);
    assert!(!tls(&fresh).problem.as_ref().unwrap().0, "nobody gets in where no certificate can be opened");

    wanted.certificates.clear();
    let fourth = third.next(&wanted);
    assert_eq!(tls(&fourth).default.as_ref().unwrap().dns_names, ["b.example"]);
    assert!(
        tls(&fourth).problem.as_ref().unwrap().0,
        "what is gone is shown for as long as a listener uses it"
    );
}
