/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Map definitions. The loader finds and pins maps by name (`src/tables.rs`), so renaming a pinned map would
 * lose its contents in an upgrade.
 */
#pragma once

#include "layout.h"
#include "packet.h"
#include <bpf/bpf_helpers.h>

/*
 * Defines a table without preallocation. A preallocated map reuses a replaced element at once, so a
 * concurrent reader could see a mix of two rows.
 */
#define TABLE(name, map_type, capacity, key_type, value_type) \
	struct {                                              \
		__uint(type, map_type);                       \
		__uint(map_flags, BPF_F_NO_PREALLOC);         \
		__uint(max_entries, capacity);                \
		__type(key, key_type);                        \
		__type(value, value_type);                    \
	} name SEC(".maps")

/* User space writes these tables. `prismnet_fabric::rows::Rows` and `src/layout.rs` describe them. */
TABLE(services, BPF_MAP_TYPE_LPM_TRIE, RULES_MAX, struct service_key, struct number);
TABLE(remotes, BPF_MAP_TYPE_LPM_TRIE, RULES_MAX, struct remote_key, struct number);
TABLE(peers, BPF_MAP_TYPE_HASH, PEERS_MAX, struct peer_key, struct number);
TABLE(machines, BPF_MAP_TYPE_HASH, NODES_MAX, struct address, __u8);
TABLE(blocks, BPF_MAP_TYPE_HASH, BLOCKS_MAX, __u32, struct block);
TABLE(networks, BPF_MAP_TYPE_HASH, NETWORKS_MAX, __u32, struct network);
TABLE(routes, BPF_MAP_TYPE_LPM_TRIE, ROUTES_MAX, struct route_key, struct route);
TABLE(endpoints, BPF_MAP_TYPE_HASH, ENDPOINTS_MAX, struct endpoint_key, struct endpoint);
TABLE(floats, BPF_MAP_TYPE_HASH, ROUTES_MAX, struct float_key, struct address);
TABLE(uplinks, BPF_MAP_TYPE_HASH, UPLINKS_MAX, __u32, struct uplink);
TABLE(sources, BPF_MAP_TYPE_LPM_TRIE, ROUTES_MAX, struct source_key, __u8);
TABLE(ports, BPF_MAP_TYPE_HASH, PORTS_MAX, __u32, struct port);

/* The ports' limits by interface, and the closed destinations. `src/isolation.rs` writes them. */
TABLE(policies, BPF_MAP_TYPE_HASH, 2 * PORTS_MAX, __u32, struct policy);
TABLE(closed, BPF_MAP_TYPE_LPM_TRIE, CLOSED_MAX, struct route_key, __u8);

/* `src/forwards.rs` writes these tables. */
TABLE(forwards, BPF_MAP_TYPE_HASH, FORWARDS_MAX, struct forward_key, struct forward);
TABLE(forward_targets, BPF_MAP_TYPE_HASH, FORWARDS_MAX, struct forward_target, __be16);

/* User space creates and deletes these rows, and the program updates them. */
TABLE(accounts, BPF_MAP_TYPE_HASH, 2 * PORTS_MAX, __u32, struct account);
TABLE(meters, BPF_MAP_TYPE_HASH, 2 * PORTS_MAX, __u32, struct meter);

/* The sum of `host_flows` over all accounts. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __s64);
} host_total SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct settings);
} settings SEC(".maps");

/* The source address of tunnel packets; zero lets the kernel choose. Not pinned: each process sets it. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct address);
} tunnel_source SEC(".maps");

/* The connection tracking table: the flows of local ports, and SNAT mappings. Each expires by its timer. */
TABLE(flows, BPF_MAP_TYPE_HASH, FLOWS_MAX, struct flow_key, struct flow);

/*
 * The number of flows by interface, and of refusal counters by `REFUSAL_USAGE | interface`. LRU eviction
 * removes the entries of deleted ports.
 */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 2 * PORTS_MAX);
	__type(key, __u32);
	__type(value, __u32);
} usage SEC(".maps");

/* The number of entries in `flows`. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u32);
} total SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, FRAGMENTS_MAX);
	__type(key, struct fragment_key);
	__type(value, struct fragment);
} fragments SEC(".maps");

/* The original source address of each client of the guest services, to which replies are addressed. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, SERVICE_CLIENTS_MAX);
	__type(key, struct service_client_key);
	__type(value, struct address);
} askers SEC(".maps");

/* The tick at which a source address was last passed to the slow path, by interface and address. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 1 << 10);
	__type(key, struct endpoint_key);
	__type(value, __u32);
} sightings SEC(".maps");

/* The number of dropped packets by reason. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, REASONS);
	__type(key, __u32);
	__type(value, __u64);
} dropped SEC(".maps");

/* The flow log. Records stay here until this process or its successor reads them. */
struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, RECORDS_BYTES);
} records SEC(".maps");

/* The number of records lost because the ring buffer was full. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u64);
} lost SEC(".maps");

TABLE(refusals, BPF_MAP_TYPE_HASH, REFUSALS_MAX, struct refusal_key, struct refusal);

struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct untimed);
} untimed SEC(".maps");

static __always_inline struct untimed *lookup_untimed(void)
{
	__u32 index = 0;
	return bpf_map_lookup_elem(&untimed, &index);
}

/* The steps of the latest test run. User space performs one test run at a time. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct steps);
} steps SEC(".maps");

/*
 * The state of one packet's evaluation. It is too large for the BPF stack, where the verifier would also
 * track every value that it can take.
 */
struct evaluation {
	struct packet packet;
	struct delivery delivery;
};

/*
 * Per-CPU scratch space, indexed by `is_test_run`. Real packets do not interrupt each other on a CPU, but
 * they can interrupt a test run, which therefore has its own entry.
 */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 2);
	__type(key, __u32);
	__type(value, struct evaluation);
} scratch SEC(".maps");
