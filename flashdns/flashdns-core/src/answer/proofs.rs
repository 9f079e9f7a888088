//! Authenticated denial of existence: the NSEC records of negative and wildcard answers (RFC 4035 §3.1.3).

use super::{
    reply::{Full, Reply, Section},
    resolve::{CHAIN_MAX, find_zone},
};
use crate::{
    Catalog, Zone,
    labels::Labels,
    rtype,
    zone::{node::Node, nsec_index::SortKey},
};

/// The proofs of one reply.
pub(super) struct Proofs<'a> {
    catalog: &'a Catalog,
    rtype: u16,
    /// Offsets in the reply of names that a wildcard matched. Their proofs wait until the answer section is
    /// complete.
    expansions: [u16; CHAIN_MAX],
    pending: usize,
    /// The addresses of the nodes whose NSEC is in the reply, followed by zeros.
    written: Option<[usize; CHAIN_MAX + 2]>,
}

impl<'a> Proofs<'a> {
    pub(super) fn new(catalog: &'a Catalog, rtype: u16) -> Proofs<'a> {
        Proofs { catalog, rtype, expansions: [0; CHAIN_MAX], pending: 0, written: None }
    }

    pub(super) fn record_expansion(&mut self, name: &Labels) {
        if let Some(slot) = self.expansions.get_mut(self.pending) {
            *slot = name.offset_at(name.depth());
            self.pending += 1;
        }
    }

    /// Proves that the names which a wildcard matched do not exist themselves.
    #[inline]
    pub(super) fn put_expansions(&mut self, reply: &mut Reply<'_>) -> Result<(), Full> {
        for offset in self.expansions.into_iter().take(std::mem::take(&mut self.pending)) {
            if let Some(name) = Labels::from_message(reply.written(), usize::from(offset))
                && let Some(zone) = find_zone(self.catalog, &name, self.rtype)
            {
                let key = SortKey::from_ancestor(zone, &name, name.depth());
                self.put_nsec(zone, &name, zone.covering(&key), reply)?;
            }
        }
        Ok(())
    }

    /// Proves that neither the name nor a wildcard has the requested type.
    pub(super) fn put_denial(
        &mut self,
        zone: &Zone,
        name: &Labels,
        reply: &mut Reply<'_>,
    ) -> Result<(), Full> {
        let node = zone.find(name, name.depth());
        let node_with_nsec = node.filter(|node| node.set(rtype::NSEC).is_some());
        let proof_node =
            node_with_nsec.or_else(|| zone.covering(&SortKey::from_ancestor(zone, name, name.depth())));
        self.put_nsec(zone, name, proof_node, reply)?;
        if node.is_none() {
            let mut wildcard = SortKey::from_ancestor(zone, name, zone.closest_encloser(name));
            wildcard.push_label(b"*");
            self.put_nsec(zone, name, zone.covering(&wildcard), reply)?;
        }
        Ok(())
    }

    /// Appends a node's NSEC record and its signatures, unless the reply already has them. The owner is
    /// compressed against `name`.
    pub(super) fn put_nsec(
        &mut self,
        zone: &Zone,
        name: &Labels,
        node: Option<Node<'_>>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Full> {
        let Some((node, nsec)) = node.and_then(|node| Some((node, node.set(rtype::NSEC)?))) else {
            return Ok(());
        };
        let below_apex = node.name().len().saturating_sub(zone.name().as_wire().len());
        // A zone stores two copies of its apex node, so always use the address of the same one.
        let address = if below_apex == 0 { zone.apex() } else { node }.as_bytes().as_ptr().addr();
        let slot = self.written.get_or_insert_default().iter_mut().find(|slot| [0, address].contains(slot));
        if slot.is_some_and(|slot| std::mem::replace(slot, address) == address) {
            return Ok(());
        }
        let owner = (&node.name()[..below_apex], name, zone.depth());
        let mut records = nsec.iter_records().chain(node.signatures(rtype::NSEC));
        records.try_for_each(|record| reply.put_record(Section::Authority, owner, record, nsec.ttl()))
    }
}
