//! Tests of certificate changes across plans.

use metadata_store::encode;
use photon_records::DesiredState as _;

use super::*;
use crate::{
    certificates::examples::{self, record},
    desired_state::DesiredState,
    metadata::keys::{self, Kind},
    plan::{self, Plan},
};

fn put(desired: &mut DesiredState, id: Uuid, record: &CertificateRecord) {
    assert!(desired.put(&keys::object(Kind::Certificate, "shop", id), &encode(record).unwrap()));
}

fn tls(plan: &Plan) -> &Arc<Tls> {
    plan.listeners.values().next().unwrap().tls.as_ref().unwrap()
}

#[test]
fn only_usable_certificate_replaces_current_one() {
    let vault = Arc::new(examples::vault());
    let balancer = Uuid::now_v7();
    let id = Uuid::now_v7();
    let mut desired = DesiredState::default();
    desired.balancers.insert(balancer, plan::examples::balancer());
    let mut listener = plan::examples::listener(balancer, 443, None);
    listener.certificates =
        Some(ListenerTlsRecord { default: id, by_host: Vec::new(), tls: Default::default() });
    desired.listeners.insert(Uuid::now_v7(), listener);
    put(&mut desired, id, &record(&vault, id, "a.example"));
    let first = Plan::initial(Arc::clone(&vault)).next(&desired);
    let unchanged = first.next(&desired);
    assert!(Arc::ptr_eq(tls(&first), tls(&unchanged)) && tls(&first).problem.is_none());

    put(&mut desired, id, &record(&vault, id, "b.example"));
    let second = unchanged.next(&desired);
    assert_eq!(tls(&second).default.as_ref().unwrap().dns_names, ["b.example"]);
    let ticketer = |plan: &Plan| Arc::clone(&tls(plan).config.as_ref().unwrap().ticketer);
    assert!(Arc::ptr_eq(&ticketer(&first), &ticketer(&second)), "session tickets stay valid");

    put(&mut desired, id, &record(&examples::vault(), id, "c.example"));
    let third = second.next(&desired);
    assert_eq!(tls(&third).default.as_ref().unwrap().dns_names, ["b.example"]);
    let (gets_traffic, message) = tls(&third).problem.as_ref().unwrap();
    assert!(*gets_traffic && message.starts_with("certificate c.example: "), "{message}");

    let fresh = Plan::default().next(&desired);
    assert!(
        !tls(&fresh).problem.as_ref().unwrap().0,
        "a listener without a usable certificate gets no traffic"
    );

    desired.certificates.clear();
    let fourth = third.next(&desired);
    assert_eq!(tls(&fourth).default.as_ref().unwrap().dns_names, ["b.example"]);
    assert!(
        tls(&fourth).problem.as_ref().unwrap().0,
        "a deleted certificate is served while a listener uses it"
    );
}
