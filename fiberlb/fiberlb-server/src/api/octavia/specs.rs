//! Converts Octavia requests to the specs of the gRPC API. What is accepted is decided by [`crate::spec`].

mod clients;
mod policies;
mod tls;

use fiberlb_proto::v1::{
    CertificateNames, Cidrs, HealthMonitorSpec, ListenerSpec, LoadBalancerSpec, MemberSpec, Note, Notes,
    PoolSpec,
};
use serde_json::{Value, json};

use self::clients::Inserted;
pub(super) use self::{
    clients::INSERTED,
    policies::{policy, rule},
};
use super::{
    enums::{self, ALGORITHM, LISTENER_PROTOCOL, MONITOR_TYPE, PASSED_TLS, POOL_PROTOCOL, PROVIDER},
    fault::Fault,
    fields::Fields,
    secrets::referred,
};

/// Fields of load balancers that only note where they are.
const NETWORK_NOTES: [&str; 3] = ["vip_network_id", "vip_port_id", "vip_subnet_id"];
const TLS: &str = "default_tls_container_ref";
const SNI: &str = "sni_container_refs";
/// The address that stands for all addresses of all machines.
pub(super) const EVERYWHERE: &str = "0.0.0.0";

/// A load balancer with all that is created with it.
pub(super) fn balancer(mut fields: Fields) -> Result<LoadBalancerSpec, Fault> {
    if let Some(other) = fields.said("provider")?.filter(|name| name != PROVIDER) {
        return Err(Fault::invalid(format!("Provider '{other}' is not enabled.")));
    }
    let mut pools = fields.list("pools", "pool")?;
    let mut listeners = Vec::new();
    for mut listener in fields.list("listeners", "listener")? {
        let pool = listener.take("default_pool").filter(|pool| !pool.is_null());
        let pool = pool.map(|pool| named_pool(pool, &mut pools)).transpose()?;
        let mut policies = Vec::new();
        for mut policy in listener.list("l7policies", "l7policy")? {
            if let Some(pool) = policy.take("redirect_pool").filter(|pool| !pool.is_null()) {
                policy.set("redirect_pool_id", named_pool(pool, &mut pools)?);
            }
            policies.push(self::policy(policy, true)?);
        }
        let spec = self::listener(&mut listener, true)?;
        listener.end()?;
        listeners.push(ListenerSpec { default_pool: pool.or(spec.default_pool), policies, ..spec });
    }
    let spec = LoadBalancerSpec {
        name: fields.text("name")?,
        description: fields.text("description")?,
        admin_state_up: fields.flag("admin_state_up")?,
        vip_address: fields
            .text("vip_address")?
            .map(|address| if address == EVERYWHERE { String::new() } else { address }),
        listeners,
        pools: pools.into_iter().map(whole_pool).collect::<Result<_, _>>()?,
        ..LoadBalancerSpec::default()
    };
    let spec = LoadBalancerSpec { notes: fields.notes(&NETWORK_NOTES)?, ..spec };
    fields.end().map(|()| spec)
}

/// The name of the pool that a new listener or policy has. If there is more than a name, it is one more pool to be created.
fn named_pool(pool: Value, pools: &mut Vec<Fields>) -> Result<String, Fault> {
    let name = pool["name"].as_str().unwrap_or_default().to_owned();
    if name.is_empty() {
        return Err(Fault::invalid("Pools must be named when creating a fully populated loadbalancer."));
    }
    if pool.as_object().is_some_and(|fields| fields.contains_key("protocol")) {
        pools.push(Fields::new("pool", pool)?);
    }
    Ok(name)
}

