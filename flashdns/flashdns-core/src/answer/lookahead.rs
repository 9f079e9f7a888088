//! Speeds up a batch of queries by prefetching their zone data.
//!
//! Most of the time per query goes to two cache misses: the slot in the zone's hash table and the node that
//! it points to. The loads of different queries are independent, so the CPU overlaps them if they are issued
//! back to back. This module parses all queries of a batch, loads all their slots, loads all their nodes, and
//! then answers each from the CPU cache through the ordinary code path.

use std::{fmt, hint::black_box};

use super::{Client, Header, Outcome, Query, QueryError, Transport, resolve::find_zone, write_reply};
use crate::Catalog;

/// A reusable buffer for the parsed queries of a batch.
pub struct Lookahead {
    slots: Box<[Slot]>,
}

struct Slot {
    parsed: Query,
    /// The message's header and parse result. `None` if the message gets no reply.
    parse_state: Option<(Header, Result<(), QueryError>)>,
}

impl fmt::Debug for Lookahead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lookahead").field("queries_max", &self.slots.len()).finish_non_exhaustive()
    }
}

impl Lookahead {
    /// Creates a buffer for up to `queries_max` queries. No other method allocates.
    pub fn new(queries_max: usize) -> Lookahead {
        let slot = || Slot { parsed: Query::default(), parse_state: None };
        Lookahead { slots: (0..queries_max).map(|_| slot()).collect() }
    }

    /// Parses a batch of queries and prefetches their zone data. Queries beyond the capacity are ignored.
    pub fn read<'q>(&mut self, catalog: &Catalog, queries: impl IntoIterator<Item = &'q [u8]>) {
        let mut filled = 0;
        for (slot, query) in self.slots.iter_mut().zip(queries) {
            slot.parse_state = Header::read(query).map(|header| (header, slot.parsed.read(query, header)));
            filled += 1;
        }
        let (filled, empty) = self.slots.split_at_mut(filled);
        empty.iter_mut().for_each(|slot| slot.parse_state = None);
        prefetch(catalog, filled);
    }

    /// Like [`answer`](super::answer()), for the query at `index` in the batch.
    ///
    /// `query` must be the message that was parsed at that index; otherwise the reply is meaningless.
    pub fn answer(
        &self,
        catalog: &Catalog,
        index: usize,
        query: &[u8],
        transport: Transport,
        out: &mut [u8],
    ) -> Option<usize> {
        let slot = self.slots.get(index)?;
        let (header, parse_result) = slot.parse_state?;
        write_reply(catalog, query, (header, &slot.parsed, parse_result), transport, None, out)?.length()
    }

    /// Like [`answer_client`](super::answer_client), for the query at `index` in the batch.
    pub fn answer_client(
        &self,
        catalog: &Catalog,
        index: usize,
        query: &[u8],
        client: &Client<'_>,
        out: &mut [u8],
    ) -> Outcome {
        let Some(Slot { parsed, parse_state: Some((header, parse_result)) }) = self.slots.get(index) else {
            return Outcome::Ignored;
        };
        write_reply(catalog, query, (*header, parsed, *parse_result), client.transport, Some(client), out)
            .unwrap_or(Outcome::Ignored)
    }
}

/// Loads the table slots and nodes that the replies need into the CPU cache.
fn prefetch(catalog: &Catalog, slots: &[Slot]) {
    const CHUNK_SIZE: usize = 64;
    for slots in slots.chunks(CHUNK_SIZE) {
        let mut candidates = [None; CHUNK_SIZE];
        for (candidate, slot) in candidates.iter_mut().zip(slots) {
            if let Some((_, Ok(()))) = slot.parse_state {
                let name = &slot.parsed.name;
                *candidate = find_zone(catalog, name, slot.parsed.rtype)
                    .map(|zone| (zone, zone.likely_location(name)));
            }
        }
        let checksum =
            candidates.iter().flatten().fold(0u8, |sum, (zone, location)| sum ^ zone.touch(*location));
        // Keeps the compiler from optimizing the loads away.
        black_box(checksum);
    }
}
