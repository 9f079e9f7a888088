//! Converts Octavia requests to the specs of the gRPC API. What is accepted is decided by [`crate::spec`].

mod clients;
mod policies;
mod tls;

use fiberlb_proto::v1::{
    CertificateNames, Cidrs, HealthMonitorSpec, ListenerSpec, LoadBalancerSpec, MemberSpec, Note, Notes,
    PoolSpec,
};
use serde_json::{Value, json};

use self::clients::HeaderInsertion;
pub(super) use self::{
    clients::FORWARDED_HEADERS,
    policies::{policy, rule},
};
use super::{
    enums::{self, ALGORITHM, LISTENER_PROTOCOL, MONITOR_TYPE, POOL_PROTOCOL, PROVIDER, TLS_PASSTHROUGH},
    fault::Fault,
    fields::Fields,
    secrets::parse_reference,
};

/// Load balancer fields about network placement that are stored as notes.
const NETWORK_NOTES: [&str; 3] = ["vip_network_id", "vip_port_id", "vip_subnet_id"];
const DEFAULT_CERTIFICATE_FIELD: &str = "default_tls_container_ref";
const SNI_FIELD: &str = "sni_container_refs";
/// The VIP address that means all addresses of all nodes.
pub(super) const WILDCARD_ADDRESS: &str = "0.0.0.0";

