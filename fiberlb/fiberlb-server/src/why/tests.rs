//! Tests of the pure steps. Scenario `why_names_each_break_of_the_shop` covers the probe and other services.

use std::sync::Arc;

use super::*;
use crate::{
    certificates::{self, read_chain},
    desired_state::DesiredState,
    editor::Stored,
    metadata::{
        access::AccessRuleRecord,
        records::{ListenerRecord, ListenerTlsRecord, MemberRecord, NodeRecord},
        tls::ClientTlsRecord,
    },
    plan::examples,
    status::PoolTree,
};

const MEMBER: Scope<'static> = Scope { project: Some("shop"), is_member: true };
const NODE: &str = "192.0.2.1";

fn url(text: &str) -> Url {
    Url::parse(text).unwrap()
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn nodes() -> NodeRecords {
    [("n1".to_owned(), NodeRecord { public_address: Some(ip(NODE)), ..NodeRecord::default() })].into()
}

/// Adds a load balancer with the listener `web` on port 80.
fn add_listener<'a>(state: &'a mut DesiredState, project: &str, hosts: &[&str]) -> &'a mut ListenerRecord {
    let balancer = Uuid::now_v7();
    state.balancers.insert(balancer, examples::balancer());
    state.projects.insert(balancer, project.to_owned());
    let mut listener = examples::listener(balancer, 80, None);
    listener.name = "web".to_owned();
    listener.handling.host_names = hosts.iter().copied().map(str::to_owned).collect();
    state.listeners.entry(Uuid::now_v7()).or_insert(listener)
}

fn shop_plan(edit: impl FnOnce(&mut ListenerRecord)) -> Plan {
    let mut state = DesiredState::default();
    edit(add_listener(&mut state, "shop", &["shop.example"]));
    Plan::default().next(&state)
}

fn select<'a>(plan: &'a Plan, host: &str) -> Result<Site<'a>, Step> {
    let url = url(&format!("http://{host}"));
    listener::select(
        plan,
        MEMBER.candidates(plan, &url),
        MEMBER,
        &url,
        &Resolution::given(ip(NODE)),
        &nodes(),
    )
}

#[test]
fn urls_are_normalized() {
    for (text, expected) in [
        (" HTTPS://Shop.Example.:443/Cart?a=1#top", "https://shop.example/Cart?a=1"),
        ("shop.example?next=http://a@b", "shop.example/?next=http://a@b"),
        ("shop.example:8080", "shop.example:8080/"),
        ("http://[2001:DB8::1]:81", "http://[2001:db8::1]:81/"),
        ("2001:db8::1", "[2001:db8::1]/"),
        ("http://[::ffff:192.0.2.1]", "http://192.0.2.1/"),
        ("tcp://db.example:443", "tcp://db.example:443"),
        ("B\u{dc}cher.example/\u{fc}%20", "xn--bcher-kva.example/%C3%BC%20"),
        ("\u{4f8b}\u{3048}\u{3002}\u{30c6}\u{30b9}\u{30c8}", "xn--r8jz45g.xn--zckzah/"),
        ("a.example/ b\r\nHost: c", "a.example/%20b%0D%0AHost:%20c"),
    ] {
        assert_eq!(url(text).to_string(), expected);
    }
}

#[test]
fn malformed_urls_are_refused() {
    let long = format!("a/{}", "b".repeat(2_047));
    for text in
        ["", "http://", "ftp://a", "a:0", "a:65536", "a b", "a..", "*.a", "[::1", "u:p@a", "tcp://a", &long]
    {
        assert!(Url::parse(text).is_err(), "{text}");
    }
}

#[test]
fn exact_name_precedes_wildcard() {
    let mut state = DesiredState::default();
    add_listener(&mut state, "shop", &["a.shop.example"]);
    add_listener(&mut state, "shop", &["*.shop.example"]);
    let plan = Plan::default().next(&state);

    for (host, expected) in [("a.shop.example", "a.shop.example"), ("b.shop.example", "*.shop.example")] {
        let site = select(&plan, host).unwrap();
        assert_eq!(site.record.handling.host_names, [expected]);
        assert_eq!(site.listener_name(), site.id.to_string(), "the name is ambiguous");
    }
}

#[test]
fn foreign_site_looks_like_none() {
    for own_hosts in [&["shop.example"][..], &[]] {
        let [present, absent] = ["blog.example", "other.example"].map(|foreign_host| {
            let mut state = DesiredState::default();
            add_listener(&mut state, "shop", own_hosts);
            add_listener(&mut state, "blog", &[foreign_host]);
            select(&Plan::default().next(&state), "blog.example").unwrap_err()
        });
        assert_eq!(present, absent);
    }
}

#[test]
fn probe_goes_only_to_bound_listener() {
    let plan = shop_plan(|_| {});
    let site = select(&plan, "shop.example").unwrap();
    let mut nodes = nodes();

    let (step, mut endpoints) = address::check(&site, &Resolution::given(ip("198.51.100.7")), &nodes);

    assert_eq!(step.outcome, Outcome::Broken);
    assert_eq!(address::probe_destination(&site, &endpoints, "n1", &nodes), None);
    endpoints[0].is_bound = true;
    for local in ["n1", "n2"] {
        assert_eq!(address::probe_destination(&site, &endpoints, local, &nodes), Some((ip(NODE), 80).into()));
    }
    nodes.get_mut("n1").unwrap().is_partial = true;
    assert_eq!(address::probe_destination(&site, &endpoints, "n1", &nodes), None);
}

