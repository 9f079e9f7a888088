//! Adds and deletes security group rules.
//!
//! A group's rules are hashed by content into 256 chains. Each chain is a sequence of pages, and each page is
//! one record.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use metadata_store::{MetadataStore as _, Version};
use prismnet_proto::v1::RuleSpec;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{AddressGroupRecord, GroupRecord, RemoteRecord, RuleRecord, RulesRecord},
    },
    spec::{self, RemoteRef},
};

/// The maximum number of rules added in one commit. Only a few hundred fit if they reference other groups.
const RULES_MAX: usize = 10_000;
/// A page with this many rules is full. A change rewrites at most one page per chain, so it fits in a commit
/// regardless of the group's size.
const FULL_PAGE_RULES: usize = 32;
/// An upper bound on the commit operations needed to delete a group itself and one more rule.
pub(super) const GROUP_DELETION_OPERATIONS: usize = 20;

/// Adds rules to a security group atomically.
#[derive(Debug)]
pub(crate) struct AddRules<'a> {
    pub(crate) group: Uuid,
    pub(crate) rules: &'a [RuleSpec],
}

impl Change for AddRules<'_> {
    type Output = Vec<(Uuid, RuleRecord)>;

    fn prefetch_keys(&self, project: &str) -> Vec<String> {
        let names: BTreeSet<String> =
            self.rules.iter().take(RULES_MAX).filter_map(|rule| remote_name_key(project, rule)).collect();
        names.into_iter().chain([keys::object(Kind::Group, project, self.group)]).collect()
    }

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Output, EditError> {
        transaction.guard_group(self.group).await?;
        transaction.touch::<GroupRecord>(Kind::Group, self.group).await?;
        let rules = transaction.resolve_rules(self.rules).await?;
        transaction.add_rules(self.group, rules).await
    }
}

/// Changes a rule's description.
#[derive(Debug)]
pub(crate) struct DescribeRule<'a> {
    pub(crate) group: Uuid,
    pub(crate) id: Uuid,
    pub(crate) description: &'a str,
}

impl Change for DescribeRule<'_> {
    type Output = RuleRecord;

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<RuleRecord, EditError> {
        let description = photon_records::validation::validate_text("description", self.description)?;
        for mut page in transaction.read_chains(self.group, vec![self.id]).await?.into_iter().flatten() {
            let Some(rule) = page.record.rules.get_mut(&self.id) else { continue };
            rule.description = description;
            rule.stamp = transaction.restamp(&rule.stamp);
            let rule = rule.clone();
            page.record.versions.remove(&self.id);
            transaction.touch::<GroupRecord>(Kind::Group, self.group).await?;
            transaction.put_page(page)?;
            return Ok(rule);
        }
        Err(EditError::Missing { kind: Kind::Rule, name_or_id: self.id.to_string() })
    }
}

/// Deletes a rule.
#[derive(Debug)]
pub(crate) struct DeleteRule {
    pub(crate) group: Uuid,
    pub(crate) id: Uuid,
}

impl Change for DeleteRule {
    type Output = ();

    fn prefetch_keys(&self, project: &str) -> Vec<String> {
        vec![keys::rule_page(project, self.group, keys::rule_page_id(self.id, 0))]
    }

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let missing = || EditError::Missing { kind: Kind::Rule, name_or_id: self.id.to_string() };
        let mut pages = transaction.read_chains(self.group, vec![self.id]).await?.into_iter().flatten();
        let removed = pages.find_map(|mut page| Some((page.record.rules.remove(&self.id)?, page)));
        let (rule, mut page) = removed.ok_or_else(missing)?;
        page.record.versions.remove(&self.id);
        transaction.release_rule(self.group, self.id, &rule);
        transaction.touch::<GroupRecord>(Kind::Group, self.group).await?;
        transaction.put_page(page)
    }
}

/// Returns the name index key of a rule's remote group, if the rule references it by name.
fn remote_name_key(project: &str, rule: &RuleSpec) -> Option<String> {
    let groups = [(Kind::Group, &rule.remote_group), (Kind::AddressGroup, &rule.remote_address_group)];
    let (kind, name_or_id) = groups.into_iter().find(|(_, name_or_id)| !name_or_id.is_empty())?;
    name_or_id.parse::<Uuid>().is_err().then(|| keys::name(kind, project, name_or_id))
}

/// A page of a group's rules that is being modified.
#[derive(Debug)]
struct RulesPage {
    key: String,
    version: Version,
    record: RulesRecord,
}

