//! Decides how a parent zone's records for one child must change. Pure.

use flashdns_core::{
    Name,
    dnssec::{ds, ds_matches},
    present::stored_text,
    rtype,
};

use crate::{
    metadata::{
        delegations::{MaintainedSet, has_same_data},
        records::RecordSetRecord,
        settings::{Dnssec, Role},
    },
    text,
};

/// Maximum number of name servers in a delegation, and of addresses in one glue set.
pub(crate) const RECORDS_MAX: usize = 32;
/// A child's TTLs are capped, because the parent's rollovers wait for its longest TTL.
const TTL_S_MAX: u32 = 86_400;
const DS_TTL_S_MAX: u32 = 3600;

/// What a child zone needs from its parent.
#[derive(Debug)]
pub(crate) struct Child {
    pub(crate) name: Name,
    pub(crate) servers: RecordSetRecord,
    /// The address records of the name servers inside the child.
    pub(crate) glue: Vec<RecordSetRecord>,
    pub(crate) dnssec: Option<Dnssec>,
    /// The parent's owner does not accept this child's records.
    pub(crate) is_foreign: bool,
    /// Why the parent must not be changed yet.
    pub(crate) delay: Option<String>,
}

/// The relevant part of a parent zone.
#[derive(Debug)]
pub(crate) struct Parent<'a> {
    pub(crate) name: &'a Name,
    pub(crate) is_signed: bool,
    /// All sets at the child's name, its ancestors, its glue names and the maintained names.
    pub(crate) sets: Vec<&'a RecordSetRecord>,
    pub(crate) maintained: &'a [MaintainedSet],
}

#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The sets to write. One without data is deleted.
    pub(crate) writes: Vec<RecordSetRecord>,
    pub(crate) maintained: Vec<MaintainedSet>,
    /// False if the child is gone, or another zone lies between the two.
    pub(crate) is_parent: bool,
    pub(crate) problem: Option<String>,
}

impl Parent<'_> {
    fn set(&self, name: &str, rtype: &str) -> Option<&RecordSetRecord> {
        self.sets.iter().copied().find(|set| set.rtype == rtype && set.name.eq_ignore_ascii_case(name))
    }

    /// The maintained sets that no user has changed.
    fn intact(&self) -> impl Iterator<Item = &MaintainedSet> {
        self.maintained.iter().filter(|entry| self.sets.iter().any(|set| entry.covers(set)))
    }

    fn entry(&self, set: &RecordSetRecord) -> Option<&MaintainedSet> {
        self.maintained.iter().find(|entry| entry.covers(set))
    }

    /// Deletes the maintained sets that are not among `desired`, except for those that a user wrote.
    fn deletions(&self, desired: &[RecordSetRecord]) -> Vec<RecordSetRecord> {
        let is_obsolete =
            |entry: &&MaintainedSet| !entry.is_adopted && !desired.iter().any(|set| entry.is_about(set));
        let deletion = |entry: &MaintainedSet| RecordSetRecord { data: Vec::new(), ..entry.set.clone() };
        self.intact().filter(is_obsolete).map(deletion).collect()
    }
}

/// The names above `child`, up to and including `parent`.
pub(crate) fn ancestors(child: &Name, parent: &Name) -> Vec<Name> {
    std::iter::successors(child.parent(), Name::parent).take_while(|name| name.is_within(parent)).collect()
}

/// Plans the parent's records. `child` is `None` if the zone is no child of this parent any more.
pub(crate) fn plan(parent: &Parent<'_>, child: Option<&Child>) -> Plan {
    let removal = || Plan { writes: parent.deletions(&[]), ..Plan::default() };
    let Some(child) = child else { return removal() };
    let ancestors = ancestors(&child.name, parent.name);
    let is_cut = |name: &Name| name != parent.name && parent.set(&name.to_string(), "NS").is_some();
    if ancestors.iter().any(is_cut) {
        return removal();
    }
    let name = &child.servers.name;
    let dname = ancestors.iter().chain([&child.name]).find_map(|name| parent.set(&name.to_string(), "DNAME"));
    if let Some(alias) = dname.or_else(|| parent.set(name, "CNAME")) {
        let problem = format!("the {} record at {} prevents the delegation", alias.rtype, alias.name);
        return Plan { is_parent: true, problem: Some(problem), ..removal() };
    }
    let servers = parent.set(name, "NS");
    if servers.is_some_and(|servers| parent.entry(servers).is_none() && !shares_server(servers, child)) {
        // The DS is then the other servers' concern, and must survive this zone.
        let problem = "the delegation names other servers; delete its NS records to have them maintained";
        return Plan { is_parent: true, problem: Some(problem.to_owned()), ..Plan::default() };
    }
    let mut plan = Plan { is_parent: true, ..Plan::default() };
    let desired = desired_sets(parent, child);
    let is_too_large = desired.iter().any(|set| set.data.len() > RECORDS_MAX);
    let size_limit = is_too_large.then(|| format!("a set has more than {RECORDS_MAX} records"));
    let mut obstacle = child.delay.clone().or(size_limit);
    if child.is_foreign {
        // Any records become the owner's, so that not even deleting the child changes them.
        obstacle = Some("that zone has another owner, who must enter the NS and DS records".to_owned());
    } else if obstacle.is_some() {
        plan.maintained = parent.intact().cloned().collect();
    } else {
        plan.writes = parent.deletions(&desired);
        desired.iter().for_each(|set| plan.follow(parent, set));
    }
    let advice = obstacle.as_deref().unwrap_or("delete the records written by hand to have them maintained");
    plan.problem = plan.fault(parent, child).map(|fault| format!("{fault}; {advice}"));
    plan
}