#[test]
fn refusing_rule_is_named_and_not_bypassed() {
    let rule = |name: &str| AccessRuleRecord {
        name: name.to_owned(),
        paths: vec![format!("/{name}")],
        allowed_cidrs: vec!["10.0.0.0/8".parse().unwrap()],
        ..AccessRuleRecord::default()
    };
    let plan = shop_plan(|listener| listener.handling.access_rules = vec![rule("staff"), rule("admin")]);
    let site = select(&plan, "shop.example").unwrap();
    let url = url("http://shop.example/x/../%61dmin");
    let listener = listener::running(&site, &url).unwrap();

    let refusal = access::route(&site, listener, &url, ip("198.51.100.7")).unwrap_err();
    let route = access::route(&site, listener, &url, ip("10.0.0.7")).unwrap();

    assert_eq!(refusal.fix.join(" "), "lb access update web admin --allow 10.0.0.0/8,198.51.100.7");
    assert!(access::probe_obstacle(&site, listener, &url, &route, ip(NODE)).is_some());
    assert!(access::probe_obstacle(&site, listener, &url, &route, ip("10.0.0.1")).is_none());
}

#[test]
fn certificate_needs_name_and_dates() {
    let id = Uuid::now_v7();
    let record = certificates::examples::record(&certificates::examples::vault(), id, "shop.example");
    let leaf = read_chain(&record.chain).remove(0);
    let served = ListenerTlsRecord { default: id, by_host: Vec::new(), tls: ClientTlsRecord::default() };
    let mut plan = shop_plan(|listener| listener.certificates = Some(served));
    plan.source.certificates.insert(id, Arc::new(record));
    let site = select(&plan, "shop.example").unwrap();

    for (host, now_unix_ms, outcome, text) in [
        ("shop.example", 1_800_000_000_000, Outcome::Ok, "until"),
        ("www.shop.example", 1_800_000_000_000, Outcome::Broken, "but not www"),
        ("shop.example", u64::MAX, Outcome::Broken, "expired"),
        ("shop.example", 0, Outcome::Broken, "not valid yet"),
    ] {
        let step = certificate::check(&site, &url(host), &leaf, now_unix_ms);
        assert!(step.outcome == outcome && step.message.contains(text), "{step:?}");
    }
}

fn tree(members: Vec<(std::net::SocketAddr, Version, MemberRecord)>) -> Tree {
    fn stored<E>(record: E) -> Stored<E> {
        Stored { project: "shop".to_owned(), id: Uuid::nil(), version: Version::ABSENT, record }
    }
    Tree {
        balancer: stored(examples::balancer()),
        listeners: vec![stored(examples::listener(Uuid::nil(), 80, Some(Uuid::nil())))],
        pools: vec![PoolTree { pool: stored(examples::pool(Uuid::nil())), members }],
    }
}

#[test]
fn broken_member_is_named() {
    let plan = shop_plan(|_| {});
    let site = select(&plan, "shop.example").unwrap();
    let (placeholder, member) = examples::broken_member();
    let tree = tree(vec![(placeholder, Version::ABSENT, member)]);

    let steps = members::check(&site, &members::backends(&tree, &[Uuid::nil()], &nodes()), false);

    let [Step { outcome: Outcome::Broken, message, .. }] = &steps[..] else { panic!("{steps:?}") };
    assert!(message.contains("instance:web:80 is broken: instance web has been deleted"), "{message}");
}

#[test]
fn break_is_at_the_cause_of_failing_members() {
    let plan = shop_plan(|_| {});
    let site = select(&plan, "shop.example").unwrap();
    let members = vec![("10.0.0.5:80".parse().unwrap(), Version::ABSENT, examples::member()); 2];
    let tree = tree(members);
    let mut backends = members::backends(&tree, &[Uuid::nil()], &nodes());
    let breaks = |backends: &[Backend<'_>], has_responded| -> Vec<Layer> {
        let steps = members::check(&site, backends, has_responded).into_iter();
        steps.filter(|step| step.outcome == Outcome::Broken).map(|step| step.layer).collect()
    };

    backends[0].failure = Some("down".to_owned());
    assert_eq!(breaks(&backends, false), []);
    backends[1].failure = Some("down".to_owned());
    assert_eq!(breaks(&backends, false), [Layer::Member]);
    backends[0].network = Some(Layer::SecurityGroup.broken("not attached"));
    assert_eq!(breaks(&backends, false), [Layer::SecurityGroup]);
    backends[0].instance = Some(Layer::Instance.broken("off"));
    assert_eq!(breaks(&backends, false), [Layer::Instance]);
    assert_eq!(breaks(&backends, true), []);
}

#[test]
fn unknown_step_counts_only_before_the_pool() {
    for (layer, is_served) in [(Layer::Dns, false), (Layer::Instance, true)] {
        let mut trace = Trace::default();
        trace.push(layer.unknown("down"));
        trace.push(Layer::Response.ok("200"));
        assert_eq!(trace.into_response(&url("a"), str::to_owned).is_served, is_served);
    }
}
