//! Tests that updating a plan gives the same result as building it from nothing, and touches little.

use std::{net::Ipv4Addr, num::NonZeroU32};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use photon_records::DesiredState as _;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::{
    certificates::{self, DIGEST_BYTES, Vault},
    cidr::Cidr,
    desired_state::DesiredPool,
    host_names::HostNames,
    metadata::{
        acme::{AcmeRecord, OrderRecord},
        addresses::AddressPool,
        handling::{ActionRecord, PolicyRecord},
        keys,
        networks::GuestRecord,
        records::{CertificateRecord, ListenerTlsRecord, MemberRecord, Stamp},
    },
    plan::{Pool, examples},
};

const BALANCERS: [u128; 3] = [1, 2, 3];
const POOLS: [u128; 3] = [11, 12, 13];
const CERTIFICATES: [u128; 3] = [21, 22, 23];
const LISTENERS: [u128; 8] = [31, 32, 33, 34, 35, 36, 37, 38];
const PROJECTS: [&str; 2] = ["shop", "bank"];
const NAMES: [&str; 4] = ["a.one.example", "b.one.example", "*.one.example", "two.example"];
const FLOATING: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 9));
const MEMBER: SocketAddr = SocketAddr::new(FLOATING, 8080);

/// Edits a few resources at random, also in ways that the editor refuses.
struct Generator {
    random: StdRng,
    state: DesiredState,
    vault: Arc<Vault>,
}

impl Generator {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())]
    }

    fn id(&mut self, ids: &[u128]) -> Uuid {
        Uuid::from_u128(self.pick(ids))
    }

    fn flip(&mut self) -> bool {
        self.random.random()
    }

    fn usually(&mut self) -> bool {
        self.random.random_bool(0.85)
    }

    fn names(&mut self) -> Vec<String> {
        (0..self.pick(&[0, 1, 2])).map(|_| self.pick(&NAMES).to_owned()).collect()
    }

    fn edit(&mut self) {
        match self.random.random_range(0..10) {
            0 => self.edit_balancer(),
            1 | 2 => self.edit_pool(),
            3 => self.edit_certificate(),
            4 => self.edit_settings(),
            _ => self.edit_listener(),
        }
    }

    fn edit_balancer(&mut self) {
        let id = self.id(&BALANCERS);
        let record = BalancerRecord {
            address: (!self.usually()).then_some(FLOATING),
            is_enabled: self.usually(),
            dns_name: self.pick(&["", NAMES[0]]).to_owned(),
            ..examples::balancer()
        };
        let project = self.pick(&PROJECTS).to_owned();
        let exists = self.usually();
        set_entry(&mut self.state.balancers, id, exists.then_some(record));
        set_entry(&mut self.state.projects, id, exists.then_some(project));
    }

    fn edit_pool(&mut self) {
        let id = self.id(&POOLS);
        let mut record = examples::pool(self.id(&BALANCERS));
        record.tls.is_enabled = self.flip();
        record.tls.certificate = Some(self.id(&CERTIFICATES));
        let guest = GuestRecord {
            interface: NonZeroU32::MIN,
            subnet: id,
            port: self.flip().then_some(id),
            group: None,
        };
        let member =
            MemberRecord { is_restricted: true, guest: self.flip().then_some(guest), ..examples::member() };
        let pool = DesiredPool {
            record: Some(record),
            members: [(MEMBER, member)].into(),
            ..DesiredPool::default()
        };
        let pool = self.usually().then(|| Arc::new(pool));
        set_entry(&mut self.state.pools, id, pool);
    }

    /// Never deletes one, because only an updated plan keeps serving it then.
    fn edit_certificate(&mut self) {
        let id = self.id(&CERTIFICATES);
        let host = self.pick(&NAMES);
        let mut order = OrderRecord {
            listeners: (0..4).map(|_| self.id(&LISTENERS)).collect(),
            ..OrderRecord::default()
        };
        let answers = if self.flip() { &mut order.answers } else { &mut order.http_answers };
        answers.insert(host.to_owned(), URL_SAFE_NO_PAD.encode([7; DIGEST_BYTES]));
        let acme = AcmeRecord {
            hosts: self.names(),
            is_placeholder: self.flip(),
            order: self.usually().then_some(order),
            ..AcmeRecord::default()
        };
        let acme = self.flip().then_some(acme);
        let record = CertificateRecord { acme, ..certificates::examples::record(&self.vault, id, host) };
        let project = self.pick(&PROJECTS).to_owned();
        self.state.certificates.insert(id, Arc::new(record));
        self.state.projects.insert(id, project);
    }

    fn edit_listener(&mut self) {
        use ListenerProtocol::{Http, Prometheus, Tcp, Udp};
        let id = self.id(&LISTENERS);
        let mut record =
            examples::listener(self.id(&BALANCERS), self.pick(&[80, 443]), Some(self.id(&POOLS)));
        record.is_enabled = self.usually();
        record.protocol = self.pick(&[Http, Http, Http, Tcp, Udp, Prometheus]);
        record.certificates = self.flip().then(|| serving(self.id(&CERTIFICATES)));
        record.handling.host_names = self.names();
        record.handling.checks_owners = self.flip();
        record.handling.trusted_proxies.extend(self.usually().then(|| "10.0.0.0/8".parse::<Cidr>().unwrap()));
        let action = match self.flip() {
            true => ActionRecord::RedirectPrefix { prefix: "https://{host}".to_owned(), status: 308 },
            false => ActionRecord::RedirectToPool { pool: self.id(&POOLS) },
        };
        record.handling.policies.push(PolicyRecord {
            id,
            name: String::new(),
            description: String::new(),
            is_enabled: true,
            action,
            rules: Vec::new(),
            stamp: Stamp::default(),
            notes: Default::default(),
        });
        let record = self.usually().then_some(record);
        set_entry(&mut self.state.listeners, id, record);
    }

    fn edit_settings(&mut self) {
        let is_set = self.flip();
        let project = self.pick(&PROJECTS).to_owned();
        let member = keys::member("shop", self.id(&POOLS), MEMBER);
        let setting = self.random.random_range(0..5);
        let DesiredState { isolation, address_pools, .. } = &mut self.state;
        match setting {
            0 => isolation.grants = is_set.then(|| ("one.example".to_owned(), project)).into_iter().collect(),
            1 => isolation.connections_max = BTreeMap::from_iter(is_set.then_some((project, 7))),
            2 => {
                isolation.node_addresses =
                    BTreeMap::from_iter(is_set.then(|| ("n1".to_owned(), [FLOATING].into())))
            }
            3 => {
                address_pools.pools = BTreeMap::from_iter(is_set.then(|| ("lan".to_owned(), address_pool())))
            }
            _ if is_set => _ = self.state.put(&member, b"unreadable"),
            _ => _ = self.state.remove(&member),
        }
    }
}

