//! What is accepted, what is not, and what is left as it is.

use fiberlb_proto::v1::{HealthMonitorSpec, HealthMonitorType, MemberSpec};

use super::*;
use crate::{metadata::records::CheckRecord, plan::examples};

fn reach(is_operator: bool) -> Reach<'static> {
    static RESERVED: std::sync::LazyLock<Vec<Ports>> =
        std::sync::LazyLock::new(|| vec!["7000-7999".to_owned().try_into().unwrap()]);
    Reach { is_operator, reserved: &RESERVED }
}

/// Why this is refused.
fn refusal<T: fmt::Debug>(refused: Result<T, Invalid>) -> String {
    refused.unwrap_err().to_string()
}

#[test]
fn refusal_names_the_field_the_value_and_what_is_accepted() {
    let listener = |port| ListenerSpec { protocol_port: port, ..ListenerSpec::default() };
    let refused = refusal(super::listener(&listener(Some(70_000)), None, reach(true)));
    assert_eq!(refused, "protocol_port: 70000 is not accepted; accepted: 1 to 65535");
    let refused = super::listener(&listener(None), None, reach(true)).unwrap_err().within("listeners", 1);
    assert!(refused.to_string().starts_with("listeners[1].protocol_port: nothing"), "{refused}");
    let unknown = ListenerSpec { protocol: 77, ..listener(Some(80)) };
    assert!(refusal(super::listener(&unknown, None, reach(true))).starts_with("protocol: 77"));
    let long = LoadBalancerSpec { name: Some("x".repeat(300)), ..LoadBalancerSpec::default() };
    assert!(refusal(balancer(&long, None, reach(true))).starts_with("name: a string of 300 bytes"));
}

#[test]
fn update_changes_what_it_names_and_refuses_what_cannot_change() {
    let before = examples::listener(Uuid::now_v7(), 80, Some(Uuid::now_v7()));
    let spec = ListenerSpec { connection_limit: Some(5), protocol_port: Some(80), ..ListenerSpec::default() };
    let after = listener(&spec, Some(before.clone()), reach(false)).unwrap();
    assert_eq!(after, ListenerRecord { connections_max: 5, ..before.clone() });
    let moved = ListenerSpec { protocol_port: Some(81), ..ListenerSpec::default() };
    assert!(
        refusal(listener(&moved, Some(before), reach(false))).contains("accepted: 80; it cannot be changed")
    );
    let spec = LoadBalancerSpec { pools: vec![PoolSpec::default()], ..LoadBalancerSpec::default() };
    assert!(
        refusal(balancer(&spec, Some(examples::balancer()), reach(true))).starts_with("pools: a list of 1")
    );
    let moved = LoadBalancerSpec { vip_address: Some("10.0.0.9".to_owned()), ..LoadBalancerSpec::default() };
    assert!(
        refusal(balancer(&moved, Some(examples::balancer()), reach(true)))
            .starts_with("vip_address: \"10.0.0.9\"")
    );
}

#[test]
fn projects_do_not_reach_what_is_the_machines_own() {
    let port = ListenerSpec { protocol_port: Some(7203), ..ListenerSpec::default() };
    assert!(refusal(listener(&port, None, reach(false))).ends_with("the reserved ports 7000-7999"));
    listener(&port, None, reach(true)).unwrap();
    for address in ["127.0.0.1", "169.254.169.254", "::1", "::ffff:127.0.0.1", "fe80::1"] {
        let spec = MemberSpec {
            address: Some(address.to_owned()),
            protocol_port: Some(80),
            ..MemberSpec::default()
        };
        assert!(refusal(member(&spec, None, reach(false))).starts_with("address: "), "{address}");
        member(&spec, None, reach(true)).unwrap();
        let checked = MemberSpec {
            address: Some("10.0.0.5".to_owned()),
            monitor_address: Some(address.to_owned()),
            ..spec
        };
        assert!(refusal(member(&checked, None, reach(false))).starts_with("monitor_address: "), "{address}");
    }
}