/// A listener. Its load balancer is somewhere else.
pub(super) fn listener(fields: &mut Fields, is_new: bool) -> Result<ListenerSpec, Fault> {
    let limit = fields.number::<i64>("connection_limit", -1)?;
    // -1 is any number, for which 0 stands here.
    let limit = limit.map(|limit| if limit == -1 { Ok(0) } else { u32::try_from(limit) }).transpose();
    let limit =
        limit.map_err(|_negative| Fault::value("connection_limit", "", "It has to be -1 or more."))?;
    let protocol = if is_new { Some(fields.needed("protocol")?) } else { fields.said("protocol")? };
    let policies = if is_new { fields.list("l7policies", "l7policy")? } else { Vec::new() };
    let spec = ListenerSpec {
        name: fields.text("name")?,
        description: fields.text("description")?,
        admin_state_up: fields.flag("admin_state_up")?,
        protocol: protocol
            .as_deref()
            .map(|word| LISTENER_PROTOCOL.read(word))
            .transpose()?
            .unwrap_or_default(),
        protocol_port: fields.number("protocol_port", 0)?,
        default_pool: fields.text("default_pool_id")?,
        connection_limit: limit,
        timeout_client_data_ms: fields.number("timeout_client_data", 50_000)?,
        timeout_member_connect_ms: fields.number("timeout_member_connect", 5_000)?,
        timeout_member_data_ms: fields.number("timeout_member_data", 50_000)?,
        default_certificate: fields.text(TLS)?.map(|reference| certificate(TLS, &reference)).transpose()?,
        sni_certificates: fields.texts(SNI)?.map(by_host).transpose()?,
        allowed_cidrs: fields.texts("allowed_cidrs")?.map(|cidrs| Cidrs { cidrs }),
        policies: policies.into_iter().map(|fields| policy(fields, true)).collect::<Result<_, _>>()?,
        ..ListenerSpec::default()
    };
    let inserted = clients::inserted(fields, is_new)?;
    let mut notes = passed_tls(fields.notes(&["timeout_tcp_inspect"])?, protocol.as_deref());
    let (insert_headers, of_certificates) = match inserted {
        Some(Inserted { headers, of_certificates, note }) => {
            notes.get_or_insert_default().others.push(note);
            (Some(headers), Some(of_certificates))
        }
        None => (None, None),
    };
    let tls = Some(tls::listener(fields, of_certificates)?);
    Ok(ListenerSpec { notes, insert_headers, tls, ..spec })
}

/// Notes a protocol that is shown as another one otherwise.
fn passed_tls(mut notes: Option<Notes>, protocol: Option<&str>) -> Option<Notes> {
    if protocol == Some(PASSED_TLS) {
        let note = Note { name: "protocol".to_owned(), value: PASSED_TLS.to_owned() };
        notes.get_or_insert_default().others.push(note);
    }
    notes
}

/// The id of the certificate behind a reference; an empty one stands for none.
fn certificate(field: &str, reference: &str) -> Result<String, Fault> {
    match reference {
        "" => Ok(String::new()),
        reference => Ok(referred(field, reference)?.to_string()),
    }
}

fn by_host(references: Vec<String>) -> Result<CertificateNames, Fault> {
    let certificates = references.iter().map(|reference| certificate(SNI, reference));
    Ok(CertificateNames { certificates: certificates.collect::<Result<_, _>>()? })
}

/// A pool with its members and its monitor, as it is created together with others.
fn whole_pool(mut fields: Fields) -> Result<PoolSpec, Fault> {
    let spec = pool(&mut fields, true)?;
    fields.end().map(|()| spec)
}

