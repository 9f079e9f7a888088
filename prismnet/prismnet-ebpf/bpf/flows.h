/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Flows: how they begin, and when they are over.
 *
 * Each has a timer of the kernel's own, so flows end and make room for others for as long as the machine runs, whether or not there is a process.
 * A table that drops the oldest needs none, but there one port could take the flows of all others away; and who has a budget must be told
 * when something of it is free again.
 */
#pragma once

#include "budgets.h"
#include "maps.h"
#include "packet.h"
#include "records.h"

/* What is here for longer is looked after at times, lest it outlive its port. */
#define TICKS_MAX 10
#define TIMER_STEP_NS (1 << 22)
/* In place of an interface: flows of an external network, as `outside.h` has them. */
#define OF_NETWORK 0x80000000

static __always_inline __u32 ticks(void)
{
	return bpf_ktime_get_coarse_ns() >> TICK_BITS;
}

/* Makes a flow what it is for the other end, whose interface that is. */
static __always_inline void turn(struct flow_key *key, __u32 interface)
{
	struct address address = key->local;
	__be16 port = key->local_port;
	key->local = key->remote;
	key->remote = address;
	key->local_port = key->remote_port;
	key->remote_port = port;
	key->interface = interface;
}

static __always_inline bool is_over(const struct flow *flow)
{
	__u8 ended = flow->seen & (PORT_ENDED | OTHER_ENDED);
	return flow->seen & RESET || ended == (PORT_ENDED | OTHER_ENDED);
}

/* Counts flows that have begun or ended. */
static __always_inline void count_flow(__u32 *used, __s32 change)
{
	__u32 first = 0;
	__u32 *all = bpf_map_lookup_elem(&total, &first);
	if (used)
		__sync_fetch_and_add(used, change);
	if (all)
		__sync_fetch_and_add(all, change);
}

/*
 * How many flows a port may have: an eighth of those that are free for all. The fuller the table is, the less that is, so that it never gets full by
 * ports that want as much as they can get, however many they are. Each may have a few at any time.
 */
static __always_inline __s32 budget(void)
{
	__u32 first = 0;
	const __u32 *all = bpf_map_lookup_elem(&total, &first);
	__s32 free = FLOWS_SHARED - (all ? (__s32)*all : 0);
	if (free < FLOWS_OF_PORT_MIN * 8)
		return FLOWS_OF_PORT_MIN;
	return free > FLOWS_OF_PORT_MAX * 8 ? FLOWS_OF_PORT_MAX : free >> 3;
}

/* How many ticks a flow may be silent. When its port has many, short ones make room sooner. */
static __always_inline __u32 patience(const struct flow *flow, __u8 protocol, __s32 used)
{
	__u32 patience = 30;
	if (protocol == IPPROTO_TCP) {
		if ((flow->seen & (CONFIRMED | PORT_ENDED | OTHER_ENDED | RESET)) == CONFIRMED)
			return 5 * 24 * 3600;
		patience = is_over(flow) ? TICKS_MAX : 120;
	} else if (protocol == IPPROTO_UDP && flow->seen & ANSWERED && flow->tick - flow->began > 2) {
		/* A question and its answer are no conversation. */
		patience = 180;
	}
	return used > budget() / 2 ? patience / 8 + 1 : patience;
}

/* Starts a flow's timer. The expiry is rounded up, so that the timers of many flows share one interrupt. */
static __always_inline void wait(struct flow *flow, __u32 ticks)
{
	__u64 delay_ns = (__u64)(ticks < TICKS_MAX ? ticks : TICKS_MAX) << TICK_BITS;
	bpf_timer_start(&flow->timer, delay_ns + (-bpf_ktime_get_ns() & (TIMER_STEP_NS - 1)), 0);
}

static __always_inline void end_flow(const struct flow_key *key, const struct flow *flow)
{
	charge(&flow->account, flow->charges, -1);
	__u32 interface = key->interface;
	if (bpf_map_delete_elem(&flows, key))
		return;
	count_flow(bpf_map_lookup_elem(&usage, &interface), -1);
}

/* Whether somebody still needs a flow of an external network: the port's own flow is there. */
static __always_inline bool is_needed(const struct flow_key *key, const struct flow *flow)
{
	struct flow_key own = *key;
	turn(&own, flow->way.interface);
	own.local = flow->way.to;
	own.local_port = flow->way.port;
	return bpf_map_lookup_elem(&flows, &own);
}