impl RulesPage {
    fn new(key: String, version: Version, mut record: RulesRecord) -> Self {
        // Pin each rule's version, so that rewriting the page does not change it.
        for id in record.rules.keys() {
            record.versions.entry(*id).or_insert(version);
        }
        Self { key, version, record }
    }
}

/// Returns a canonical string for the traffic that a rule allows. A /0 prefix equals no remote. The string
/// determines the rule's chain, so its format must never change.
fn canonical_form(rule: &RuleRecord) -> String {
    let RuleRecord { is_egress, is_ipv6, protocol, first_port, last_port, remote, .. } = *rule;
    let direction = if is_egress { "egress" } else { "ingress" };
    let family = if is_ipv6 { "ipv6" } else { "ipv4" };
    let format_number =
        |number: Option<u16>| number.map_or_else(|| "any".to_owned(), |number| number.to_string());
    let numbers = [protocol.map(u16::from), first_port, last_port].map(format_number).join("-");
    let remote = match remote {
        RemoteRecord::Prefix(prefix) if prefix.prefix_len() > 0 => prefix.to_string().replace('/', "-"),
        RemoteRecord::Anybody | RemoteRecord::Prefix(_) => "anybody".to_owned(),
        RemoteRecord::Group(id) => format!("group-{id}"),
        RemoteRecord::AddressGroup(id) => format!("address-group-{id}"),
    };
    format!("{direction}-{family}-{numbers}-{remote}")
}

/// Returns the other security group or address group that a rule depends on.
fn referenced_group(group: Uuid, rule: &RuleRecord) -> Option<Uuid> {
    match rule.remote {
        RemoteRecord::Group(other) if other != group => Some(other),
        RemoteRecord::AddressGroup(other) => Some(other),
        _ => None,
    }
}

/// Hashes a rule's canonical form to its chain number.
fn chain_of(canonical: &str) -> u8 {
    // FNV-1a.
    let add = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = canonical.bytes().fold(0x811c_9dc5, add);
    hash.to_be_bytes().into_iter().fold(0, |number, byte| number ^ byte)
}

impl Transaction<'_, '_> {
    /// Validates rule specs, and resolves and guards the groups that they reference.
    pub(super) async fn resolve_rules(&mut self, specs: &[RuleSpec]) -> Result<Vec<RuleRecord>, EditError> {
        let mut rules = Vec::new();
        for (index, spec) in spec::validate_len("rules", specs, RULES_MAX)?.iter().enumerate() {
            rules.push(self.resolve_rule(spec).await.map_err(|error| error.within("rules", index))?);
        }
        Ok(rules)
    }

    async fn resolve_rule(&mut self, spec: &RuleSpec) -> Result<RuleRecord, EditError> {
        let remote = match spec::parse_remote(spec)? {
            RemoteRef::Any => RemoteRecord::Anybody,
            RemoteRef::Prefix(prefix) => RemoteRecord::Prefix(prefix),
            RemoteRef::Group(name_or_id) => {
                let id = self.resolve_id(Kind::Group, name_or_id).await?;
                self.guard_group(id).await?;
                RemoteRecord::Group(id)
            }
            RemoteRef::AddressGroup(name_or_id) => {
                let id = self.resolve_id(Kind::AddressGroup, name_or_id).await?;
                if !self.records.has_version_check(&keys::object(Kind::AddressGroup, self.project, id)) {
                    let (version, _): (_, AddressGroupRecord) = self.object(Kind::AddressGroup, id).await?;
                    self.guard_own(Kind::AddressGroup, id, version);
                }
                RemoteRecord::AddressGroup(id)
            }
        };
        Ok(RuleRecord { stamp: self.stamp(), ..spec::rule(spec, remote)? })
    }

    /// Reads all pages of the chain of each rule ID. A chain's last page is empty if it does not exist yet.
    async fn read_chains(&mut self, group: Uuid, rules: Vec<Uuid>) -> Result<Vec<Vec<RulesPage>>, EditError> {
        let mut chains: Vec<Vec<RulesPage>> = rules.iter().map(|_| Vec::new()).collect();
        for number in 0.. {
            let has_more = |chain: &[RulesPage]| chain.last().is_none_or(|last| last.record.has_next);
            let unfinished = chains.iter_mut().zip(&rules).filter(|(chain, _)| has_more(chain));
            let key = |rule: &Uuid| keys::rule_page(self.project, group, keys::rule_page_id(*rule, number));
            let unfinished: Vec<_> = unfinished.map(|(chain, rule)| (chain, key(rule))).collect();
            if unfinished.is_empty() {
                break;
            }
            self.records.fetch(unfinished.iter().map(|(_, key)| key.clone()).collect()).await?;
            for (chain, key) in unfinished {
                let (version, record) = self.records.read(&key).await?.unwrap_or_default();
                chain.push(RulesPage::new(key, version, record));
            }
        }
        Ok(chains)
    }

