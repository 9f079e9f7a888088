//! The lookup algorithm of RFC 1034 §4.3.2, with the clarifications of RFC 2181, RFC 2308, RFC 4592, RFC 6672
//! and RFC 8020.
//!
//! CNAMEs are followed across all zones of the catalog, as is allowed for a server that is authoritative for
//! both names. A chain ends when it leaves the catalog, revisits a name or reaches [`CHAIN_MAX`] links.

use super::{
    Rcode, additional,
    proofs::Proofs,
    query::Query,
    reply::{Full, Reply, Section},
};
use crate::{
    Catalog, Zone,
    labels::Labels,
    name::NAME_BYTES_MAX,
    rtype,
    zone::{
        blob::{Blob, RECORD_HEAD},
        node::Node,
    },
};

/// Maximum number of links followed in a CNAME chain.
pub(crate) const CHAIN_MAX: usize = 16;

/// A chain also ends at this size, so that compression pointers reach all of the next link. Only signed
/// chains get so long.
const CHAIN_BYTES_MAX: usize = 11 << 10;

/// The result of one lookup step.
pub(crate) enum Next {
    /// The reply is complete.
    Done,
    /// A CNAME was written. Continue with its target, which is at this offset in the reply.
    Follow(usize),
}

/// The names and DNAMEs that a CNAME chain has visited, as offsets in the reply.
#[derive(Default)]
pub(crate) struct ChainHistory {
    names: [u16; CHAIN_MAX],
    length: usize,
    /// Offsets of the DNAME records in the reply. Each is written once, however often it applies.
    dnames: [u16; CHAIN_MAX],
    dname_count: usize,
}

/// Answers `query` into `reply`.
pub(crate) fn resolve(catalog: &Catalog, query: &Query, reply: &mut Reply<'_>) {
    let Some(zone) = find_zone(catalog, &query.name, query.rtype) else { return reply.fail(Rcode::REFUSED) };
    let first_zone = zone;
    reply.set_authoritative();
    let rtype = query.rtype;
    if rtype == rtype::SOA {
        answer_expire(zone, query, reply);
    }
    let mut history = ChainHistory::default();
    let proofs = &mut Proofs::new(catalog, rtype);
    let mut next =
        Step { zone, name: &query.name, rtype, first: true, reply, history: &mut history, proofs }.run();
    history.record_name(&query.name);
    while let Ok(Next::Follow(offset)) = next {
        if reply.written().len() > CHAIN_BYTES_MAX {
            break;
        }
        let Some(name) = Labels::from_message(reply.written(), offset) else { break };
        if history.contains(&name, reply.written()) || history.record_name(&name) {
            break;
        }
        let Some(zone) = find_zone(catalog, &name, rtype) else { break };
        if !std::ptr::eq(zone, first_zone) && is_foreign(catalog, query, &name) {
            break;
        }
        next = Step { zone, name: &name, rtype, first: false, reply, history: &mut history, proofs }.run();
    }
    if next.is_err() || proofs.put_expansions(reply).is_err() {
        reply.truncate();
    }
}

/// Answers the EXPIRE option of a query for a zone's SOA. A primary returns the SOA's field (RFC 7314 §3.1).
#[cold]
fn answer_expire(zone: &Zone, query: &Query, reply: &mut Reply<'_>) {
    if query.edns.is_some_and(|edns| edns.expire)
        && query.name.depth() == zone.depth()
        && let Some(seconds) = zone.expire_s()
    {
        reply.set_expire(seconds.to_be_bytes());
    }
}

/// Finds the zone that is authoritative for a name. The parent zone answers DS queries (RFC 4035 §3.1.4.1).
pub(crate) fn find_zone<'a>(catalog: &'a Catalog, name: &Labels, rtype: u16) -> Option<&'a Zone> {
    let depth = name.depth();
    let parent = if rtype == rtype::DS && depth > 0 { catalog.find(name, depth - 1) } else { None };
    parent.or_else(|| catalog.find(name, depth))
}

impl ChainHistory {
    /// Records a visited name. Returns true if the chain is too long.
    fn record_name(&mut self, name: &Labels) -> bool {
        let Some(slot) = self.names.get_mut(self.length) else { return true };
        *slot = name.offset_at(name.depth());
        self.length += 1;
        false
    }

