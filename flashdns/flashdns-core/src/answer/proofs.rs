//! Authenticated denial of existence: the NSEC records of negative and wildcard answers (RFC 4035 §3.1.3).

use super::{
    reply::{Full, Reply, Section},
    resolve::{CHAIN_MAX, zone_of},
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
    /// Offsets in the reply of names that a wildcard matched. Their proofs wait until the answer section is complete.
    expansions: [u16; CHAIN_MAX],
    pending: usize,
    /// The addresses of the nodes whose NSEC is in the reply, followed by zeros.
    written: Option<[usize; CHAIN_MAX + 2]>,
}

impl<'a> Proofs<'a> {
    pub(super) fn new(catalog: &'a Catalog, rtype: u16) -> Proofs<'a> {
        Proofs { catalog, rtype, expansions: [0; CHAIN_MAX], pending: 0, written: None }
    }

    pub(super) fn note_expansion(&mut self, name: &Labels) {
        if let Some(slot) = self.expansions.get_mut(self.pending) {
            *slot = name.place(name.depth());
            self.pending += 1;
        }
    }

    /// Proves that the names which a wildcard matched do not exist themselves.
    #[inline]
    pub(super) fn put_expansions(&mut self, reply: &mut Reply<'_>) -> Result<(), Full> {
        for place in self.expansions.into_iter().take(std::mem::take(&mut self.pending)) {
            if let Some(name) = Labels::of(reply.written(), usize::from(place))
                && let Some(zone) = zone_of(self.catalog, &name, self.rtype)
            {
                self.put_nsec(zone, &name, zone.covering(&SortKey::of(zone, &name, name.depth())), reply)?;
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
        let own = node.filter(|node| node.set(rtype::NSEC).is_some());
        self.put_nsec(
            zone,
            name,
            own.or_else(|| zone.covering(&SortKey::of(zone, name, name.depth()))),
            reply,
        )?;
        if node.is_none() {
            let mut wildcard = SortKey::of(zone, name, zone.closest_encloser(name));
            wildcard.push_label(b"*");
            self.put_nsec(zone, name, zone.covering(&wildcard), reply)?;
        }
        Ok(())
    }

    /// Appends a node's NSEC record and its signatures, unless they are there. The owner is compressed against `name`.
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
        // A zone holds its apex twice.
        let address = if below_apex == 0 { zone.apex() } else { node }.as_bytes().as_ptr().addr();
        let slot = self.written.get_or_insert_default().iter_mut().find(|slot| [0, address].contains(slot));
        if slot.is_some_and(|slot| std::mem::replace(slot, address) == address) {
            return Ok(());
        }
        let owner = (&node.name()[..below_apex], name, zone.depth());
        let mut records = nsec.each().chain(node.signatures(rtype::NSEC));
        records.try_for_each(|record| reply.put_record(Section::Authority, owner, record, nsec.ttl()))
    }
}
