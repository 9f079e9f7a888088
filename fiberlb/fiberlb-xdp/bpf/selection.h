/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Selects a member by Maglev hashing, exactly as `fiberlb-balance` does (`random.rs`, `maglev.rs` and
 * `selection.rs`). The user-space proxy and all nodes therefore select the same member for a client.
 */
#pragma once

#include "maps.h"
#include "packet.h"

/* 2^64 divided by the golden ratio. */
#define GOLDEN 0x9e3779b97f4a7c15ull
/* The number of table entries that are tried for a client, skipping members that take no new flows. */
#define PROBES_MAX 16

/* The SplitMix64 finalizer. */
static __always_inline __u64 mix(__u64 number)
{
	number = (number ^ number >> 30) * 0xbf58476d1ce4e5b9ull;
	number = (number ^ number >> 27) * 0x94d049bb133111ebull;
	return number ^ number >> 31;
}

/* Maps a random number to the range from 0 to `end - 1`, without a division. */
static __always_inline __u32 below(__u64 random, __u32 end)
{
	return (random >> 32) * end >> 32;
}

/* Hashes the source address and `port`. */
static __always_inline __u64 client_hash(const struct flow_key *key, bool is_ipv6, __u16 port)
{
	const __be32 *words = key->from.words;
	__u64 high = is_ipv6 ? (__u64)bpf_ntohl(words[0]) << 32 | bpf_ntohl(words[1]) : 0;
	__u64 low = is_ipv6 ? (__u64)bpf_ntohl(words[2]) << 32 | bpf_ntohl(words[3]) : bpf_ntohl(words[3]);
	return mix(mix(high + port * GOLDEN) ^ low);
}

/*
 * Returns the slot of the member for a client's hash, or NO_MEMBER. The function is global so that the verifier
 * checks its loop separately. Otherwise the program exceeds the verifier's limit on Linux 6.1.
 */
__noinline __u32 probe_members(__u32 service_slot, __u64 hash)
{
	__u32 index = 0;
	void *ring = bpf_map_lookup_elem(&rings, &service_slot);
	if (!ring)
		return NO_MEMBER;
	const struct maglev_table *table = bpf_map_lookup_elem(ring, &index);
	if (!table)
		return NO_MEMBER;
	for (int probe = 0; probe < PROBES_MAX; probe++, hash += GOLDEN) {
		__u64 entry = below(mix(hash), MAGLEV_ENTRIES);
		/* Never true; it states the bound for the verifier. The barrier keeps the compiler from removing it. */
		barrier_var(entry);
		if (entry >= MAGLEV_ENTRIES)
			break;
		__u32 member_slot = table->members[entry];
		const struct member *member = bpf_map_lookup_elem(&members, &member_slot);
		if (member && member->flags & TAKES_NEW_FLOWS)
			return member_slot;
	}
	return NO_MEMBER;
}

/* Returns the slot of the member for a new flow, or NO_MEMBER. */
static __always_inline __u32 select_member(const struct service *service, const struct packet *packet)
{
	__u16 port = service->flags & BY_ADDRESS ? 0 : bpf_ntohs(packet->key->from_port);
	return probe_members(service->slot, client_hash(packet->key, packet->is_ipv6, port));
}