fn shares_server(servers: &RecordSetRecord, child: &Child) -> bool {
    servers.data.iter().any(|server| child.servers.data.iter().any(|own| own.eq_ignore_ascii_case(server)))
}

fn desired_sets(parent: &Parent<'_>, child: &Child) -> Vec<RecordSetRecord> {
    let glue = child.glue.iter().filter(|set| parent.set(&set.name, "CNAME").is_none());
    let capped = |set: &RecordSetRecord| RecordSetRecord { ttl_s: set.ttl_s.min(TTL_S_MAX), ..set.clone() };
    let mut sets: Vec<_> = [&child.servers].into_iter().chain(glue).map(capped).collect();
    sets.extend(parent.is_signed.then(|| desired_ds(parent, child)));
    sets
}

/// The DS set, which has no data if the child needs none.
fn desired_ds(parent: &Parent<'_>, child: &Child) -> RecordSetRecord {
    let name = child.servers.name.clone();
    let mut set = RecordSetRecord { name, rtype: "DS".to_owned(), ttl_s: 0, data: Vec::new() };
    let Some(dnssec) = &child.dnssec else { return set };
    set.ttl_s = dnssec.policy.parent_ds_ttl_s.min(DS_TTL_S_MAX);
    set.data.extend(dnssec.parent_key().map(|key| stored_text(rtype::DS, &ds(&child.name, &key.dnskey))));
    let is_present = parent.set(&set.name, "DS").is_some_and(|current| has_same_data(current, &set));
    if !dnssec.is_ready_for_ds() && !is_present {
        set.data.clear();
    }
    set
}

impl Plan {
    /// Brings one set to `desired`, unless a user wrote it with other data.
    fn follow(&mut self, parent: &Parent<'_>, desired: &RecordSetRecord) {
        let set = match parent.set(&desired.name, &desired.rtype) {
            None if desired.data.is_empty() => return,
            None => desired.clone(),
            Some(current) if has_same_data(current, desired) => {
                let adopted = || MaintainedSet { set: current.clone(), is_adopted: true };
                return self.maintained.push(parent.entry(current).map_or_else(adopted, Clone::clone));
            }
            Some(current) if parent.entry(current).is_none() => return,
            // The TTL is the parent's choice.
            Some(current) => RecordSetRecord { ttl_s: current.ttl_s, ..desired.clone() },
        };
        if !set.data.is_empty() {
            self.maintained.push(MaintainedSet { set: set.clone(), is_adopted: false });
        }
        self.writes.push(set);
    }

    /// A set of the parent after the writes.
    fn set_after<'a>(
        &'a self,
        parent: &'a Parent<'_>,
        name: &str,
        rtype: &str,
    ) -> Option<&'a RecordSetRecord> {
        let written =
            self.writes.iter().find(|set| set.rtype == rtype && set.name.eq_ignore_ascii_case(name));
        written.or_else(|| parent.set(name, rtype)).filter(|set| !set.data.is_empty())
    }

    /// The most serious fault that remains after the writes.
    fn fault(&self, parent: &Parent<'_>, child: &Child) -> Option<String> {
        let name = &child.servers.name;
        if self.set_after(parent, name, "NS").is_none() {
            return Some("the delegation is missing".to_owned());
        }
        let ds_set = self.set_after(parent, name, "DS").and_then(|set| text::rrset(set).ok());
        let ds_records = ds_set.map(|set| set.data).unwrap_or_default();
        if let Some(fault) = ds_fault(child, &ds_records).filter(|_| parent.is_signed) {
            return Some(fault.to_owned());
        }
        let is_stale = |set: &&RecordSetRecord| {
            self.set_after(parent, &set.name, &set.rtype).is_none_or(|current| !has_same_data(current, set))
        };
        let stale = [&child.servers].into_iter().chain(&child.glue).find(is_stale)?;
        Some(format!("the delegation's {} records at {} differ from the zone's", stale.rtype, stale.name))
    }
}

fn ds_fault(child: &Child, records: &[Box<[u8]>]) -> Option<&'static str> {
    let has_ds = |dnskey: &[u8]| records.iter().any(|ds| ds_matches(&child.name, dnskey, ds));
    let mut ksks = child.dnssec.iter().flat_map(|dnssec| dnssec.signing_keys(Role::Ksk));
    if !records.is_empty() && !ksks.any(|key| has_ds(&key.dnskey)) {
        return Some(
            "the delegation's DS matches no key of the zone, so validating resolvers reject the zone",
        );
    }
    let dnssec = child.dnssec.as_ref()?;
    match dnssec.parent_key() {
        Some(key) if dnssec.is_ready_for_ds() && !has_ds(&key.dnskey) => {
            Some("the delegation lacks the DS of the current KSK")
        }
        None if !records.is_empty() => Some("the delegation's DS keeps DNSSEC from being disabled"),
        Some(_) | None => None,
    }
}
