/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Connection tracking: creates, updates and expires flows.
 *
 * Each flow has a BPF timer, so flows expire even while no PrismNET process runs. An LRU map would need no
 * timers, but one port could evict the flows of all others, and evictions could not be credited to budgets.
 * `expiry.h` handles the flows for which the kernel has no timer.
 */
#pragma once

#include "budgets.h"
#include "maps.h"
#include "packet.h"
#include "records.h"

/* The longest timer interval. It bounds how long a flow outlives its port. */
#define TIMER_TICKS_MAX 10
#define TIMER_GRANULARITY_NS (1 << 22)
/*
 * Marks an entry of `flows` as an SNAT mapping. The other bits of its key's `interface` are the external
 * network. See `allocate_snat_port`.
 */
#define SNAT_MAPPING 0x80000000

/* Returns the time in ticks. The coarse clock is much cheaper to read than the precise one. */
static __always_inline __u32 current_tick(void)
{
	return bpf_ktime_get_coarse_ns() >> TICK_BITS;
}

/* Converts a key to the point of view of the flow's other end, which is at `interface`. */
static __always_inline void reverse_key(struct flow_key *key, __u32 interface)
{
	struct address address = key->local;
	__be16 port = key->local_port;
	key->local = key->remote;
	key->remote = address;
	key->local_port = key->remote_port;
	key->remote_port = port;
	key->interface = interface;
}

/* Whether a TCP connection was reset, or closed by both sides. */
static __always_inline bool is_tcp_closed(const struct flow *flow)
{
	__u8 fins = flow->flags & (FLOW_LOCAL_FIN | FLOW_REMOTE_FIN);
	return flow->flags & FLOW_RST || fins == (FLOW_LOCAL_FIN | FLOW_REMOTE_FIN);
}

/* Adds `delta` to a port's flow count and to the node's. */
static __always_inline void count_flows(__u32 *port_flows, __s32 delta)
{
	__u32 index = 0;
	__u32 *all_flows = bpf_map_lookup_elem(&total, &index);
	if (port_flows)
		__sync_fetch_and_add(port_flows, delta);
	if (all_flows)
		__sync_fetch_and_add(all_flows, delta);
}

/*
 * Returns the current limit of flows per port: an eighth of the free shared entries, clamped to
 * PORT_FLOWS_MIN and PORT_FLOWS_MAX. It shrinks as the table fills, so that greedy ports cannot exhaust it.
 */
static __always_inline __s32 port_flow_limit(void)
{
	__u32 index = 0;
	const __u32 *all_flows = bpf_map_lookup_elem(&total, &index);
	__s32 free = FLOWS_SHARED - (all_flows ? (__s32)*all_flows : 0);
	if (free < PORT_FLOWS_MIN * 8)
		return PORT_FLOWS_MIN;
	return free > PORT_FLOWS_MAX * 8 ? PORT_FLOWS_MAX : free >> 3;
}

/*
 * Returns a flow's idle timeout in ticks. Once the port uses more than half of its limit, all but
 * established TCP connections expire sooner.
 */
static __always_inline __u32 idle_timeout(const struct flow *flow, __u8 protocol, __s32 port_flows)
{
	__u32 timeout = 30;
	if (protocol == IPPROTO_TCP) {
		__u8 state = flow->flags & (FLOW_ESTABLISHED | FLOW_LOCAL_FIN | FLOW_REMOTE_FIN | FLOW_RST);
		if (state == FLOW_ESTABLISHED)
			return 5 * 24 * 3600;
		timeout = is_tcp_closed(flow) ? TIMER_TICKS_MAX : 120;
	} else if (protocol == IPPROTO_UDP && flow->flags & FLOW_REPLIED &&
		   flow->last_tick - flow->first_tick > 2) {
		/* A UDP stream, as opposed to a single request and its reply. */
		timeout = 180;
	}
	return port_flows > port_flow_limit() / 2 ? timeout / 8 + 1 : timeout;
}

