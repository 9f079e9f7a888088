//! The zone signer: adds DNSKEY, CDS, CDNSKEY, NSEC and RRSIG records to a zone (RFC 4035 §2).
//!
//! The result depends only on the zone and the [`Signer`]. So all nodes compute identical records without
//! coordination, and a secondary can take each IXFR from a different node. Earlier versions only save work.

mod key;

use std::collections::BTreeSet;

pub use self::key::{Key, algorithm, ds, ds_matches, key_algorithm, key_tag};
use crate::{Change, Name, RrSet, Zone, ZoneError, rtype, zone::nsec_index::NsecIndex};

/// Maximum number of signatures at one owner. More might not fit in one record set, and one owner must not
/// make the whole zone unsignable.
const SIGNATURES_MAX: usize = 180;
/// The same limit in bytes of data, for longer signatures than those of ECDSA P-256.
const SIGNATURE_BYTES_MAX: usize = SIGNATURES_MAX * (18 + 255 + 64);

/// The keys and parameters that one version of a zone is signed with.
#[derive(Debug, Clone)]
pub struct Signer {
    /// The keys that sign the DNSKEY, CDS and CDNSKEY records.
    pub ksks: Vec<Key>,
    /// The keys that sign all other records.
    pub zsks: Vec<Key>,
    /// The DNSKEY records to publish, including keys that do not sign.
    pub dnskeys: Vec<Box<[u8]>>,
    /// The DNSKEY that the parent should have a DS for. `None` asks it to remove the DS (RFC 8078 §4).
    /// An empty one asks for nothing.
    pub cdnskey: Option<Box<[u8]>>,
    /// TTL of the DNSKEY, CDS and CDNSKEY records.
    pub dnskey_ttl: u32,
    /// Start of the signatures' validity, in Unix seconds.
    pub inception: u32,
    /// End of the signatures' validity, in Unix seconds.
    pub expiration: u32,
}

impl Signer {
    /// Signs a whole zone, reusing the signatures in `cache` that still apply.
    ///
    /// # Errors
    /// A generated record set does not fit a message.
    pub fn sign(&self, zone: &Zone, cache: Option<&Zone>) -> Result<Zone, ZoneError> {
        let index = NsecIndex::new(zone, zone.names().filter(|name| needs_nsec(zone, name)));
        let cache = cache.filter(|cache| cache.is_signed());
        let sets = zone.names().flat_map(|name| self.signed_sets(zone, &index, &name, cache));
        let mut signed = Zone::compile(zone.name().clone(), sets)?;
        signed.nsec_index = Some(index);
        Ok(signed)
    }

    /// Signs only the names that changed since `previous`. `signed` is this signer's output for `previous`.
    ///
    /// # Errors
    /// Same as [`Signer::sign`].
    pub fn sign_changes(&self, zone: &Zone, previous: &Zone, signed: &Zone) -> Result<Zone, ZoneError> {
        let mut names = zone.changed_names(previous);
        let affects_subtree = |name| {
            occludes(zone, name) != occludes(previous, name)
                && previous.has_names_below(name)
                && zone.has_names_below(name)
        };
        let is_local = nsec_ttl(zone) == nsec_ttl(previous) && !names.iter().any(affects_subtree);
        let Some(mut index) = signed.nsec_index.clone().filter(|_| is_local) else {
            return self.sign(zone, Some(signed));
        };
        let relinked: Vec<Name> =
            names.iter().filter(|name| index.set(name, needs_nsec(zone, name))).cloned().collect();
        names.extend(relinked.iter().filter_map(|name| index.predecessor(name)).cloned());
        let mut changes = Vec::new();
        for name in &names {
            let old = signed.rrsets_at(name).into_iter();
            changes.extend(old.map(|set| Change::Delete { owner: set.owner, rtype: set.rtype }));
            changes.extend(self.signed_sets(zone, &index, name, Some(signed)).into_iter().map(Change::Put));
        }
        let mut signed = signed.with_changes(&changes)?;
        signed.nsec_index = Some(index);
        Ok(if signed.needs_merge() { signed.merged() } else { signed })
    }

    /// Returns all record sets of the signed zone at `name`.
    fn signed_sets(&self, zone: &Zone, index: &NsecIndex, name: &Name, cache: Option<&Zone>) -> Vec<RrSet> {
        let mut sets = zone.rrsets_at(name);
        sets.retain(|set| !is_generated(set.rtype));
        let Some(next) = index.successor(name) else { return sets };
        let is_apex = name == zone.name();
        if is_apex {
            self.add_keys(name, &mut sets);
        }
        let is_cut = !is_apex && sets.iter().any(|set| set.rtype == rtype::NS);
        let types = sets
            .iter()
            .map(|set| set.rtype)
            .filter(|&rtype| !is_cut || matches!(rtype, rtype::NS | rtype::DS));
        let bitmap_types = types.chain([rtype::RRSIG, rtype::NSEC]).collect();
        let data = vec![nsec(next, &bitmap_types)];
        sets.push(RrSet { owner: name.clone(), rtype: rtype::NSEC, ttl: nsec_ttl(zone), data });
        sets.sort_by_key(|set| set.rtype);
        let authoritative = sets.iter().filter(|set| !is_cut || matches!(set.rtype, rtype::DS | rtype::NSEC));
        let mut bytes = 0;
        let data = authoritative
            .flat_map(|set| self.signatures(zone.name(), set, cache))
            .take(SIGNATURES_MAX)
            .take_while(|rrsig| {
                bytes += rrsig.len();
                bytes <= SIGNATURE_BYTES_MAX
            })
            .collect();
        // Answers and transfers give each signature the TTL of the set that it covers.
        let ttl = sets.iter().map(|set| set.ttl).min().unwrap_or(0);
        sets.push(RrSet { owner: name.clone(), rtype: rtype::RRSIG, ttl, data });
        sets
    }