fn address_pool() -> AddressPool {
    AddressPool {
        interface: "eth0".to_owned(),
        machines: vec!["n1".to_owned()],
        ..AddressPool::new(FLOATING, FLOATING)
    }
}

fn serving(certificate: Uuid) -> ListenerTlsRecord {
    ListenerTlsRecord { default: certificate, by_host: Vec::new(), tls: Default::default() }
}

fn describe_pool(pool: &Pool) -> String {
    let Pool { id, source, blocked, tenant, outdated, .. } = pool;
    format!("pool {id} {source:?} {blocked:?} {tenant:?} {}", outdated.len())
}

fn describe_listener(plan: &Plan, listener: &Listener) -> String {
    let Listener { id, tenant, pool, tls, handling, is_tcp, .. } = listener;
    let is_current = |pool: &Arc<Pool>| (pool.id, plan.pools.get(&pool.id) == Some(pool));
    let pools: Vec<_> = pool.iter().chain(&handling.pools).map(is_current).collect();
    let tls = tls.as_ref().map(|tls| {
        (&tls.problem, Vec::from_iter(tls.challenged_hosts()), NAMES.map(|name| tls.can_serve(tls, name)))
    });
    format!(
        "{id} {tenant:?} {is_tcp} {pools:?} {tls:?} {:?} {:?}",
        handling.challenges, handling.https_listener
    )
}