    /// Writes a page, or deletes it if it is empty and has no successor.
    fn put_page(&mut self, RulesPage { key, version, mut record }: RulesPage) -> Result<(), EditError> {
        record.has_next |= record.rules.len() >= FULL_PAGE_RULES;
        if record.rules.is_empty() && !record.has_next {
            self.records.delete(key, version);
            return Ok(());
        }
        Ok(self.records.replace(key, version, &record)?)
    }

    /// Adds rules to a group that is new or guarded, and rejects duplicates. Concurrent additions conflict on
    /// the project's record, which counts rules.
    pub(super) async fn add_rules(
        &mut self,
        group: Uuid,
        rules: Vec<RuleRecord>,
    ) -> Result<Vec<(Uuid, RuleRecord)>, EditError> {
        let mut by_chain: BTreeMap<u8, Vec<(String, usize)>> = BTreeMap::new();
        for (index, rule) in rules.iter().enumerate() {
            let canonical = canonical_form(rule);
            by_chain.entry(chain_of(&canonical)).or_default().push((canonical, index));
        }
        let chain_ids = by_chain.keys().map(|chain| keys::rule_id(group, 0, *chain)).collect();
        let chains = self.read_chains(group, chain_ids).await?;
        // Rule numbers increase with time, so that rules are listed in creation order.
        let first_number = (photon_records::unix_ms() << 12) | u64::from(rand::random::<u16>() >> 4);
        let mut ids = vec![Uuid::nil(); rules.len()];
        for ((chain, additions), mut pages) in by_chain.into_iter().zip(chains) {
            let existing = || pages.iter().flat_map(|page| &page.record.rules);
            let mut by_content: HashMap<_, _> =
                existing().map(|(id, rule)| (canonical_form(rule), Some(*id))).collect();
            let mut used_ids: HashSet<Uuid> = existing().map(|(id, _)| *id).collect();
            // Earlier versions let pages grow without limit. Such a page ends its chain, and gets a successor
            // only when it is rewritten.
            let first_unfilled = pages.iter().position(|page| page.record.rules.len() < FULL_PAGE_RULES);
            let mut page = pages.swap_remove(first_unfilled.unwrap_or(pages.len() - 1));
            for (canonical, index) in additions {
                match by_content.insert(canonical.clone(), None) {
                    Some(Some(rule)) => return Err(EditError::RuleExists { rule }),
                    Some(None) => return Err(EditError::DuplicateRule { rule: canonical }),
                    None => {}
                }
                let mut number = first_number + index as u64;
                while !used_ids.insert(keys::rule_id(group, number, chain)) {
                    number += 1;
                }
                let rule = &rules[index];
                let id = keys::rule_id(group, number, chain);
                self.usage.allocate(Kind::Rule, 1)?;
                if let Some(other) = referenced_group(group, rule) {
                    self.add_dependency(other, (Kind::Rule, id))?;
                }
                page.record.rules.insert(id, rule.clone());
                ids[index] = id;
            }
            self.put_page(page)?;
        }
        Ok(ids.into_iter().zip(rules).collect())
    }

    /// Releases a deleted rule's quota and dependency.
    fn release_rule(&mut self, group: Uuid, id: Uuid, rule: &RuleRecord) {
        self.usage.release(Kind::Rule, 1);
        if let Some(other) = referenced_group(group, rule) {
            self.remove_dependency(other, (Kind::Rule, id));
        }
    }

    /// Deletes a group's rules. Returns false if they do not all fit in one commit.
    pub(super) async fn remove_rules(&mut self, group: Uuid) -> Result<bool, EditError> {
        let store = self.records.store();
        let prefix = keys::rules(self.project, group);
        let mut entries = store.stream_under(&prefix);
        while let Some(entry) = entries.try_next().await? {
            if !self.records.has_capacity_for(GROUP_DELETION_OPERATIONS) {
                return Ok(false);
            }
            let record = entry.decode()?;
            let mut page = RulesPage::new(entry.key, entry.version, record);
            while let Some((id, rule)) = page.record.rules.pop_first() {
                if !self.records.has_capacity_for(GROUP_DELETION_OPERATIONS) {
                    // Leave the rest of the page for the next commit.
                    page.record.rules.insert(id, rule);
                    self.records.replace(page.key, page.version, &page.record)?;
                    return Ok(false);
                }
                page.record.versions.remove(&id);
                self.release_rule(group, id, &rule);
            }
            self.records.delete_unchecked(page.key);
        }
        Ok(true)
    }
}