    fn contains(&self, name: &Labels, message: &[u8]) -> bool {
        let offsets = self.names.iter().take(self.length);
        offsets
            .filter_map(|&offset| Labels::from_message(message, usize::from(offset)))
            .any(|other| other.is_same_name(name))
    }

    /// Returns the reply offset of the DNAME owned by the ancestor of `name` at `depth`, if it is already
    /// written.
    fn dname_offset(&self, name: &Labels, depth: usize, message: &[u8]) -> Option<usize> {
        let starts = self.dnames.iter().take(self.dname_count).map(|&start| usize::from(start));
        let has_same_owner = |start: &usize| {
            Labels::from_message(message, *start)
                .is_some_and(|owner| owner.depth() == depth && name.is_within(&owner, depth))
        };
        starts.into_iter().find(has_same_owner)
    }

    fn record_dname(&mut self, start: usize) {
        if let (Some(slot), Ok(start)) = (self.dnames.get_mut(self.dname_count), u16::try_from(start)) {
            *slot = start;
            self.dname_count += 1;
        }
    }
}

/// The lookup of one name of the chain in its zone.
pub(crate) struct Step<'a, 'b, 'o> {
    pub(crate) zone: &'a Zone,
    pub(crate) name: &'b Labels,
    pub(crate) rtype: u16,
    /// Whether `name` is the query name rather than a CNAME target.
    pub(crate) first: bool,
    pub(crate) reply: &'b mut Reply<'o>,
    history: &'b mut ChainHistory,
    proofs: &'b mut Proofs<'a>,
}

impl<'a> Step<'a, '_, '_> {
    /// Whether the reply gets signatures and proofs from this zone.
    pub(crate) fn is_signed(&self) -> bool {
        self.zone.is_signed() && self.reply.dnssec_ok()
    }

    /// Appends a record set of `node` with its signatures, and returns its start offset.
    fn put(
        &mut self,
        section: Section,
        depth: usize,
        node: Node<'_>,
        rtype: u16,
        set: Blob<'_>,
    ) -> Result<usize, Full> {
        let start = self.reply.put(section, self.name, depth, set)?;
        if self.is_signed() {
            for rrsig in node.signatures(rtype) {
                self.reply.put_record(section, (&[], self.name, depth), rrsig, set.ttl())?;
            }
        }
        Ok(start)
    }

    /// Charges the reply to an existing name and type, so that random labels or types do not evade the rate
    /// limit.
    fn charge(&mut self, depth: usize, rtype: u16) {
        if self.first {
            self.reply.flow = (self.name.hash_at(depth), rtype);
        }
    }

    fn run(&mut self) -> Result<Next, Full> {
        let depth = self.name.depth();
        for ancestor_depth in self.zone.depth()..depth {
            if !self.zone.may_have_cut_or_dname(ancestor_depth) {
                continue;
            }
            let Some(node) = self.zone.find(self.name, ancestor_depth) else { break };
            self.charge(ancestor_depth, rtype::NS);
            if node.is_cut() {
                return self.put_referral(node, ancestor_depth);
            }
            if node.is_dname() {
                return self.apply_dname(node, ancestor_depth);
            }
        }
        self.charge(depth, 0);
        match self.zone.find(self.name, depth) {
            Some(node) if node.is_cut() && self.rtype != rtype::DS => self.put_referral(node, depth),
            Some(node) => self.serve(node, depth),
            None => self.expand_wildcard(),
        }
    }

    /// Answers for a nonexistent name: from a matching wildcard (RFC 4592 §3.3), or else with NXDOMAIN.
    fn expand_wildcard(&mut self) -> Result<Next, Full> {
        let wildcard = self.zone.wildcard_for(self.name);
        let source =
            if wildcard.is_some() { self.zone.closest_encloser(self.name) } else { self.zone.depth() };
        self.charge(source, rtype::ANY);
        match wildcard {
            Some(wildcard) if wildcard.is_cut() => self.put_referral(wildcard, self.name.depth()),
            Some(wildcard) => {
                if self.is_signed() {
                    self.proofs.record_expansion(self.name);
                }
                self.serve(wildcard, self.name.depth())
            }
            None => {
                self.reply.fail(Rcode::NAME_ERROR);
                self.deny()
            }
        }
    }

