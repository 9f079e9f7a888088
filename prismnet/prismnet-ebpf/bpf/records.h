/* SPDX-License-Identifier: Apache-2.0 */
/*
 * What the process writes down: how flows begin and end, and what is refused. Packets that are refused alike within a second are one record, so that a
 * flood is not many. What has no room any more is counted.
 */
#pragma once

#include "maps.h"
#include "packet.h"

/* Some 1.07 s, of a clock that costs next to nothing. */
#define TICK_BITS 30
#define CLOCK_MONOTONIC 1
/* In place of an interface: its kinds of refusals. */
#define OF_REFUSALS 0x40000000

/* Begins to write something down. NULL: there is no room, as nobody has read the records for long. */
static __always_inline struct record *begin_record(void)
{
	__u32 first = 0;
	struct record *record = bpf_ringbuf_reserve(&records, sizeof(*record), 0);
	if (record)
		return record;
	__u64 *count = bpf_map_lookup_elem(&lost, &first);
	if (count)
		__sync_fetch_and_add(count, 1);
	return NULL;
}

/* The kernel wakes the process only for the first record in an empty buffer. The process then lets more accumulate. */
static __always_inline void end_record(struct record *record)
{
	bpf_ringbuf_submit(record, 0);
}

static __always_inline void count(struct traffic *traffic, const struct packet *packet)
{
	__sync_fetch_and_add(&traffic->packets, packet->parts);
	__sync_fetch_and_add(&traffic->bytes, packet->parts_bytes);
}

/* Writes down what has become of a flow. */
static __noinline void tell(const struct flow_key *key, const struct flow *flow, enum event event)
{
	struct record *record = flow->is_recorded ? begin_record() : NULL;
	if (!record)
		return;
	__u64 last_ns = (__u64)flow->tick << TICK_BITS;
	record->key = *key;
	record->event = event;
	record->reason = 0;
	record->is_sent = flow->seen & BEGAN_HERE;
	record->zero = 0;
	record->rule = flow->rule;
	record->began_ns = flow->began_ns;
	record->ns = event == ENDED && last_ns > flow->began_ns ? last_ns : flow->began_ns;
	record->sent = flow->sent;
	record->received = flow->received;
	end_record(record);
}

/* How many there are of something, by the interface that it belongs to. */
static __always_inline __u32 *usage_of(__u32 interface)
{
	__u32 none = 0;
	__u32 *used = bpf_map_lookup_elem(&usage, &interface);
	if (used)
		return used;
	bpf_map_update_elem(&usage, &interface, &none, BPF_NOEXIST);
	return bpf_map_lookup_elem(&usage, &interface);
}

/* A second is over. What is refused no more is forgotten. */
static int tell_refusals(void *map, struct refusal_key *key, struct refusal *refusal)
{
	__u32 interface = OF_REFUSALS | key->interface;
	__u64 packets = __sync_lock_test_and_set(&refusal->traffic.packets, 0);
	__u64 bytes = __sync_lock_test_and_set(&refusal->traffic.bytes, 0);
	if (!packets) {
		__u32 *used = bpf_map_lookup_elem(&usage, &interface);
		if (!bpf_map_delete_elem(map, key) && used)
			__sync_fetch_and_add(used, -1);
		return 0;
	}
	struct record *record = begin_record();
	if (record) {
		struct traffic refused = {packets, bytes}, none = {};
		record->key = refusal->first;
		record->event = REFUSED;
		record->reason = key->reason;
		record->is_sent = key->is_sent;
		record->zero = 0;
		record->rule = (struct number){};
		record->began_ns = record->ns = bpf_ktime_get_coarse_ns();
		record->sent = key->is_sent ? refused : none;
		record->received = key->is_sent ? none : refused;
		end_record(record);
	}
	bpf_timer_start(&refusal->timer, 1ull << TICK_BITS, 0);
	return 0;
}

/* The refusals that a packet counts with; NULL: there is no room for one more kind. */
static __always_inline struct refusal *refusals_like(const struct refusal_key *key, const struct flow_key *flow, __u32 kinds_max)
{
	struct refusal *known = bpf_map_lookup_elem(&refusals, key), first = {.first = *flow};
	if (known)
		return known;
	__u32 *used = usage_of(OF_REFUSALS | key->interface);
	if (!used || *used >= kinds_max)
		return NULL;
	/* Another processor may have been first. */
	bool is_first = !bpf_map_update_elem(&refusals, key, &first, BPF_NOEXIST);
	struct refusal *refusal = bpf_map_lookup_elem(&refusals, key);
	if (!refusal || !is_first)
		return refusal;
	__sync_fetch_and_add(used, 1);
	if (!bpf_timer_init(&refusal->timer, &refusals, CLOCK_MONOTONIC) && !bpf_timer_set_callback(&refusal->timer, tell_refusals))
		bpf_timer_start(&refusal->timer, 1ull << TICK_BITS, 0);
	return refusal;
}

/* Notes that a packet was refused to a port, or that the port may not send it. */
static __noinline void note_refusal(const struct packet *packet, __u32 reason, bool is_sent)
{
	__u32 interface = packet->key.interface;
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	if (!port || port->is_unrecorded || packet->is_trial)
		return;
	struct refusal_key key = {
		.remote = packet->key.remote,
		.interface = interface,
		.service = packet->service,
		.protocol = packet->key.protocol,
		.reason = reason,
		.is_sent = is_sent,
	};
	struct refusal *refusal = refusals_like(&key, &packet->key, REFUSALS_OF_PORT);
	if (!refusal) {
		/* Of several kinds together, only the port is known. */
		const struct flow_key several = {.local = packet->key.local, .interface = interface};
		key.remote = (struct address){};
		key.service = 0;
		key.protocol = 0;
		refusal = refusals_like(&key, &several, REFUSALS_OF_PORT + 2 * REASONS);
	}
	if (refusal)
		count(&refusal->traffic, packet);
}