    /// Adds the DNSKEY, CDS and CDNSKEY sets. The zone's stored records of these types are kept, so that
    /// another provider's keys can be published during a migration.
    fn add_keys(&self, apex: &Name, sets: &mut Vec<RrSet>) {
        let with_stored = |rtype, own: &[Box<[u8]>]| {
            let stored = sets.iter().filter(|set| set.rtype == rtype).flat_map(|set| &set.data);
            Vec::from_iter(stored.chain(own).cloned().collect::<BTreeSet<_>>())
        };
        let (cds, cdnskeys) = match &self.cdnskey {
            Some(dnskey) if dnskey.is_empty() => {
                (with_stored(rtype::CDS, &[]), with_stored(rtype::CDNSKEY, &[]))
            }
            Some(dnskey) => (
                with_stored(rtype::CDS, &[ds(apex, dnskey)]),
                with_stored(rtype::CDNSKEY, std::slice::from_ref(dnskey)),
            ),
            // A request for removal must be the only record of its set.
            None => (vec![[0; 5].into()], vec![[0, 0, 3, 0, 0].into()]),
        };
        let added = [
            (rtype::DNSKEY, with_stored(rtype::DNSKEY, &self.dnskeys)),
            (rtype::CDS, cds),
            (rtype::CDNSKEY, cdnskeys),
        ];
        sets.retain(|set| !is_key_type(set.rtype) && set.rtype != rtype::ZONEMD);
        for (rtype, data) in added.into_iter().filter(|(_, data)| !data.is_empty()) {
            sets.push(RrSet { owner: apex.clone(), rtype, ttl: self.dnskey_ttl, data });
        }
    }

    fn signatures(&self, apex: &Name, set: &RrSet, cache: Option<&Zone>) -> Vec<Box<[u8]>> {
        let cache = cache.filter(|cache| cache.rrset(&set.owner, set.rtype).as_ref() == Some(set));
        let cached = cache
            .and_then(|cache| cache.rrset(&set.owner, rtype::RRSIG))
            .map(|set| set.data)
            .unwrap_or_default();
        let keys = if is_key_type(set.rtype) && set.owner == *apex { &self.ksks } else { &self.zsks };
        let sign = |key: &Key| {
            let header = key.rrsig_header(apex, set, self.inception, self.expiration);
            cached
                .iter()
                .find(|rrsig| rrsig.starts_with(&header))
                .cloned()
                .unwrap_or_else(|| key.sign(&header, set))
        };
        keys.iter().map(sign).collect()
    }
}

/// Types that only a signer can create. A signed zone does not serve stored records of these types.
pub(crate) fn is_generated(rtype: u16) -> bool {
    matches!(rtype, rtype::RRSIG | rtype::NSEC | rtype::NSEC3 | rtype::NSEC3PARAM)
}

pub(crate) fn is_key_type(rtype: u16) -> bool {
    matches!(rtype, rtype::DNSKEY | rtype::CDS | rtype::CDNSKEY)
}

/// Whether the names below this one are not authoritative.
fn occludes(zone: &Zone, name: &Name) -> bool {
    zone.node(name.as_wire()).is_some_and(|node| node.is_cut() || node.is_dname())
}

fn needs_nsec(zone: &Zone, name: &Name) -> bool {
    let mut ancestors = std::iter::successors(name.parent(), Name::parent);
    zone.node(name.as_wire()).is_some_and(|node| node.all_sets().any(|(rtype, _)| !is_generated(rtype)))
        && !ancestors
            .any(|ancestor| zone.may_have_cut_or_dname(ancestor.depth()) && occludes(zone, &ancestor))
}

/// NSEC records use the zone's negative TTL (RFC 9077).
fn nsec_ttl(zone: &Zone) -> u32 {
    zone.negative_soa().map_or(0, |soa| soa.ttl())
}

/// The data of an NSEC record (RFC 4034 §4.1).
fn nsec(next: &Name, types: &BTreeSet<u16>) -> Box<[u8]> {
    let mut data = next.as_wire().to_vec();
    let types: Vec<[u8; 2]> = types.iter().map(|rtype| rtype.to_be_bytes()).collect();
    for window in types.chunk_by(|a, b| a[0] == b[0]) {
        let mut bitmap = [0_u8; 32];
        let mut length = 0;
        for [_, low] in window {
            bitmap[usize::from(low / 8)] |= 0x80 >> (low % 8);
            length = low / 8 + 1;
        }
        data.extend([window[0][0], length]);
        data.extend(&bitmap[..usize::from(length)]);
    }
    data.into()
}