    /// Answers from `node`, which is the exact match or a matching wildcard.
    fn serve(&mut self, node: Node<'a>, depth: usize) -> Result<Next, Full> {
        if self.rtype == rtype::ANY {
            return self.serve_any(node, depth);
        }
        if let Some(set) = node.set(self.rtype) {
            if self.first {
                self.reply.flow.1 = self.rtype;
            }
            let start = self.put(Section::Answer, depth, node, self.rtype, set)?;
            self.proofs.put_expansions(self.reply)?;
            additional::append_for_answer(self, self.rtype, set, start);
            return Ok(Next::Done);
        }
        if node.is_alias()
            && let Some(alias) = node.set(rtype::CNAME)
        {
            let start = self.put(Section::Answer, depth, node, rtype::CNAME, alias)?;
            return Ok(Next::Follow(start + RECORD_HEAD));
        }
        self.deny()
    }

    /// Answers an ANY query with a single record set (RFC 8482 §4.1).
    fn serve_any(&mut self, node: Node<'a>, depth: usize) -> Result<Next, Full> {
        let is_generated = |rtype| self.zone.is_signed() && matches!(rtype, rtype::RRSIG | rtype::NSEC);
        match node.all_sets().find(|(rtype, _)| !is_generated(*rtype)) {
            Some((rtype, set)) => {
                self.put(Section::Answer, depth, node, rtype, set)?;
                Ok(Next::Done)
            }
            None => self.deny(),
        }
    }

    /// Writes a negative response, with the SOA in the authority section (RFC 2308 §2).
    fn deny(&mut self) -> Result<Next, Full> {
        match self.zone.negative_soa() {
            Some(soa) => {
                self.put(Section::Authority, self.zone.depth(), self.zone.apex(), rtype::SOA, soa)?;
                if self.is_signed() {
                    self.proofs.put_denial(self.zone, self.name, self.reply)?;
                }
            }
            None => self.reply.fail(Rcode::SERVER_FAILURE),
        }
        Ok(Next::Done)
    }

    /// Applies a DNAME of an ancestor (RFC 6672 §3.2).
    fn apply_dname(&mut self, node: Node<'a>, depth: usize) -> Result<Next, Full> {
        let Some(set) = node.set(rtype::DNAME) else { return self.deny() };
        let start = match self.history.dname_offset(self.name, depth, self.reply.written()) {
            Some(start) => start,
            None => self.put(Section::Answer, depth, node, rtype::DNAME, set)?,
        };
        self.history.record_dname(start);
        let target = start + RECORD_HEAD;
        let prefix = self.name.length() - self.name.suffix(depth).len();
        let target_length = set.data_ranges().next().map_or(0, |(from, to)| to - from);
        if prefix + target_length > NAME_BYTES_MAX {
            self.reply.fail(Rcode::NAME_TOO_LONG);
            return Ok(Next::Done);
        }
        let offset = self.reply.put_synthesized(self.name, depth, target, set.ttl())?;
        Ok(if self.rtype == rtype::CNAME { Next::Done } else { Next::Follow(offset) })
    }

    /// Writes a referral to the name servers of a delegation (RFC 1034 §4.3.2 step 3b).
    fn put_referral(&mut self, node: Node<'a>, depth: usize) -> Result<Next, Full> {
        let Some(set) = node.set(rtype::NS) else { return self.deny() };
        if self.first {
            self.reply.set_referral();
        }
        let start = self.reply.put(Section::Authority, self.name, depth, set)?;
        if self.is_signed() {
            // Add the DS, or the NSEC that proves its absence (RFC 4035 §3.1.4).
            match node.set(rtype::DS) {
                Some(ds) => drop(self.put(Section::Authority, depth, node, rtype::DS, ds)?),
                None => self.proofs.put_nsec(self.zone, self.name, Some(node), self.reply)?,
            }
        }
        self.proofs.put_expansions(self.reply)?;
        additional::append_for_referral(self, depth, set, start)?;
        Ok(Next::Done)
    }
}

/// Whether an alias leads into a zone that is restricted to another project than the question's zone.
fn is_foreign(catalog: &Catalog, query: &Query, target: &Labels) -> bool {
    let project = catalog.project_of(target, query.rtype);
    project.is_some() && project != catalog.project_of(&query.name, query.rtype)
}
