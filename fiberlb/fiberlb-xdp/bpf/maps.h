/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Map definitions. The loader finds and pins maps by name (`src/tables.rs`), so renaming a map would lose its
 * contents in an upgrade.
 */
#pragma once

#include "layout.h"
#include <bpf/bpf_helpers.h>
#include <linux/bpf.h>

/* The connection tracking table. When it is full, the least recently used entries are evicted. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, FLOWS_MAX);
	__type(key, struct flow_key);
	__type(value, struct flow);
} flows SEC(".maps");

/* The source and destination ports of first fragments. Later fragments have no transport header. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, FRAGMENTS_MAX);
	__type(key, struct fragment_key);
	__type(value, __u32);
} fragments SEC(".maps");

/* A preallocated map would reuse a replaced element at once, so a reader could see a mix of two services. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(map_flags, BPF_F_NO_PREALLOC);
	__uint(max_entries, SERVICE_SLOTS);
	__type(key, struct service_key);
	__type(value, struct service);
} services SEC(".maps");

/* The members of all services, by member slot. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, MEMBER_SLOTS);
	__type(key, __u32);
	__type(value, struct member);
} members SEC(".maps");

/* An inner map of `rings`. Its single element is a whole Maglev table, so that one system call writes it. */
struct ring {
	__uint(type, BPF_MAP_TYPE_ARRAY);
	__uint(max_entries, 1);
	__uint(key_size, sizeof(__u32));
	__uint(value_size, sizeof(struct maglev_table));
};

/* The Maglev tables, by service slot. User space replaces a table atomically by swapping the inner map. */
struct {
	__uint(type, BPF_MAP_TYPE_ARRAY_OF_MAPS);
	__uint(max_entries, SERVICE_SLOTS);
	__type(key, __u32);
	__array(values, struct ring);
} rings SEC(".maps");

/* The MAC addresses of this node's interfaces, by interface index; see `is_for_this_node`. */
struct {
	__uint(type, BPF_MAP_TYPE_HASH);
	__uint(max_entries, INTERFACES_MAX);
	__type(key, __u32);
	__type(value, __u64);
} interfaces SEC(".maps");

/* Traffic by service slot. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, SERVICE_SLOTS);
	__type(key, __u32);
	__type(value, struct counters);
} counters SEC(".maps");

/* The number of packets by `enum verdict`. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, VERDICTS);
	__type(key, __u32);
	__type(value, __u64);
} verdicts SEC(".maps");

static __always_inline void count_verdict(enum verdict verdict)
{
	__u32 key = verdict;
	__u64 *count = bpf_map_lookup_elem(&verdicts, &key);
	if (count)
		*count += 1;
}
