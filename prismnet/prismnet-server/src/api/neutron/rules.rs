//! Neutron's `/security-group-rules` endpoints.

use axum::http::StatusCode;
use prismnet_proto::v1::{
    AddRulesRequest, DeleteRuleRequest, Direction, EtherType, GetRuleRequest, ListRulesRequest, Note, Notes,
    Rule, RuleSpec, security_groups_server::SecurityGroups as _,
};
use serde_json::{Value, json};

use super::{
    fault::Fault,
    fields::Fields,
    protocols::{self, PROTOCOL},
    resource::{Call, Page, Resource},
    views::{Common, common, note, null_if_empty},
};

const FIRST_PORT: &str = "port_range_min";
const LAST_PORT: &str = "port_range_max";

/// Parses a rule's attributes. The caller handles the security group.
fn parse_spec(mut fields: Fields) -> Result<RuleSpec, Fault> {
    let direction = fields.required_text("direction")?;
    let ethertype = fields.non_empty_text("ethertype")?;
    let ethertype = match ethertype.map(|text| text.to_ascii_lowercase()).as_deref() {
        None | Some("ipv4") => EtherType::Ipv4,
        Some("ipv6") => EtherType::Ipv6,
        Some(other) => return Err(Fault::invalid_value("ethertype", other, "It has to be IPv4 or IPv6.")),
    };
    let protocol = fields.take(PROTOCOL).unwrap_or_default();
    let prefix = fields.text(PREFIX)?.unwrap_or_default();
    let spec = RuleSpec {
        direction: match direction.as_str() {
            "ingress" => Direction::Ingress.into(),
            "egress" => Direction::Egress.into(),
            other => return Err(Fault::invalid_value("direction", other, "It has to be ingress or egress.")),
        },
        ethertype: ethertype.into(),
        protocol: protocols::parse(&protocol)?,
        port_range_min: parse_port(&mut fields, FIRST_PORT)?,
        port_range_max: parse_port(&mut fields, LAST_PORT)?,
        remote_ip_prefix: prefix.clone(),
        remote_group: fields.text("remote_group_id")?.unwrap_or_default(),
        remote_address_group: fields.text("remote_address_group_id")?.unwrap_or_default(),
        description: fields.text("description")?.unwrap_or_default(),
        notes: with_prefix(protocols::numeric_note(&protocol), prefix),
    };
    fields.end().map(|()| spec)
}

fn parse_port(fields: &mut Fields, name: &str) -> Result<Option<u32>, Fault> {
    let value = fields.take(name).filter(|value| !value.is_null());
    let Some(value) = value else { return Ok(None) };
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let port = text.parse::<u16>();
    let port = port.map_err(|_error| Fault::invalid(format!("Invalid value for port {text}")))?;
    Ok(Some(port.into()))
}

/// Returns Neutron's message for a rule that is invalid in itself. Clients match on this wording.
fn neutron_error_message(spec: &RuleSpec) -> Option<String> {
    let is_icmp = spec.protocol.is_some_and(protocols::is_icmp);
    let is_ipv6 = spec.ethertype() == EtherType::Ipv6;
    let prefix = &spec.remote_ip_prefix;
    match (spec.port_range_min, spec.port_range_max) {
        (Some(_), _) | (_, Some(_)) if spec.protocol.is_none() => {
            Some("Must also specify protocol if port range is given.".to_owned())
        }
        (None, Some(_)) if is_icmp => Some(
            "ICMP code (port-range-max) is provided but ICMP type (port-range-min) is missing.".to_owned(),
        ),
        (Some(kind), _) if is_icmp && kind > 255 => Some(format!("Invalid value for ICMP type {kind}.")),
        (_, Some(code)) if is_icmp && code > 255 => Some(format!("Invalid value for ICMP code {code}.")),
        (first, Some(last)) if !is_icmp && first.is_none_or(|first| first > last) => {
            Some("For TCP/UDP protocols, port_range_min must be <= port_range_max".to_owned())
        }
        _ if !prefix.is_empty() && prefix.contains(':') != is_ipv6 => {
            let ethertype = ethertype_name(spec.ethertype());
            Some(format!("Conflicting value ethertype {ethertype} for CIDR {prefix}"))
        }
        _ => None,
    }
}