/// A pool. Its load balancer is somewhere else.
pub(super) fn pool(fields: &mut Fields, is_new: bool) -> Result<PoolSpec, Fault> {
    let mut word = |name| if is_new { fields.needed(name).map(Some) } else { fields.said(name) };
    let (protocol, algorithm) = (word("protocol")?, word("lb_algorithm")?);
    let monitor = fields.take("healthmonitor").filter(|monitor| !monitor.is_null());
    let monitor = monitor.map(|monitor| {
        let mut fields = Fields::new("healthmonitor", monitor)?;
        let spec = self::monitor(&mut fields, true)?;
        fields.end().map(|()| spec)
    });
    let members = fields.list("members", "member")?;
    let spec = PoolSpec {
        name: fields.text("name")?,
        description: fields.text("description")?,
        admin_state_up: fields.flag("admin_state_up")?,
        protocol: protocol.as_deref().map(|word| POOL_PROTOCOL.read(word)).transpose()?.unwrap_or_default(),
        proxy_protocol: protocol.as_deref().map(enums::introduction).unwrap_or_default().into(),
        session_persistence: clients::persistence(fields)?,
        lb_algorithm: algorithm.map(|word| ALGORITHM.read(&word)).transpose()?.unwrap_or_default(),
        health_monitor: monitor.transpose()?,
        members: members.into_iter().map(member).collect::<Result<_, _>>()?,
        tls: Some(tls::pool(fields, is_new)?),
        ..PoolSpec::default()
    };
    Ok(PoolSpec { notes: passed_tls(fields.notes(&[])?, protocol.as_deref()), ..spec })
}

/// A member of a pool.
pub(super) fn member(mut fields: Fields) -> Result<MemberSpec, Fault> {
    let spec = MemberSpec {
        name: fields.text("name")?,
        address: fields.text("address")?,
        protocol_port: fields.number("protocol_port", 0)?,
        weight: fields.number("weight", 1)?,
        backup: fields.flag("backup")?,
        admin_state_up: fields.flag("admin_state_up")?,
        monitor_address: fields.text("monitor_address")?,
        monitor_port: fields.number("monitor_port", 0)?,
        ..MemberSpec::default()
    };
    let spec = MemberSpec { notes: fields.notes(&["subnet_id"])?, ..spec };
    fields.end().map(|()| spec)
}

/// A health monitor. Its pool is somewhere else. Octavia counts seconds.
pub(super) fn monitor(fields: &mut Fields, is_new: bool) -> Result<HealthMonitorSpec, Fault> {
    if is_new {
        // Octavia insists on them.
        for name in ["delay", "timeout", "max_retries"] {
            fields.is_told(name)?;
        }
    }
    let kind = if is_new { Some(fields.needed("type")?) } else { fields.said("type")? };
    let in_ms = |seconds: u64| seconds.saturating_mul(1_000);
    let spec = HealthMonitorSpec {
        r#type: kind.map(|word| MONITOR_TYPE.read(&word)).transpose()?.unwrap_or_default(),
        delay_ms: fields.number("delay", 5)?.map(in_ms),
        timeout_ms: fields.number("timeout", 2)?.map(in_ms),
        max_retries: fields.number("max_retries", 2)?,
        max_retries_down: fields.number("max_retries_down", 3)?,
        http_method: fields.said("http_method")?,
        url_path: fields.said("url_path")?,
        expected_codes: fields.said("expected_codes")?,
        domain_name: fields.said("domain_name")?,
        admin_state_up: fields.flag("admin_state_up")?,
        ..HealthMonitorSpec::default()
    };
    let notes = fields.notes(&["name"])?;
    Ok(timely(HealthMonitorSpec { notes, ..spec }))
}

/// Octavia lets a check take longer than the time to the next one. Here it has failed by then, and what was asked for is noted.
fn timely(mut spec: HealthMonitorSpec) -> HealthMonitorSpec {
    let Some(timeout_ms) = spec.timeout_ms else { return spec };
    let limit = spec.delay_ms.filter(|delay_ms| *delay_ms < timeout_ms);
    let value = limit.map(|_| (timeout_ms / 1_000).to_string()).unwrap_or_default();
    spec.timeout_ms = limit.or(spec.timeout_ms);
    spec.notes.get_or_insert_default().others.push(Note { name: "timeout".to_owned(), value });
    spec
}

/// A note about something; null if there is none.
pub(super) fn note(notes: Option<&Notes>, name: &str) -> Value {
    let others = notes.map(|notes| notes.others.as_slice()).unwrap_or_default();
    others.iter().find(|note| note.name == name).map_or(Value::Null, |note| json!(note.value))
}