/* A flow's timer is up. */
static int look_after(void *map, struct flow_key *key, struct flow *flow)
{
	(void)map;
	__u32 interface = key->interface, silence = ticks() - flow->tick;
	const __u32 *used = bpf_map_lookup_elem(&usage, &interface);
	const struct account *account = bpf_map_lookup_elem(&accounts, &flow->account);
	__u32 limit = patience(flow, key->protocol, account && account->is_busy ? FLOWS_MAX : used ? *used : 0);
	if (interface & OF_NETWORK ? is_needed(key, flow) : silence < limit && bpf_map_lookup_elem(&ports, &interface))
		wait(flow, interface & OF_NETWORK ? limit : limit - silence);
	else {
		tell(key, flow, ENDED);
		end_flow(key, flow);
	}
	return 0;
}

/* Whether somebody may have one flow more. If rows were deleted, there may seem to be less than none. */
static __always_inline bool has_room(__u32 interface, const __u32 *used)
{
	return (__s32)*used < (interface & OF_NETWORK ? FLOWS_MAX : budget());
}

/* Remembers a flow, which may be a port's own. False: its port has as many as it may have. */
static __always_inline bool insert(const struct flow_key *key, const struct flow *first, bool is_own)
{
	__u32 interface = key->interface;
	__u32 *used = usage_of(interface);
	if (!used || !has_room(interface, used))
		return false;
	/* Another processor may have been first. */
	bool is_first = !bpf_map_update_elem(&flows, key, first, BPF_NOEXIST);
	struct flow *flow = bpf_map_lookup_elem(&flows, key);
	if (!flow || !is_first)
		return flow;
	count_flow(used, 1);
	charge(&flow->account, flow->charges, 1);
	if (bpf_timer_init(&flow->timer, &flows, CLOCK_MONOTONIC) || bpf_timer_set_callback(&flow->timer, look_after)) {
		end_flow(key, flow);
		return false;
	}
	/* From where an external network's flows begin, there is no stack left for it. */
	if (is_own)
		tell(key, flow, BEGAN);
	wait(flow, patience(flow, key->protocol, *used));
	return true;
}

static __noinline bool begin_flow(const struct packet *packet, bool is_sent, bool is_recorded)
{
	const struct traffic one = {packet->parts, packet->parts_bytes}, none = {};
	struct flow first = {
		.epoch = packet->epoch,
		.began = packet->tick,
		.tick = packet->tick,
		.service = packet->service,
		.seen = is_sent ? BEGAN_HERE : packet->is_from_uplink * FROM_UPLINK,
		.charges = packet->charges,
		.account = packet->account,
		.is_recorded = is_recorded,
		.began_ns = bpf_ktime_get_ns(),
		.sent = is_sent ? one : none,
		.received = is_sent ? none : one,
		.rule = packet->rule,
	};
	return insert(&packet->key, &first, true);
}

/* The same ports are used for another connection. */
static __noinline void begin_again(struct flow *flow, const struct packet *packet)
{
	tell(&packet->key, flow, ENDED);
	flow->seen &= BEGAN_HERE;
	flow->began = packet->tick;
	flow->began_ns = bpf_ktime_get_ns();
	flow->sent = flow->received = (struct traffic){};
	tell(&packet->key, flow, BEGAN);
}

/* Notes what a packet says about its flow. */
static __always_inline void watch(struct flow *flow, const struct packet *packet, bool is_sent)
{
	if ((packet->tcp_flags & (SYN | FIN | RST | ACK)) == SYN && is_over(flow))
		begin_again(flow, packet);
	count(is_sent ? &flow->sent : &flow->received, packet);
	__u8 seen = flow->seen;
	/* A connection that continues has ignored its RST. Only the other side's packets can still be in flight. */
	if ((packet->tcp_flags & (SYN | RST | ACK)) == ACK && (flow->tick != packet->tick || is_sent == !!(seen & PORT_RESET)))
		seen &= ~(RESET | PORT_RESET);
	if (flow->tick != packet->tick)
		flow->tick = packet->tick;
	if (is_sent != !!(seen & BEGAN_HERE))
		seen |= ANSWERED;
	else if (seen & ANSWERED && !(packet->tcp_flags & SYN))
		seen |= CONFIRMED;
	if (packet->tcp_flags & (SYN | FIN | RST)) {
		if (packet->tcp_flags & RST)
			seen = (seen & ~PORT_RESET) | RESET | (is_sent ? PORT_RESET : 0);
		else if (packet->tcp_flags & FIN)
			seen |= is_sent ? PORT_ENDED : OTHER_ENDED;
	}
	/* A closed connection needs no new timer: the running one expires within TICKS_MAX, which is also its timeout. */
	if (seen != flow->seen)
		flow->seen = seen;
}
