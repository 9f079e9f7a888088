//! How a site's changes reach its listeners.

use super::*;

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|&name| name.to_owned()).collect()
}

fn rule(name: &str, hosts: &[&str]) -> AccessRuleRecord {
    AccessRuleRecord { name: name.to_owned(), hosts: names(hosts), ..AccessRuleRecord::default() }
}

fn listener(host_names: &[&str], rules: &[&str]) -> ListenerRecord {
    let spec = ListenerSpec { protocol_port: Some(80), ..ListenerSpec::default() };
    let mut record =
        spec::listener(&spec, None, spec::Privileges { is_operator: true, reserved_ports: &[] }).unwrap();
    record.handling.host_names = names(host_names);
    record.handling.access_rules = rules.iter().map(|name| rule(name, &[])).collect();
    record
}

fn site(host_names: &[&str], rules: &[&str]) -> SiteRecord {
    let access_rules = rules.iter().map(|name| rule(name, &[])).collect();
    SiteRecord { host_names: names(host_names), access_rules, ..SiteRecord::default() }
}

#[test]
fn listener_keeps_its_own_names_and_rules() {
    let before = site(&["a.example"], &["office"]);
    let after = site(&["a.example", "b.example"], &["login"]);
    for (own_names, expected_names) in [
        (&["a.example"][..], &["a.example", "b.example"][..]),
        (&["own.example"], &["own.example"]),
        (&[], &[]),
    ] {
        let mut record = listener(own_names, &["office", "own"]);
        follow_site(&before, &after, &mut record);
        assert_eq!(record, listener(expected_names, &["own", "login"]));
    }
}

#[test]
fn site_has_only_the_rules_of_all_listeners() {
    let mut listeners = [listener(&[], &["office", "login", "own"]), listener(&[], &["login", "office"])];
    listeners[1].handling.access_rules[0].hosts = names(&["a.example"]);
    assert_eq!(common_rules(listeners.iter()), [rule("office", &[])]);
}

#[test]
fn rule_must_name_a_served_host() {
    let served = names(&["a.example", "*.b.example"]);
    for (host, is_served) in [
        ("a.example", true),
        ("www.b.example", true),
        ("*.example", true),
        ("b.example", false),
        ("aa.example", false),
    ] {
        assert_eq!(ensure_hosts_served(&rule("office", &[host]), &served).is_ok(), is_served, "{host}");
        assert!(ensure_hosts_served(&rule("office", &[host]), &[]).is_ok());
    }
}

#[test]
fn listener_follows_only_the_settings_that_it_shared() {
    let mut record = listener(&[], &[]);
    let shared = SiteSettings::of(&record);
    let changed = SiteSettings { access_log: true, member_data_timeout_ms: 9_000, ..shared.clone() };
    let before = SiteRecord { settings: Some(shared), ..SiteRecord::default() };
    let after = SiteRecord { settings: Some(changed), ..SiteRecord::default() };
    record.member_data_timeout_ms = 1_000;

    follow_site(&before, &after, &mut record);

    assert!(record.handling.access_log);
    assert_eq!(record.member_data_timeout_ms, 1_000);
}

#[test]
fn site_takes_only_the_settings_of_all_listeners() {
    let stored = SiteSettings::of(&listener(&[], &[]));
    let logging = SiteSettings { access_log: true, ..stored.clone() };
    let compressing = SiteSettings { compresses: true, ..logging.clone() };

    assert_eq!(stored.with_common(&[compressing.clone(), logging.clone(), compressing]), logging);
}