fn ethertype_name(ethertype: EtherType) -> &'static str {
    if ethertype == EtherType::Ipv6 { "IPv6" } else { "IPv4" }
}

/// Lists the rules of `group`, or of all groups if it is empty.
pub(super) async fn list_all(call: &Call<'_>, group: &str) -> Result<Vec<Rule>, Fault> {
    let mut rules = Vec::new();
    let mut page_token = String::new();
    loop {
        let security_group = group.to_owned();
        let request = ListRulesRequest { security_group, page_token, ..ListRulesRequest::default() };
        let page = call.api.list_rules(call.context.request(request)).await?.into_inner();
        rules.extend(page.rules);
        if page.next_page_token.is_empty() {
            // Sorting by ID puts each group's rules in creation order.
            rules.sort_by(|left: &Rule, right| left.id.cmp(&right.id));
            return Ok(rules);
        }
        page_token = page.next_page_token;
    }
}

const PREFIX: &str = "remote_ip_prefix";

/// Stores a prefix that has host bits in the notes, so that it is returned as it was sent.
fn with_prefix(mut notes: Option<Notes>, prefix: String) -> Option<Notes> {
    if prefix.parse().is_ok_and(|prefix: ipnet::IpNet| prefix != prefix.trunc()) {
        notes.get_or_insert_default().others.push(Note { name: PREFIX.to_owned(), value: prefix });
    }
    notes
}

impl Resource for Rule {
    const SINGULAR: &'static str = "security_group_rule";
    const PLURAL: &'static str = "security_group_rules";
    const NOT_FOUND: &'static str = "SecurityGroupRuleNotFound";
    type Related = ();

    fn common(&self) -> Common<'_> {
        common!(self, None)
    }

    fn attributes(&self, _related: &(), _is_operator: bool) -> Value {
        json!({
            "security_group_id": self.security_group_id,
            "direction": if self.direction() == Direction::Egress { "egress" } else { "ingress" },
            "ethertype": ethertype_name(self.ethertype()),
            PROTOCOL: protocols::render(self),
            FIRST_PORT: self.port_range_min,
            LAST_PORT: self.port_range_max,
            "remote_ip_prefix": null_if_empty(note(self.notes.as_ref(), PREFIX).unwrap_or(&self.remote_ip_prefix)),
            "normalized_cidr": null_if_empty(&self.remote_ip_prefix),
            "remote_group_id": null_if_empty(&self.remote_group_id),
            "remote_address_group_id": null_if_empty(&self.remote_address_group_id),
        })
    }

    async fn load_related(_call: &Call<'_>, _items: &[Self]) -> Result<(), Fault> {
        Ok(())
    }

    async fn page(call: &Call<'_>, _page_token: String) -> Result<Page<Self>, Fault> {
        Ok((list_all(call, "").await?, String::new()))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetRuleRequest { project: String::new(), rule: id };
        Ok(call.api.get_rule(call.context.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, _project: String, mut fields: Fields) -> Result<Self, Fault> {
        let security_group = fields.required_text("security_group_id")?;
        let spec = parse_spec(fields)?;
        let error_message = neutron_error_message(&spec);
        let request = AddRulesRequest { project: String::new(), security_group, rules: vec![spec] };
        let response = call.api.add_rules(call.context.request(request)).await.map_err(Fault::from);
        let mut response = response.map_err(|fault| match error_message {
            Some(message) if fault.has_status(StatusCode::BAD_REQUEST) => Fault::invalid(message),
            _ => fault,
        })?;
        Ok(response.get_mut().rules.pop().unwrap_or_default())
    }

    async fn update(_call: &Call<'_>, _id: String, _fields: Fields) -> Result<Self, Fault> {
        Err(Fault::invalid("Rules are immutable: create another one, and delete this one."))
    }

    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        let request = DeleteRuleRequest { project: String::new(), rule: id };
        call.api.delete_rule(call.context.request(request)).await?;
        Ok(())
    }
}
