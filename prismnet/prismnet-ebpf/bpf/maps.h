/* SPDX-License-Identifier: Apache-2.0 */
/* What the program remembers, and what it is told. `src/tables.rs` has the names of all tables. */
#pragma once

#include "layout.h"
#include "packet.h"
#include <bpf/bpf_helpers.h>

/* A table that the process writes. Not allocated ahead: then who reads a row while it is replaced still reads the old one, whole. */
#define ROWS(name, kind, max, key_type, value_type)                                                                    \
	struct {                                                                                                       \
		__uint(type, kind);                                                                                    \
		__uint(map_flags, BPF_F_NO_PREALLOC);                                                                  \
		__uint(max_entries, max);                                                                              \
		__type(key, key_type);                                                                                 \
		__type(value, value_type);                                                                             \
	} name SEC(".maps")

ROWS(services, BPF_MAP_TYPE_LPM_TRIE, RULES_MAX, struct service_key, struct number);
ROWS(remotes, BPF_MAP_TYPE_LPM_TRIE, RULES_MAX, struct remote_key, struct number);
ROWS(peers, BPF_MAP_TYPE_HASH, PEERS_MAX, struct peer_key, struct number);
ROWS(machines, BPF_MAP_TYPE_HASH, MACHINES_MAX, struct address, __u8);
ROWS(blocks, BPF_MAP_TYPE_HASH, BLOCKS_MAX, __u32, struct block);
ROWS(networks, BPF_MAP_TYPE_HASH, NETWORKS_MAX, __u32, struct network);
ROWS(routes, BPF_MAP_TYPE_LPM_TRIE, ROUTES_MAX, struct route_key, struct route);
ROWS(endpoints, BPF_MAP_TYPE_HASH, ENDPOINTS_MAX, struct endpoint_key, struct endpoint);
ROWS(floats, BPF_MAP_TYPE_HASH, ROUTES_MAX, struct float_key, struct address);
ROWS(uplinks, BPF_MAP_TYPE_HASH, UPLINKS_MAX, __u32, struct uplink);
ROWS(sources, BPF_MAP_TYPE_LPM_TRIE, ROUTES_MAX, struct source_key, __u8);
ROWS(ports, BPF_MAP_TYPE_HASH, PORTS_MAX, __u32, struct port);
ROWS(policies, BPF_MAP_TYPE_HASH, 2 * PORTS_MAX, __u32, struct policy);
ROWS(closed, BPF_MAP_TYPE_LPM_TRIE, CLOSED_MAX, struct route_key, __u8);

/* The process creates and deletes these rows, and the program updates them. */
ROWS(accounts, BPF_MAP_TYPE_HASH, 2 * PORTS_MAX, __u32, struct account);
ROWS(meters, BPF_MAP_TYPE_HASH, 2 * PORTS_MAX, __u32, struct meter);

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

/* The source of tunnel packets; zero lets the kernel choose. Not pinned: each process sets its own. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct address);
} tunnel_source SEC(".maps");

/* Of each port, the flows that it has begun or been reached by. Each is forgotten by a timer of its own. */
ROWS(flows, BPF_MAP_TYPE_HASH, FLOWS_MAX, struct flow_key, struct flow);

/* How many flows ports have, by their interfaces, and how many kinds of refusals. Those of ports that are gone make room for others. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 2 * PORTS_MAX);
	__type(key, __u32);
	__type(value, __u32);
} usage SEC(".maps");

/* How many flows all of them have. */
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

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, ASKERS_MAX);
	__type(key, struct asker_key);
	__type(value, struct address);
} askers SEC(".maps");

/* How many packets were dropped, by their reasons. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, REASONS);
	__type(key, __u32);
	__type(value, __u64);
} dropped SEC(".maps");

/* What is to be written down. The process reads it when it has time, or the next one does. */
struct {
	__uint(type, BPF_MAP_TYPE_RINGBUF);
	__uint(max_entries, RECORDS_BYTES);
} records SEC(".maps");

/* How many records had no room there. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u64);
} lost SEC(".maps");

ROWS(refusals, BPF_MAP_TYPE_HASH, REFUSALS_MAX, struct refusal_key, struct refusal);

/* The way of the last packet that has only tried it. There is one at a time. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct steps);
} steps SEC(".maps");

/*
 * What is being done. It is too much for the stack, and there the kernel would follow each value that it can have when it checks the program.
 * Nobody else uses it meanwhile: each processor has its own, and no packet comes in between while one is looked at. Only into a trial, packets come,
 * so that has a place of its own.
 */
struct work {
	struct packet packet;
	struct way way;
};

struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 2);
	__type(key, __u32);
	__type(value, struct work);
} works SEC(".maps");
