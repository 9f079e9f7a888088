/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The flow log: records of the start and end of flows, and of dropped packets.
 *
 * Similar drops share one record per tick, so that a flood produces few records. Records that do not fit
 * into the ring buffer are counted as lost.
 */
#pragma once

#include "maps.h"
#include "packet.h"

/* A tick is 2^30 ns, or about 1.07 s. */
#define TICK_BITS 30
#define CLOCK_MONOTONIC 1
/* A flag on an interface index in `usage`: the entry counts the port's refusal counters, not its flows. */
#define REFUSAL_USAGE 0x40000000

/* Reserves a record in the ring buffer. If the buffer is full, counts the loss and returns NULL. */
static __always_inline struct record *reserve_record(void)
{
	__u32 index = 0;
	struct record *record = bpf_ringbuf_reserve(&records, sizeof(*record), 0);
	if (record)
		return record;
	__u64 *count = bpf_map_lookup_elem(&lost, &index);
	if (count)
		__sync_fetch_and_add(count, 1);
	return NULL;
}

/* The kernel wakes the reader only for the first record in an empty buffer, so it can read in batches. */
static __always_inline void submit_record(struct record *record)
{
	bpf_ringbuf_submit(record, 0);
}

static __always_inline void count_traffic(struct traffic *traffic, const struct packet *packet)
{
	__sync_fetch_and_add(&traffic->packets, packet->segments);
	__sync_fetch_and_add(&traffic->bytes, packet->segments_bytes);
}

/* Logs the start or end of a flow, unless its port has flow logs disabled. */
static __noinline void log_flow(const struct flow_key *key, const struct flow *flow, enum event event)
{
	struct record *record = flow->is_recorded ? reserve_record() : NULL;
	if (!record)
		return;
	__u64 last_ns = (__u64)flow->last_tick << TICK_BITS;
	record->key = *key;
	record->event = event;
	record->reason = 0;
	record->is_sent = flow->flags & FLOW_OUTBOUND;
	record->zero = 0;
	record->rule = flow->rule;
	record->began_ns = flow->began_ns;
	record->at_ns = event == ENDED && last_ns > flow->began_ns ? last_ns : flow->began_ns;
	record->sent = flow->sent;
	record->received = flow->received;
	submit_record(record);
}

/* Returns a counter in `usage`, creating it if necessary. Returns NULL if that fails. */
static __always_inline __u32 *usage_counter(__u32 key)
{
	__u32 zero = 0;
	__u32 *count = bpf_map_lookup_elem(&usage, &key);
	if (count)
		return count;
	bpf_map_update_elem(&usage, &key, &zero, BPF_NOEXIST);
	return bpf_map_lookup_elem(&usage, &key);
}

/* Logs the drops since the last call, and returns true. Deletes the counter if there are none. */
static __always_inline bool flush_refusal(const struct refusal_key *key, struct refusal *refusal)
{
	__u32 usage_key = REFUSAL_USAGE | key->interface;
	__u64 packets = __sync_lock_test_and_set(&refusal->traffic.packets, 0);
	__u64 bytes = __sync_lock_test_and_set(&refusal->traffic.bytes, 0);
	if (!packets) {
		__u32 *counters = bpf_map_lookup_elem(&usage, &usage_key);
		if (!bpf_map_delete_elem(&refusals, key) && counters)
			__sync_fetch_and_add(counters, -1);
		return false;
	}
	struct record *record = reserve_record();
	if (record) {
		struct traffic refused = {packets, bytes};
		struct traffic none = {};
		record->key = refusal->first;
		record->event = REFUSED;
		record->reason = key->reason;
		record->is_sent = key->is_sent;
		record->zero = 0;
		record->rule = (struct number){};
		record->at_ns = bpf_ktime_get_coarse_ns();
		record->began_ns = record->at_ns;
		record->sent = key->is_sent ? refused : none;
		record->received = key->is_sent ? none : refused;
		submit_record(record);
	}
	return true;
}

/* The timer callback of a refusal counter, once per tick. */
static int on_refusal_timer(void *map, struct refusal_key *key, struct refusal *refusal)
{
	(void)map;
	if (flush_refusal(key, refusal))
		bpf_timer_start(&refusal->timer, 1ull << TICK_BITS, 0);
	return 0;
}

/* Returns the refusal counter for `key`. Creates it unless the port has `counters_max` already. */
static __always_inline struct refusal *refusal_counter(const struct refusal_key *key,
						       const struct flow_key *flow_key, __u32 counters_max)
{
	struct refusal *existing = bpf_map_lookup_elem(&refusals, key);
	struct refusal initial = {.first = *flow_key};
	if (existing)
		return existing;
	__u32 *counters = usage_counter(REFUSAL_USAGE | key->interface);
	if (!counters || *counters >= counters_max)
		return NULL;
	/* Another CPU may insert the same key concurrently. */
	bool is_inserted = !bpf_map_update_elem(&refusals, key, &initial, BPF_NOEXIST);
	struct refusal *refusal = bpf_map_lookup_elem(&refusals, key);
	if (!refusal || !is_inserted)
		return refusal;
	__sync_fetch_and_add(counters, 1);
	if (!bpf_timer_init(&refusal->timer, &refusals, CLOCK_MONOTONIC) &&
	    !bpf_timer_set_callback(&refusal->timer, on_refusal_timer)) {
		bpf_timer_start(&refusal->timer, 1ull << TICK_BITS, 0);
		return refusal;
	}
	struct untimed *counts = lookup_untimed();
	if (counts)
		__sync_fetch_and_add(&counts->refusals, 1);
	refusal->is_untimed = true;
	return refusal;
}

/* Counts a dropped packet for the flow log of the port that sent it, or would have received it. */
static __noinline void log_refusal(const struct packet *packet, __u32 reason, bool is_sent)
{
	__u32 interface = packet->key.interface;
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	if (!port || port->is_unrecorded || packet->is_test_run)
		return;
	struct refusal_key key = {
		.remote = packet->key.remote,
		.interface = interface,
		.service = packet->service,
		.protocol = packet->key.protocol,
		.reason = reason,
		.is_sent = is_sent,
	};
	struct refusal *refusal = refusal_counter(&key, &packet->key, PORT_REFUSALS_MAX);
	if (!refusal) {
		/* Use the port's overflow counter for this reason and direction, which omits the peer. */
		const struct flow_key overflow = {.local = packet->key.local, .interface = interface};
		key.remote = (struct address){};
		key.service = 0;
		key.protocol = 0;
		refusal = refusal_counter(&key, &overflow, PORT_REFUSALS_MAX + 2 * REASONS);
	}
	if (refusal)
		count_traffic(&refusal->traffic, packet);
}