#[test]
fn only_operators_give_a_load_balancer_an_address_of_its_own() {
    let at = |address: &str| LoadBalancerSpec { vip_address: Some(address.to_owned()), ..Default::default() };
    assert!(refusal(balancer(&at("10.0.0.9"), None, reach(false))).starts_with("vip_address: 10.0.0.9"));
    assert_eq!(balancer(&at(""), None, reach(false)).unwrap().address, None);
    let given = balancer(&at("10.0.0.9"), None, reach(true)).unwrap();
    assert_eq!(balancer(&at("10.0.0.9"), Some(given.clone()), reach(false)).unwrap(), given);
}

#[test]
fn name_is_never_taken_for_an_id() {
    let named = |name: String| PoolSpec { name: Some(name), ..PoolSpec::default() };
    let id = Uuid::now_v7();
    for name in [id.to_string(), id.simple().to_string()] {
        assert!(refusal(pool(&named(name), None)).starts_with("name: "));
    }
    assert_eq!(pool(&named("web".to_owned()), None).unwrap().name, "web");
}

#[test]
fn address_is_that_of_one_machine() {
    for wrong in ["", "web", "10.0.0.0/8", "0.0.0.0", "::", "224.0.0.1", "255.255.255.255", "10.0.0.5:80"] {
        let spec =
            MemberSpec { address: Some(wrong.to_owned()), protocol_port: Some(80), ..MemberSpec::default() };
        assert!(refusal(member(&spec, None, reach(true))).starts_with("address: "), "{wrong}");
    }
}

fn monitor(spec: HealthMonitorSpec, before: Option<PoolRecord>) -> Result<PoolRecord, Invalid> {
    pool(&PoolSpec { health_monitor: Some(spec), ..PoolSpec::default() }, before)
}

#[test]
fn monitor_is_made_changed_and_taken_away() {
    let of =
        |kind: HealthMonitorType| HealthMonitorSpec { r#type: kind.into(), ..HealthMonitorSpec::default() };
    let made =
        monitor(HealthMonitorSpec { delay_ms: Some(1_000), ..HealthMonitorSpec::default() }, None).unwrap();
    let record = made.monitor.clone().unwrap();
    assert_eq!((record.interval_ms, record.timeout_ms, record.check), (1_000, 1_000, CheckRecord::Tcp));
    let path = HealthMonitorSpec { url_path: Some("/health".to_owned()), ..of(HealthMonitorType::Http) };
    let changed = monitor(path, Some(made)).unwrap();
    let record = changed.monitor.clone().unwrap();
    assert_eq!((record.interval_ms, record.rise, record.fall), (1_000, 2, 3));
    let expected = CheckRecord::Http {
        method: "GET".to_owned(),
        path: "/health".to_owned(),
        codes: "200".to_owned(),
        host: None,
    };
    assert_eq!(record.check, expected);
    assert_eq!(monitor(of(HealthMonitorType::None), Some(changed)).unwrap().monitor, None);
}

#[test]
fn monitor_that_could_not_work_is_refused() {
    let usual = HealthMonitorSpec::default;
    let http = || HealthMonitorSpec { r#type: HealthMonitorType::Http.into(), ..usual() };
    let text = |text: &str| Some(text.to_owned());
    for (spec, field) in [
        (HealthMonitorSpec { delay_ms: Some(1), ..usual() }, "delay_ms"),
        (HealthMonitorSpec { timeout_ms: Some(6_000), ..usual() }, "timeout_ms"),
        (HealthMonitorSpec { max_retries: Some(0), ..usual() }, "max_retries"),
        (HealthMonitorSpec { url_path: text("/"), ..usual() }, "url_path"),
        (HealthMonitorSpec { r#type: 77, ..usual() }, "type"),
        (HealthMonitorSpec { url_path: text("/a b"), ..http() }, "url_path"),
        (HealthMonitorSpec { url_path: text("/\r\nX: 1"), ..http() }, "url_path"),
        (HealthMonitorSpec { domain_name: text("a\r\nX: 1"), ..http() }, "domain_name"),
        (HealthMonitorSpec { http_method: text("CONNECT"), ..http() }, "http_method"),
        (HealthMonitorSpec { expected_codes: text("ok"), ..http() }, "expected_codes"),
    ] {
        let refused = refusal(monitor(spec, None));
        assert!(refused.starts_with(&format!("{field}: ")), "{refused}");
    }
}
