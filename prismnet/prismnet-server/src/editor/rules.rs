//! Changes of the rules of security groups.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use metadata_store::{MetadataStore as _, Page, Version};
use prismnet_proto::v1::RuleSpec;
use uuid::Uuid;

use super::{Change, EditError, transaction::Transaction};
use crate::{
    metadata::{
        keys::{self, Kind},
        records::{AddressGroupRecord, GroupRecord, RemoteRecord, RuleRecord, RulesRecord},
    },
    spec::{self, Named},
};

/// Most rules that are added at once, which is one commit. Of those that name other groups, some hundred fit into that.
const RULES_MAX: usize = 10_000;
/// A record with so many rules gets no more. A change rewrites one record of each chain at most, so it fits into a commit however large the group is.
const FULL: usize = 32;
/// What the deletion of a group needs beside its rules, at most, and one rule more.
pub(super) const OPERATIONS_OF_GROUP: usize = 20;

/// Adds rules to a security group, all or none.
#[derive(Debug)]
pub(crate) struct AddRules<'a> {
    pub(crate) group: Uuid,
    pub(crate) rules: &'a [RuleSpec],
}

impl Change for AddRules<'_> {
    type Made = Vec<(Uuid, RuleRecord)>;

    fn wants(&self, project: &str) -> Vec<String> {
        let names: BTreeSet<String> =
            self.rules.iter().take(RULES_MAX).filter_map(|rule| name(project, rule)).collect();
        names.into_iter().chain([keys::object(Kind::Group, project, self.group)]).collect()
    }

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<Self::Made, EditError> {
        transaction.keep_group(self.group).await?;
        transaction.touch::<GroupRecord>(Kind::Group, self.group).await?;
        let rules = transaction.read_rules(self.rules).await?;
        transaction.add_rules(self.group, rules).await
    }
}

/// Deletes a rule.
#[derive(Debug)]
pub(crate) struct DeleteRule {
    pub(crate) group: Uuid,
    pub(crate) id: Uuid,
}

impl Change for DeleteRule {
    type Made = ();

    fn wants(&self, project: &str) -> Vec<String> {
        vec![keys::page(project, self.group, keys::page_of(self.id, 0))]
    }

    async fn decide(&self, transaction: &mut Transaction<'_, '_>) -> Result<(), EditError> {
        let missing = || EditError::Missing { kind: Kind::Rule, named: self.id.to_string() };
        let mut pages = transaction.chains(self.group, vec![self.id]).await?.into_iter().flatten();
        let taken = pages.find_map(|mut page| Some((page.record.rules.remove(&self.id)?, page)));
        let (rule, mut page) = taken.ok_or_else(missing)?;
        page.record.versions.remove(&self.id);
        transaction.lose_rule(self.group, self.id, &rule);
        transaction.touch::<GroupRecord>(Kind::Group, self.group).await?;
        transaction.put_page(page)
    }
}

/// Where it is found which group a rule names, if it names one by its name.
fn name(project: &str, rule: &RuleSpec) -> Option<String> {
    let groups = [(Kind::Group, &rule.remote_group), (Kind::AddressGroup, &rule.remote_address_group)];
    let (kind, named) = groups.into_iter().find(|(_, named)| !named.is_empty())?;
    named.parse::<Uuid>().is_err().then(|| keys::name(kind, project, named))
}

/// A record with some rules of a group, while it is changed.
#[derive(Debug)]
struct RulesPage {
    key: String,
    version: Version,
    record: RulesRecord,
}

impl RulesPage {
    fn new(key: String, version: Version, mut record: RulesRecord) -> Self {
        // The record gets another version, and the rules keep theirs.
        for id in record.rules.keys() {
            record.versions.entry(*id).or_insert(version);
        }
        Self { key, version, record }
    }
}