/// Parses a load balancer, with any nested listeners and pools.
pub(super) fn balancer(mut fields: Fields) -> Result<LoadBalancerSpec, Fault> {
    if let Some(other) = fields.non_empty_text("provider")?.filter(|name| name != PROVIDER) {
        return Err(Fault::invalid(format!("Provider '{other}' is not enabled.")));
    }
    let mut pools = fields.list("pools", "pool")?;
    let mut listeners = Vec::new();
    for mut listener in fields.list("listeners", "listener")? {
        let pool = listener.take("default_pool").filter(|pool| !pool.is_null());
        let pool = pool.map(|pool| nested_pool_name(pool, &mut pools)).transpose()?;
        let mut policies = Vec::new();
        for mut policy in listener.list("l7policies", "l7policy")? {
            if let Some(pool) = policy.take("redirect_pool").filter(|pool| !pool.is_null()) {
                policy.set("redirect_pool_id", nested_pool_name(pool, &mut pools)?);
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
            .map(|address| if address == WILDCARD_ADDRESS { String::new() } else { address }),
        listeners,
        pools: pools.into_iter().map(nested_pool).collect::<Result<_, _>>()?,
        ..LoadBalancerSpec::default()
    };
    let spec = LoadBalancerSpec { notes: fields.notes(&NETWORK_NOTES)?, ..spec };
    fields.end().map(|()| spec)
}

/// Returns the name of a pool nested in a new listener or policy. A full pool definition is also added to
/// `pools`, to be created.
fn nested_pool_name(pool: Value, pools: &mut Vec<Fields>) -> Result<String, Fault> {
    let name = pool["name"].as_str().unwrap_or_default().to_owned();
    if name.is_empty() {
        return Err(Fault::invalid("Pools must be named when creating a fully populated loadbalancer."));
    }
    if pool.as_object().is_some_and(|fields| fields.contains_key("protocol")) {
        pools.push(Fields::new("pool", pool)?);
    }
    Ok(name)
}

/// Parses a listener. The caller reads `loadbalancer_id`.
pub(super) fn listener(fields: &mut Fields, is_new: bool) -> Result<ListenerSpec, Fault> {
    let limit = fields.number::<i64>("connection_limit", -1)?;
    // Unlimited is -1 in Octavia and 0 in the gRPC API.
    let limit = limit.map(|limit| if limit == -1 { Ok(0) } else { u32::try_from(limit) }).transpose();
    let limit =
        limit.map_err(|_negative| Fault::invalid_value("connection_limit", "", "It must be -1 or more."))?;
    let protocol =
        if is_new { Some(fields.required_text("protocol")?) } else { fields.non_empty_text("protocol")? };
    let policies = if is_new { fields.list("l7policies", "l7policy")? } else { Vec::new() };
    let spec = ListenerSpec {
        name: fields.text("name")?,
        description: fields.text("description")?,
        admin_state_up: fields.flag("admin_state_up")?,
        protocol: protocol
            .as_deref()
            .map(|name| LISTENER_PROTOCOL.parse(name))
            .transpose()?
            .unwrap_or_default(),
        protocol_port: fields.number("protocol_port", 0)?,
        default_pool: fields.text("default_pool_id")?,
        connection_limit: limit,
        timeout_client_data_ms: fields.number("timeout_client_data", 50_000)?,
        timeout_member_connect_ms: fields.number("timeout_member_connect", 5_000)?,
        timeout_member_data_ms: fields.number("timeout_member_data", 50_000)?,
        default_certificate: fields
            .text(DEFAULT_CERTIFICATE_FIELD)?
            .map(|reference| certificate_id(DEFAULT_CERTIFICATE_FIELD, &reference))
            .transpose()?,
        sni_certificates: fields.texts(SNI_FIELD)?.map(sni_certificates).transpose()?,
        allowed_cidrs: fields.texts("allowed_cidrs")?.map(|cidrs| Cidrs { cidrs }),
        policies: policies.into_iter().map(|fields| policy(fields, true)).collect::<Result<_, _>>()?,
        ..ListenerSpec::default()
    };
    let insertion = clients::header_insertion(fields, is_new)?;
    let mut notes = note_tls_passthrough(fields.notes(&["timeout_tcp_inspect"])?, protocol.as_deref());
    let (insert_headers, certificate_headers) = match insertion {
        Some(HeaderInsertion { headers, certificate_headers, note }) => {
            notes.get_or_insert_default().others.push(note);
            (Some(headers), Some(certificate_headers))
        }
        None => (None, None),
    };
    let tls = Some(tls::listener(fields, certificate_headers)?);
    Ok(ListenerSpec { notes, insert_headers, tls, ..spec })
}

/// Records the `HTTPS` protocol in a note, because it would otherwise be reported as `TCP`.
fn note_tls_passthrough(mut notes: Option<Notes>, protocol: Option<&str>) -> Option<Notes> {
    if protocol == Some(TLS_PASSTHROUGH) {
        let note = Note { name: "protocol".to_owned(), value: TLS_PASSTHROUGH.to_owned() };
        notes.get_or_insert_default().others.push(note);
    }
    notes
}

/// Returns the certificate id in a reference URL. An empty reference means no certificate.
fn certificate_id(field: &str, reference: &str) -> Result<String, Fault> {
    match reference {
        "" => Ok(String::new()),
        reference => Ok(parse_reference(field, reference)?.to_string()),
    }
}

fn sni_certificates(references: Vec<String>) -> Result<CertificateNames, Fault> {
    let certificates = references.iter().map(|reference| certificate_id(SNI_FIELD, reference));
    Ok(CertificateNames { certificates: certificates.collect::<Result<_, _>>()? })
}

/// Parses a pool nested in a new load balancer, with its members and monitor.
fn nested_pool(mut fields: Fields) -> Result<PoolSpec, Fault> {
    let spec = pool(&mut fields, true)?;
    fields.end().map(|()| spec)
}

/// Parses a pool. The caller reads `loadbalancer_id` or `listener_id`.
pub(super) fn pool(fields: &mut Fields, is_new: bool) -> Result<PoolSpec, Fault> {
    let mut read_field =
        |name| if is_new { fields.required_text(name).map(Some) } else { fields.non_empty_text(name) };
    let protocol = read_field("protocol")?;
    let algorithm = read_field("lb_algorithm")?;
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
        protocol: protocol.as_deref().map(|name| POOL_PROTOCOL.parse(name)).transpose()?.unwrap_or_default(),
        proxy_protocol: protocol.as_deref().map(enums::proxy_version).unwrap_or_default().into(),
        session_persistence: clients::persistence(fields)?,
        lb_algorithm: algorithm.map(|name| ALGORITHM.parse(&name)).transpose()?.unwrap_or_default(),
        health_monitor: monitor.transpose()?,
        members: members.into_iter().map(member).collect::<Result<_, _>>()?,
        tls: Some(tls::pool(fields, is_new)?),
        ..PoolSpec::default()
    };
    Ok(PoolSpec { notes: note_tls_passthrough(fields.notes(&[])?, protocol.as_deref()), ..spec })
}

/// Parses a pool member.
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

/// Parses a health monitor, whose durations Octavia gives in seconds. The caller reads `pool_id`.
pub(super) fn monitor(fields: &mut Fields, is_new: bool) -> Result<HealthMonitorSpec, Fault> {
    if is_new {
        // Octavia requires these fields.
        for name in ["delay", "timeout", "max_retries"] {
            fields.ensure_present(name)?;
        }
    }
    let kind = if is_new { Some(fields.required_text("type")?) } else { fields.non_empty_text("type")? };
    let to_ms = |seconds: u64| seconds.saturating_mul(1_000);
    let spec = HealthMonitorSpec {
        r#type: kind.map(|name| MONITOR_TYPE.parse(&name)).transpose()?.unwrap_or_default(),
        delay_ms: fields.number("delay", 5)?.map(to_ms),
        timeout_ms: fields.number("timeout", 2)?.map(to_ms),
        max_retries: fields.number("max_retries", 2)?,
        max_retries_down: fields.number("max_retries_down", 3)?,
        http_method: fields.non_empty_text("http_method")?,
        url_path: fields.non_empty_text("url_path")?,
        expected_codes: fields.non_empty_text("expected_codes")?,
        domain_name: fields.non_empty_text("domain_name")?,
        admin_state_up: fields.flag("admin_state_up")?,
        ..HealthMonitorSpec::default()
    };
    let notes = fields.notes(&["name"])?;
    Ok(clamp_timeout(HealthMonitorSpec { notes, ..spec }))
}

/// Limits the timeout to the check interval, and records the requested value in a note. Octavia allows a
/// timeout longer than the interval; FiberLB does not.
fn clamp_timeout(mut spec: HealthMonitorSpec) -> HealthMonitorSpec {
    let Some(timeout_ms) = spec.timeout_ms else { return spec };
    let limit = spec.delay_ms.filter(|delay_ms| *delay_ms < timeout_ms);
    let value = limit.map(|_| (timeout_ms / 1_000).to_string()).unwrap_or_default();
    spec.timeout_ms = limit.or(spec.timeout_ms);
    spec.notes.get_or_insert_default().others.push(Note { name: "timeout".to_owned(), value });
    spec
}

/// Returns the value of a note, or null if it is absent.
pub(super) fn note(notes: Option<&Notes>, name: &str) -> Value {
    let others = notes.map(|notes| notes.others.as_slice()).unwrap_or_default();
    others.iter().find(|note| note.name == name).map_or(Value::Null, |note| json!(note.value))
}
