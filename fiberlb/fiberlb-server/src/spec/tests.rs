//! Tests of validation, and of merging specs into existing records.

use fiberlb_proto::v1::{HealthMonitorSpec, HealthMonitorType, MemberSpec};

use super::*;
use crate::{metadata::records::CheckRecord, plan::examples};

fn privileges(is_operator: bool) -> Privileges<'static> {
    static RESERVED: std::sync::LazyLock<Vec<Ports>> =
        std::sync::LazyLock::new(|| vec!["7000-7999".to_owned().try_into().unwrap()]);
    Privileges { is_operator, reserved_ports: &RESERVED }
}

fn error_text<T: fmt::Debug>(result: Result<T, InvalidField>) -> String {
    result.unwrap_err().to_string()
}

#[test]
fn error_names_field_value_and_accepted_values() {
    let listener = |port| ListenerSpec { protocol_port: port, ..ListenerSpec::default() };
    let error = error_text(super::listener(&listener(Some(70_000)), None, privileges(true)));
    assert_eq!(error, "protocol_port: 70000 is not accepted; accepted: 1 to 65535");
    let error = super::listener(&listener(None), None, privileges(true)).unwrap_err().in_list("listeners", 1);
    assert!(error.to_string().starts_with("listeners[1].protocol_port: nothing"), "{error}");
    let unknown = ListenerSpec { protocol: 77, ..listener(Some(80)) };
    assert!(error_text(super::listener(&unknown, None, privileges(true))).starts_with("protocol: 77"));
    let long = LoadBalancerSpec { name: Some("x".repeat(300)), ..LoadBalancerSpec::default() };
    assert!(error_text(balancer(&long, None, privileges(true))).starts_with("name: a string of 300 bytes"));
}

#[test]
fn update_merges_fields_and_rejects_immutable_ones() {
    let before = examples::listener(Uuid::now_v7(), 80, Some(Uuid::now_v7()));
    let spec = ListenerSpec { connection_limit: Some(5), protocol_port: Some(80), ..ListenerSpec::default() };
    let after = listener(&spec, Some(before.clone()), privileges(false)).unwrap();
    assert_eq!(after, ListenerRecord { connections_max: 5, ..before.clone() });
    let moved = ListenerSpec { protocol_port: Some(81), ..ListenerSpec::default() };
    assert!(
        error_text(listener(&moved, Some(before), privileges(false)))
            .contains("accepted: 80; it cannot be changed")
    );
    let spec = LoadBalancerSpec { pools: vec![PoolSpec::default()], ..LoadBalancerSpec::default() };
    assert!(
        error_text(balancer(&spec, Some(examples::balancer()), privileges(true)))
            .starts_with("pools: a list of 1")
    );
    let moved = LoadBalancerSpec { vip_address: Some("10.0.0.9".to_owned()), ..LoadBalancerSpec::default() };
    assert!(
        error_text(balancer(&moved, Some(examples::balancer()), privileges(true)))
            .starts_with("vip_address: \"10.0.0.9\"")
    );
}

#[test]
fn reserved_ports_and_local_addresses_require_operator() {
    let port = ListenerSpec { protocol_port: Some(7203), ..ListenerSpec::default() };
    assert!(error_text(listener(&port, None, privileges(false))).ends_with("the reserved ports 7000-7999"));
    listener(&port, None, privileges(true)).unwrap();
    for address in ["127.0.0.1", "169.254.169.254", "::1", "::ffff:127.0.0.1", "fe80::1"] {
        let spec = MemberSpec {
            address: Some(address.to_owned()),
            protocol_port: Some(80),
            ..MemberSpec::default()
        };
        assert!(error_text(member(&spec, None, privileges(false))).starts_with("address: "), "{address}");
        member(&spec, None, privileges(true)).unwrap();
        let monitored = MemberSpec {
            address: Some("10.0.0.5".to_owned()),
            monitor_address: Some(address.to_owned()),
            ..spec
        };
        assert!(
            error_text(member(&monitored, None, privileges(false))).starts_with("monitor_address: "),
            "{address}"
        );
    }
}

#[test]
fn choosing_vip_requires_operator() {
    let with_vip =
        |address: &str| LoadBalancerSpec { vip_address: Some(address.to_owned()), ..Default::default() };
    assert!(
        error_text(balancer(&with_vip("10.0.0.9"), None, privileges(false)))
            .starts_with("vip_address: 10.0.0.9")
    );
    assert_eq!(balancer(&with_vip(""), None, privileges(false)).unwrap().address, None);
    let record = balancer(&with_vip("10.0.0.9"), None, privileges(true)).unwrap();
    assert_eq!(balancer(&with_vip("10.0.0.9"), Some(record.clone()), privileges(false)).unwrap(), record);
}