fn describe(plan: &Plan) -> Vec<String> {
    let mut lines = vec![
        format!("{:?}", plan.index),
        format!("{:?}", plan.host_names),
        format!("{:?} {:?}", plan.addresses, plan.tenants),
        format!("{:?}", Vec::from_iter(plan.listener_ids())),
        format!("{:?}", CERTIFICATES.map(|id| plan.certificates.subject_names(Uuid::from_u128(id)))),
    ];
    lines.extend(plan.pools.values().map(|pool| describe_pool(pool)));
    let sites = plan.sites.iter().map(|((address, _), listener)| (address, listener));
    for (address, listener) in sites.chain(&plan.listeners).chain(&plan.udp_listeners) {
        lines.push(format!("{address} {}", describe_listener(plan, listener)));
    }
    for (address, router) in &plan.routers {
        let routes = NAMES.map(|name| {
            [router.select(name), router.select_challenge(name), router.select_http_challenge(name)]
        });
        let projects = Vec::from_iter(plan.projects_at(*address));
        lines.push(format!(
            "{address} {routes:?} {projects:?} {} {}",
            router.inspects, router.has_plaintext_sites
        ));
    }
    lines
}

#[test]
fn updated_plan_equals_fresh_plan() {
    let vault = Arc::new(certificates::examples::vault());
    let initial = Plan::initial(Arc::clone(&vault));
    for seed in 0..photon_testkit::cases(6, 100) {
        let random = StdRng::seed_from_u64(seed);
        let mut generator = Generator { random, state: DesiredState::default(), vault: Arc::clone(&vault) };
        let mut plan = initial.clone();
        for step in 0..200 {
            (0..generator.pick(&[1, 1, 3])).for_each(|_| generator.edit());

            plan = plan.next(&generator.state);

            let updated = describe(&plan);
            let fresh = describe(&initial.next(&generator.state));
            for line in 0..updated.len().max(fresh.len()) {
                assert_eq!(updated.get(line), fresh.get(line), "seed {seed}, step {step}");
            }
        }
    }
}

#[test]
fn search_of_changed_names_finds_first_conflict() {
    let vault = Arc::new(certificates::examples::vault());
    for seed in 0..photon_testkit::cases(40, 1_000) {
        let random = StdRng::seed_from_u64(seed);
        let mut generator = Generator { random, state: DesiredState::default(), vault: Arc::clone(&vault) };
        let mut checked = HostNames::default();
        for step in 0..100 {
            generator.edit();
            let names = HostNames::collect(&generator.state, &|_| Vec::new());

            let found = names.find_conflict(&checked);

            let expected = names.uses().find(|(name, user)| names.conflict(&user.project, name).is_some());
            assert_eq!(found.as_deref(), expected.map(|(name, _)| name), "seed {seed}, step {step}");
            if found.is_none() {
                checked = names;
            }
        }
    }
}

/// The sites share their project, address, port and certificate.
#[test]
fn adding_or_deleting_site_rebuilds_only_that_site() {
    let vault = Arc::new(certificates::examples::vault());
    let certificate = Uuid::now_v7();
    let mut state = DesiredState::default();
    let record = certificates::examples::record(&vault, certificate, "*.one.example");
    state.certificates.insert(certificate, Arc::new(record));
    state.address_pools.pools.insert("lan".to_owned(), address_pool());
    let mut plan = Plan::initial(vault);
    for number in 0..40 {
        let [balancer, pool, listener] = [(); 3].map(|()| Uuid::now_v7());
        let mut record = examples::listener(balancer, 443, Some(pool));
        record.handling.host_names = vec![format!("s{number}.one.example")];
        record.certificates = Some(serving(certificate));
        state.listeners.insert(listener, record);
        state.balancers.insert(balancer, BalancerRecord { address: Some(FLOATING), ..examples::balancer() });
        state.projects.insert(balancer, "shop".to_owned());
        let record = Some(examples::pool(balancer));
        state.pools.insert(pool, Arc::new(DesiredPool { record, ..DesiredPool::default() }));

        let (next, added) = plan.next_with_stale(&state);
        let (_, deleted) = next.next_with_stale(&plan.source);

        let mut expected = Ids::from([balancer, pool, listener]);
        expected.extend((number == 0).then_some(certificate));
        assert_eq!(added, expected);
        assert_eq!(deleted, expected);
        plan = next;
    }
}