/* Starts a flow's timer. The expiry is rounded up, so that the timers of many flows share one interrupt. */
static __always_inline void start_timer(struct flow *flow, __u32 ticks)
{
	__u64 delay_ns = (__u64)(ticks < TIMER_TICKS_MAX ? ticks : TIMER_TICKS_MAX) << TICK_BITS;
	bpf_timer_start(&flow->timer, delay_ns + (-bpf_ktime_get_ns() & (TIMER_GRANULARITY_NS - 1)), 0);
}

/* If a timer and a packet delete the same flow, only one of them credits the budgets. */
static __always_inline void delete_flow(const struct flow_key *key, const struct flow *flow)
{
	__u32 account = flow->account;
	__u8 charges = flow->charges;
	__u32 interface = key->interface;
	if (bpf_map_delete_elem(&flows, key))
		return;
	charge_account(&account, charges, -1);
	count_flows(bpf_map_lookup_elem(&usage, &interface), -1);
}

/* Whether an SNAT mapping leads to the port's flow with this key. */
static __always_inline bool is_mapping_of(const struct flow *mapping, const struct flow_key *key)
{
	return mapping->delivery.interface == key->interface && mapping->delivery.nat_port == key->local_port &&
	       address_equal(&mapping->delivery.to, &key->local);
}

/* Whether the port's flow for which an SNAT mapping was allocated still exists. */
static __always_inline bool is_mapping_in_use(const struct flow_key *key, const struct flow *mapping)
{
	struct flow_key port_key = *key;
	reverse_key(&port_key, mapping->delivery.interface);
	port_key.local = mapping->delivery.to;
	port_key.local_port = mapping->delivery.nat_port;
	return bpf_map_lookup_elem(&flows, &port_key);
}

/*
 * Deletes a flow if it has expired, and returns 0. Otherwise returns the ticks until it can expire. A port's
 * flow expires when it is idle or the port is gone, and an SNAT mapping expires after its flow.
 */
static __always_inline __u32 expire_flow(const struct flow_key *key, const struct flow *flow)
{
	__u32 interface = key->interface;
	__u32 idle_ticks = current_tick() - flow->last_tick;
	const __u32 *port_flows = bpf_map_lookup_elem(&usage, &interface);
	const struct account *account = bpf_map_lookup_elem(&accounts, &flow->account);
	/* All ports of a busy project get the short timeouts. */
	__u32 timeout = idle_timeout(flow, key->protocol,
				     account && account->is_busy ? FLOWS_MAX : port_flows ? *port_flows : 0);
	if (interface & SNAT_MAPPING ? is_mapping_in_use(key, flow)
				     : idle_ticks < timeout && bpf_map_lookup_elem(&ports, &interface))
		return interface & SNAT_MAPPING ? timeout : timeout - idle_ticks;
	log_flow(key, flow, ENDED);
	delete_flow(key, flow);
	return 0;
}

static int on_flow_timer(void *map, struct flow_key *key, struct flow *flow)
{
	(void)map;
	__u32 ticks = expire_flow(key, flow);
	if (ticks)
		start_timer(flow, ticks);
	return 0;
}

/* Allocates a flow's timer, without starting it. Returns false if the kernel fails. */
static __always_inline bool create_timer(struct flow *flow)
{
	return !bpf_timer_init(&flow->timer, &flows, CLOCK_MONOTONIC) &&
	       !bpf_timer_set_callback(&flow->timer, on_flow_timer);
}

/*
 * Whether a port or an external network may have another entry. The count is signed because it goes
 * negative if its row in `usage` was deleted while flows existed.
 */
static __always_inline bool within_flow_limit(__u32 interface, const __u32 *count)
{
	return (__s32)*count < (interface & SNAT_MAPPING ? FLOWS_MAX : port_flow_limit());
}

