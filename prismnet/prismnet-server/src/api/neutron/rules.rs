//! `/security-group-rules`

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
    views::{Common, common, note, said},
};

const FIRST_PORT: &str = "port_range_min";
const LAST_PORT: &str = "port_range_max";

/// Reads what a client wants of a rule. Its group is somewhere else.
fn wanted(mut fields: Fields) -> Result<RuleSpec, Fault> {
    let (direction, ethertype) = (fields.needed("direction")?, fields.said("ethertype")?);
    let ethertype = match ethertype.map(|word| word.to_ascii_lowercase()).as_deref() {
        None | Some("ipv4") => EtherType::Ipv4,
        Some("ipv6") => EtherType::Ipv6,
        Some(other) => return Err(Fault::value("ethertype", other, "It has to be IPv4 or IPv6.")),
    };
    let protocol = fields.take(PROTOCOL).unwrap_or_default();
    let prefix = fields.text(PREFIX)?.unwrap_or_default();
    let spec = RuleSpec {
        direction: match direction.as_str() {
            "ingress" => Direction::Ingress.into(),
            "egress" => Direction::Egress.into(),
            other => return Err(Fault::value("direction", other, "It has to be ingress or egress.")),
        },
        ethertype: ethertype.into(),
        protocol: protocols::read(&protocol)?,
        port_range_min: port(&mut fields, FIRST_PORT)?,
        port_range_max: port(&mut fields, LAST_PORT)?,
        remote_ip_prefix: prefix.clone(),
        remote_group: fields.text("remote_group_id")?.unwrap_or_default(),
        remote_address_group: fields.text("remote_address_group_id")?.unwrap_or_default(),
        description: fields.text("description")?.unwrap_or_default(),
        notes: with_prefix(protocols::noted(&protocol), prefix),
    };
    fields.end().map(|()| spec)
}

fn port(fields: &mut Fields, name: &str) -> Result<Option<u32>, Fault> {
    let told = fields.take(name).filter(|told| !told.is_null());
    let Some(told) = told else { return Ok(None) };
    let words = told.as_str().map_or_else(|| told.to_string(), str::to_owned);
    let port = words.parse::<u16>();
    let port = port.map_err(|_error| Fault::invalid(format!("Invalid value for port {words}")))?;
    Ok(Some(port.into()))
}

/// What Neutron says of a rule that is refused, as far as that can be seen from the rule. Clients look for these words.
fn refusal(spec: &RuleSpec) -> Option<String> {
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
            let ethertype = shown_ethertype(spec.ethertype());
            Some(format!("Conflicting value ethertype {ethertype} for CIDR {prefix}"))
        }
        _ => None,
    }
}

fn shown_ethertype(ethertype: EtherType) -> &'static str {
    if ethertype == EtherType::Ipv6 { "IPv6" } else { "IPv4" }
}

/// All rules of a group; empty: of all groups.
pub(super) async fn all(call: &Call<'_>, group: &str) -> Result<Vec<Rule>, Fault> {
    let (mut all, mut page_token) = (Vec::new(), String::new());
    loop {
        let security_group = group.to_owned();
        let request = ListRulesRequest { security_group, page_token, ..ListRulesRequest::default() };
        let page = call.api.list_rules(call.visit.request(request)).await?.into_inner();
        all.extend(page.rules);
        if page.next_page_token.is_empty() {
            // In the order in which those of each group were made.
            all.sort_by(|one: &Rule, other| one.id.cmp(&other.id));
            return Ok(all);
        }
        page_token = page.next_page_token;
    }
}

const PREFIX: &str = "remote_ip_prefix";

/// A prefix with host bits comes back as it was sent.
fn with_prefix(mut notes: Option<Notes>, prefix: String) -> Option<Notes> {
    if prefix.parse().is_ok_and(|prefix: ipnet::IpNet| prefix != prefix.trunc()) {
        notes.get_or_insert_default().others.push(Note { name: PREFIX.to_owned(), value: prefix });
    }
    notes
}

impl Resource for Rule {
    const ONE: &'static str = "security_group_rule";
    const ALL: &'static str = "security_group_rules";
    const MISSING: &'static str = "SecurityGroupRuleNotFound";
    type Around = ();

    fn common(&self) -> Common<'_> {
        common!(self, None)
    }

    fn own(&self, _around: &(), _is_operator: bool) -> Value {
        json!({
            "security_group_id": self.security_group_id,
            "direction": if self.direction() == Direction::Egress { "egress" } else { "ingress" },
            "ethertype": shown_ethertype(self.ethertype()),
            PROTOCOL: protocols::show(self),
            FIRST_PORT: self.port_range_min,
            LAST_PORT: self.port_range_max,
            "remote_ip_prefix": said(note(self.notes.as_ref(), PREFIX).unwrap_or(&self.remote_ip_prefix)),
            "normalized_cidr": said(&self.remote_ip_prefix),
            "remote_group_id": said(&self.remote_group_id),
            "remote_address_group_id": said(&self.remote_address_group_id),
        })
    }

    async fn around(_call: &Call<'_>, _items: &[Self]) -> Result<(), Fault> {
        Ok(())
    }

    async fn page(call: &Call<'_>, _page_token: String) -> Result<Page<Self>, Fault> {
        Ok((all(call, "").await?, String::new()))
    }

    async fn find(call: &Call<'_>, id: String) -> Result<Self, Fault> {
        let request = GetRuleRequest { project: String::new(), rule: id };
        Ok(call.api.get_rule(call.visit.request(request)).await?.into_inner())
    }

    async fn create(call: &Call<'_>, _project: String, mut fields: Fields) -> Result<Self, Fault> {
        let security_group = fields.needed("security_group_id")?;
        let spec = wanted(fields)?;
        let refusal = refusal(&spec);
        let request = AddRulesRequest { project: String::new(), security_group, rules: vec![spec] };
        let added = call.api.add_rules(call.visit.request(request)).await.map_err(Fault::from);
        let mut added = added.map_err(|fault| match refusal {
            Some(words) if fault.is(StatusCode::BAD_REQUEST) => Fault::invalid(words),
            _ => fault,
        })?;
        Ok(added.get_mut().rules.pop().unwrap_or_default())
    }

    async fn update(_call: &Call<'_>, _id: String, _fields: Fields) -> Result<Self, Fault> {
        Err(Fault::invalid("Rules are immutable: create another one, and delete this one."))
    }

    async fn delete(call: &Call<'_>, id: String) -> Result<(), Fault> {
        let request = DeleteRuleRequest { project: String::new(), rule: id };
        call.api.delete_rule(call.visit.request(request)).await?;
        Ok(())
    }
}