/// What a rule lets pass. In which chain a rule is follows from these words, so they stay the same for ever. All addresses of a family are anybody's.
fn said(rule: &RuleRecord) -> String {
    let RuleRecord { is_egress, is_ipv6, protocol, first_port, last_port, remote, .. } = *rule;
    let direction = if is_egress { "egress" } else { "ingress" };
    let family = if is_ipv6 { "ipv6" } else { "ipv4" };
    let shown = |number: Option<u16>| number.map_or_else(|| "any".to_owned(), |number| number.to_string());
    let numbers = [protocol.map(u16::from), first_port, last_port].map(shown).join("-");
    let remote = match remote {
        RemoteRecord::Prefix(prefix) if prefix.prefix_len() > 0 => prefix.to_string().replace('/', "-"),
        RemoteRecord::Anybody | RemoteRecord::Prefix(_) => "anybody".to_owned(),
        RemoteRecord::Group(id) => format!("group-{id}"),
        RemoteRecord::AddressGroup(id) => format!("address-group-{id}"),
    };
    format!("{direction}-{family}-{numbers}-{remote}")
}

/// What a rule cannot be without, beside its own group.
fn needs(group: Uuid, rule: &RuleRecord) -> Option<Uuid> {
    match rule.remote {
        RemoteRecord::Group(other) if other != group => Some(other),
        RemoteRecord::AddressGroup(other) => Some(other),
        _ => None,
    }
}

/// The number of the chain that has the rules that say this.
fn chain_of(said: &str) -> u8 {
    // FNV-1a.
    let add = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let hash = said.bytes().fold(0x811c_9dc5, add);
    hash.to_be_bytes().into_iter().fold(0, |number, byte| number ^ byte)
}

impl Transaction<'_, '_> {
    /// What rules are, with whom they name. They stay.
    pub(super) async fn read_rules(&mut self, specs: &[RuleSpec]) -> Result<Vec<RuleRecord>, EditError> {
        let mut rules = Vec::new();
        for (index, spec) in spec::at_most("rules", specs, RULES_MAX)?.iter().enumerate() {
            rules.push(self.read_rule(spec).await.map_err(|error| error.within("rules", index))?);
        }
        Ok(rules)
    }

    async fn read_rule(&mut self, spec: &RuleSpec) -> Result<RuleRecord, EditError> {
        let remote = match spec::remote(spec)? {
            Named::Anybody => RemoteRecord::Anybody,
            Named::Prefix(prefix) => RemoteRecord::Prefix(prefix),
            Named::Group(named) => {
                let id = self.id(Kind::Group, named).await?;
                self.keep_group(id).await?;
                RemoteRecord::Group(id)
            }
            Named::AddressGroup(named) => {
                let id = self.id(Kind::AddressGroup, named).await?;
                if !self.records.keeps(&keys::object(Kind::AddressGroup, self.project, id)) {
                    let (version, _): (_, AddressGroupRecord) = self.object(Kind::AddressGroup, id).await?;
                    self.keep_own(Kind::AddressGroup, id, version);
                }
                RemoteRecord::AddressGroup(id)
            }
        };
        Ok(RuleRecord { stamp: self.stamp(), ..spec::rule(spec, remote)? })
    }

    /// The chains that these rules are in, each up to its last record, which is empty if it is not there.
    async fn chains(&mut self, group: Uuid, rules: Vec<Uuid>) -> Result<Vec<Vec<RulesPage>>, EditError> {
        let mut chains: Vec<Vec<RulesPage>> = rules.iter().map(|_| Vec::new()).collect();
        for number in 0.. {
            let goes_on = |chain: &[RulesPage]| chain.last().is_none_or(|last| last.record.has_next);
            let open = chains.iter_mut().zip(&rules).filter(|(chain, _)| goes_on(chain));
            let key = |rule: &Uuid| keys::page(self.project, group, keys::page_of(*rule, number));
            let open: Vec<_> = open.map(|(chain, rule)| (chain, key(rule))).collect();
            if open.is_empty() {
                break;
            }
            self.records.fetch(open.iter().map(|(_, key)| key.clone()).collect()).await?;
            for (chain, key) in open {
                let (version, record) = self.records.read(&key).await?.unwrap_or_default();
                chain.push(RulesPage::new(key, version, record));
            }
        }
        Ok(chains)
    }