/* Inserts a port's flow or an SNAT mapping. Returns false at the flow limit, or if the kernel fails. */
static __always_inline bool insert_flow(const struct flow_key *key, const struct flow *initial,
					bool is_port_flow)
{
	__u32 interface = key->interface;
	__u32 *count = usage_counter(interface);
	if (!count || !within_flow_limit(interface, count))
		return false;
	/* Another CPU may insert the same key concurrently. */
	bool is_inserted = !bpf_map_update_elem(&flows, key, initial, BPF_NOEXIST);
	struct flow *flow = bpf_map_lookup_elem(&flows, key);
	if (!flow || !is_inserted)
		return flow;
	count_flows(count, 1);
	charge_account(&flow->account, flow->charges, 1);
	/* SNAT mappings are never logged, and their call chain has no stack left for this call. */
	if (is_port_flow)
		log_flow(key, flow, BEGAN);
	if (create_timer(flow)) {
		start_timer(flow, idle_timeout(flow, key->protocol, *count));
		return true;
	}
	struct untimed *counts = lookup_untimed();
	if (counts)
		__sync_fetch_and_add(&counts->flows, 1);
	flow->is_untimed = true;
	return true;
}

/* Creates a port's flow from its first packet. */
static __noinline bool create_flow(const struct packet *packet, bool is_sent, bool is_recorded)
{
	const struct traffic traffic = {packet->segments, packet->segments_bytes};
	const struct traffic none = {};
	struct flow initial = {
		.rule_epoch = packet->epoch,
		.first_tick = packet->tick,
		.last_tick = packet->tick,
		.service = packet->service,
		.flags = is_sent ? FLOW_OUTBOUND : packet->is_from_uplink * FLOW_FROM_UPLINK,
		.charges = packet->charges,
		.account = packet->account,
		.is_recorded = is_recorded,
		.began_ns = bpf_ktime_get_ns(),
		.sent = is_sent ? traffic : none,
		.received = is_sent ? none : traffic,
		.rule = packet->rule,
	};
	return insert_flow(&packet->key, &initial, true);
}

/* Reuses a closed flow for a new TCP connection with the same addresses and ports. */
static __noinline void reopen_flow(struct flow *flow, const struct packet *packet)
{
	log_flow(&packet->key, flow, ENDED);
	flow->flags = flow->flags & FLOW_OUTBOUND ? FLOW_OUTBOUND : packet->is_from_uplink * FLOW_FROM_UPLINK;
	flow->first_tick = packet->tick;
	flow->began_ns = bpf_ktime_get_ns();
	flow->received = (struct traffic){};
	flow->sent = flow->received;
	log_flow(&packet->key, flow, BEGAN);
}

/* Updates a flow's counters, timestamp and TCP state for a packet that the port sends or receives. */
static __always_inline void update_flow(struct flow *flow, const struct packet *packet, bool is_sent)
{
	if ((packet->tcp_flags & (SYN | FIN | RST | ACK)) == SYN && is_tcp_closed(flow))
		reopen_flow(flow, packet);
	count_traffic(is_sent ? &flow->sent : &flow->received, packet);
	__u8 flags = flow->flags;
	/*
	 * An ACK after an RST shows that the RST was ignored. Within the same tick, only an ACK from the
	 * RST's sender counts, because the other side's packets may still have been in flight.
	 */
	if ((packet->tcp_flags & (SYN | RST | ACK)) == ACK &&
	    (flow->last_tick != packet->tick || is_sent == !!(flags & FLOW_LOCAL_RST)))
		flags &= ~(FLOW_RST | FLOW_LOCAL_RST);
	if (flow->last_tick != packet->tick)
		flow->last_tick = packet->tick;
	if (is_sent != !!(flags & FLOW_OUTBOUND))
		flags |= FLOW_REPLIED;
	else if (flags & FLOW_REPLIED && !(packet->tcp_flags & SYN))
		flags |= FLOW_ESTABLISHED;
	if (packet->tcp_flags & (SYN | FIN | RST)) {
		if (packet->tcp_flags & RST)
			flags = (flags & ~FLOW_LOCAL_RST) | FLOW_RST | (is_sent ? FLOW_LOCAL_RST : 0);
		else if (packet->tcp_flags & FIN)
			flags |= is_sent ? FLOW_LOCAL_FIN : FLOW_REMOTE_FIN;
	}
	/* Closing needs no new timer: the running one fires within TIMER_TICKS_MAX, the new timeout. */
	if (flags != flow->flags)
		flow->flags = flags;
}