#[test]
fn uuid_is_rejected_as_name() {
    let named = |name: String| PoolSpec { name: Some(name), ..PoolSpec::default() };
    let id = Uuid::now_v7();
    for name in [id.to_string(), id.simple().to_string()] {
        assert!(error_text(pool(&named(name), None)).starts_with("name: "));
    }
    assert_eq!(pool(&named("web".to_owned()), None).unwrap().name, "web");
}

#[test]
fn member_address_must_be_unicast_ip() {
    for invalid in ["", "web", "10.0.0.0/8", "0.0.0.0", "::", "224.0.0.1", "255.255.255.255", "10.0.0.5:80"] {
        let spec = MemberSpec {
            address: Some(invalid.to_owned()),
            protocol_port: Some(80),
            ..MemberSpec::default()
        };
        assert!(error_text(member(&spec, None, privileges(true))).starts_with("address: "), "{invalid}");
    }
}

fn monitor(spec: HealthMonitorSpec, before: Option<PoolRecord>) -> Result<PoolRecord, InvalidField> {
    pool(&PoolSpec { health_monitor: Some(spec), ..PoolSpec::default() }, before)
}

#[test]
fn monitor_is_created_updated_and_removed() {
    let of_type =
        |kind: HealthMonitorType| HealthMonitorSpec { r#type: kind.into(), ..HealthMonitorSpec::default() };
    let created =
        monitor(HealthMonitorSpec { delay_ms: Some(1_000), ..HealthMonitorSpec::default() }, None).unwrap();
    let record = created.monitor.clone().unwrap();
    assert_eq!((record.interval_ms, record.timeout_ms, record.check), (1_000, 1_000, CheckRecord::Tcp));
    let path = HealthMonitorSpec { url_path: Some("/health".to_owned()), ..of_type(HealthMonitorType::Http) };
    let updated = monitor(path, Some(created)).unwrap();
    let record = updated.monitor.clone().unwrap();
    assert_eq!((record.interval_ms, record.rise, record.fall), (1_000, 2, 3));
    let expected = CheckRecord::Http {
        method: "GET".to_owned(),
        path: "/health".to_owned(),
        codes: "200".to_owned(),
        host: None,
    };
    assert_eq!(record.check, expected);
    assert_eq!(monitor(of_type(HealthMonitorType::None), Some(updated)).unwrap().monitor, None);
}

#[test]
fn invalid_monitor_error_names_the_field() {
    let defaults = HealthMonitorSpec::default;
    let http = || HealthMonitorSpec { r#type: HealthMonitorType::Http.into(), ..defaults() };
    let text = |text: &str| Some(text.to_owned());
    for (spec, field) in [
        (HealthMonitorSpec { delay_ms: Some(1), ..defaults() }, "delay_ms"),
        (HealthMonitorSpec { timeout_ms: Some(6_000), ..defaults() }, "timeout_ms"),
        (HealthMonitorSpec { max_retries: Some(0), ..defaults() }, "max_retries"),
        (HealthMonitorSpec { url_path: text("/"), ..defaults() }, "url_path"),
        (HealthMonitorSpec { r#type: 77, ..defaults() }, "type"),
        (HealthMonitorSpec { url_path: text("/a b"), ..http() }, "url_path"),
        (HealthMonitorSpec { url_path: text("/\r\nX: 1"), ..http() }, "url_path"),
        (HealthMonitorSpec { domain_name: text("a\r\nX: 1"), ..http() }, "domain_name"),
        (HealthMonitorSpec { http_method: text("CONNECT"), ..http() }, "http_method"),
        (HealthMonitorSpec { expected_codes: text("ok"), ..http() }, "expected_codes"),
    ] {
        let error = error_text(monitor(spec, None));
        assert!(error.starts_with(&format!("{field}: ")), "{error}");
    }
}

#[test]
fn shorter_interval_shortens_the_check_timeout() {
    let spec = |delay_ms| PoolSpec {
        health_monitor: Some(HealthMonitorSpec { delay_ms, ..HealthMonitorSpec::default() }),
        ..PoolSpec::default()
    };
    let created = pool(&spec(None), None).unwrap();
    let monitor = pool(&spec(Some(500)), Some(created)).unwrap().monitor.unwrap();
    assert_eq!(monitor.timeout_ms, 500);
}