    /// Writes it anew, or takes it away if nothing is left in it or behind it.
    fn put_page(&mut self, RulesPage { key, version, mut record }: RulesPage) -> Result<(), EditError> {
        record.has_next |= record.rules.len() >= FULL;
        if record.rules.is_empty() && !record.has_next {
            self.records.delete(key, version);
            return Ok(());
        }
        Ok(self.records.replace(key, version, &record)?)
    }

    /// Adds rules to a group that stays, or is new. None of them may say what another one says; the project's record, which counts rules,
    /// keeps anybody from adding one meanwhile.
    pub(super) async fn add_rules(
        &mut self,
        group: Uuid,
        rules: Vec<RuleRecord>,
    ) -> Result<Vec<(Uuid, RuleRecord)>, EditError> {
        let mut by_chain: BTreeMap<u8, Vec<(String, usize)>> = BTreeMap::new();
        for (place, rule) in rules.iter().enumerate() {
            let said = said(rule);
            by_chain.entry(chain_of(&said)).or_default().push((said, place));
        }
        let firsts = by_chain.keys().map(|chain| keys::rule_id(group, 0, *chain)).collect();
        let chains = self.chains(group, firsts).await?;
        // Later rules have larger numbers, so that people see them in the order in which they were made.
        let first = (photon_records::unix_ms() << 12) | u64::from(rand::random::<u16>() >> 4);
        let mut ids = vec![Uuid::nil(); rules.len()];
        for ((chain, wanted), mut pages) in by_chain.into_iter().zip(chains) {
            let there = || pages.iter().flat_map(|page| &page.record.rules);
            let mut known: HashMap<_, _> = there().map(|(id, rule)| (said(rule), Some(*id))).collect();
            let mut taken: HashSet<Uuid> = there().map(|(id, _)| *id).collect();
            // Earlier versions have let records grow. Such a one is the last of its chain, which goes on only by a change of it.
            let roomy = pages.iter().position(|page| page.record.rules.len() < FULL);
            let mut page = pages.swap_remove(roomy.unwrap_or(pages.len() - 1));
            for (said, place) in wanted {
                match known.insert(said.clone(), None) {
                    Some(Some(rule)) => return Err(EditError::SameRule { rule }),
                    Some(None) => return Err(EditError::RuleTwice { said }),
                    None => {}
                }
                let mut number = first + place as u64;
                while !taken.insert(keys::rule_id(group, number, chain)) {
                    number += 1;
                }
                let (rule, id) = (&rules[place], keys::rule_id(group, number, chain));
                self.held.gain(Kind::Rule, 1)?;
                needs(group, rule).map_or(Ok(()), |other| self.bind(other, (Kind::Rule, id)))?;
                page.record.rules.insert(id, rule.clone());
                ids[place] = id;
            }
            self.put_page(page)?;
        }
        Ok(ids.into_iter().zip(rules).collect())
    }

    /// Notes that a rule goes.
    fn lose_rule(&mut self, group: Uuid, id: Uuid, rule: &RuleRecord) {
        self.held.lose(Kind::Rule, 1);
        if let Some(other) = needs(group, rule) {
            self.unbind(other, (Kind::Rule, id));
        }
    }

    /// Takes away the rules of a group; false if there are more than fit into one commit.
    pub(super) async fn remove_rules(&mut self, group: Uuid) -> Result<bool, EditError> {
        let (store, prefix, mut token) = (self.records.store(), keys::rules(self.project, group), None);
        loop {
            let Page { records, next, .. } = store.scan(&prefix, 0, token.as_ref()).await?;
            for found in records {
                if !self.records.has_room_for(OPERATIONS_OF_GROUP) {
                    return Ok(false);
                }
                let record = found.decode()?;
                let mut page = RulesPage::new(found.key, found.version, record);
                while let Some((id, rule)) = page.record.rules.pop_first() {
                    if !self.records.has_room_for(OPERATIONS_OF_GROUP) {
                        // The next commit goes on with it.
                        page.record.rules.insert(id, rule);
                        self.records.replace(page.key, page.version, &page.record)?;
                        return Ok(false);
                    }
                    page.record.versions.remove(&id);
                    self.lose_rule(group, id, &rule);
                }
                self.records.delete_along(page.key);
            }
            token = next;
            if token.is_none() {
                return Ok(true);
            }
        }
    }
}
