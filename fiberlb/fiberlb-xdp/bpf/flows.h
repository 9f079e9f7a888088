/* SPDX-License-Identifier: Apache-2.0 */
/* Connection tracking: creates flows, allocates their source ports, and follows their TCP state. */
#pragma once

#include "maps.h"
#include "packet.h"
#include "selection.h"

/* The number of source ports that are tried for a flow towards its member. */
#define PORT_ATTEMPTS_MAX 8
#define FIRST_UNPRIVILEGED_PORT 1024

/* Returns the time in ticks of 2^30 ns, or about 1.07 s. The coarse clock is cheap to read. */
static __always_inline __u32 current_tick(void)
{
	return bpf_ktime_get_coarse_ns() >> 30;
}

/* Returns the key of the opposite direction: the 5-tuple of replies to the flow's translated packets. */
static __always_inline struct flow_key reverse_key(const struct flow *flow, __u8 protocol)
{
	return (struct flow_key){flow->to, flow->from, flow->to_port, flow->from_port, protocol};
}

static __always_inline struct macs swap_macs(const struct macs *macs)
{
	struct macs swapped;
	__builtin_memcpy(swapped.to, macs->from, sizeof(swapped.to));
	__builtin_memcpy(swapped.from, macs->to, sizeof(swapped.from));
	return swapped;
}

static __always_inline bool macs_equal(const struct macs *macs, const struct macs *other)
{
	const __u32 *a = (const void *)macs;
	const __u32 *b = (const void *)other;
	return a[0] == b[0] && a[1] == b[1] && a[2] == b[2];
}

static __always_inline bool address_equal(const struct address *a, const struct address *b)
{
	return a->words[0] == b->words[0] && a->words[1] == b->words[1] && a->words[2] == b->words[2] &&
	       a->words[3] == b->words[3];
}

/* Whether a TCP connection was reset, or closed by both sides. */
static __always_inline bool is_tcp_closed(const struct flow *flow)
{
	return flow->flags & FLOW_RST || (flow->flags & FLOW_CLIENT_FIN && flow->flags & FLOW_MEMBER_FIN);
}

/* Whether a UDP flow has exceeded its idle timeout. */
static __always_inline bool is_expired(const struct flow *flow, __u32 tick)
{
	return tick - flow->last_tick > flow->idle_timeout_ticks;
}

/* Whether the frame is addressed to the interface. Switches also flood frames that are for other hosts. */
static __always_inline bool is_for_this_node(const struct macs *macs, __u32 interface)
{
	const __u64 *own_mac = bpf_map_lookup_elem(&interfaces, &interface);
	__u64 to = 0;
	__builtin_memcpy(&to, macs->to, sizeof(macs->to));
	return own_mac && *own_mac == to;
}

/* Whether the node has a socket for this TCP connection, which then belongs to the user-space proxy. */
static __always_inline bool has_socket(void *ctx, const struct packet *packet)
{
	const struct flow_key *key = packet->key;
	struct bpf_sock_tuple tuple = {};
	__u32 tuple_bytes = sizeof(tuple.ipv4);
	if (packet->is_ipv6) {
		__builtin_memcpy(tuple.ipv6.saddr, key->from.words, sizeof(key->from));
		__builtin_memcpy(tuple.ipv6.daddr, key->to.words, sizeof(key->to));
		tuple.ipv6.sport = key->from_port;
		tuple.ipv6.dport = key->to_port;
		tuple_bytes = sizeof(tuple.ipv6);
	} else {
		tuple.ipv4.saddr = key->from.words[3];
		tuple.ipv4.daddr = key->to.words[3];
		tuple.ipv4.sport = key->from_port;
		tuple.ipv4.dport = key->to_port;
	}
	struct bpf_sock *socket = bpf_skc_lookup_tcp(ctx, &tuple, tuple_bytes, BPF_F_CURRENT_NETNS, 0);
	if (!socket)
		return false;
	bool is_connection = socket->state != BPF_TCP_LISTEN;
	bpf_sk_release(socket);
	return is_connection;
}

/* Whether the packet opens a TCP connection. */
static __always_inline bool is_syn(const struct packet *packet)
{
	return (packet->tcp_flags & (FIN | SYN | RST | ACK)) == SYN;
}

/*
 * Whether a client's datagram or SYN must replace its existing flow, because the flow is finished or its
 * member is unusable.
 */
static __always_inline bool must_reselect(const struct flow *flow, const struct packet *packet, __u32 tick)
{
	bool is_udp = packet->key->protocol == IPPROTO_UDP;
	if (flow->kind == TO_CLIENT || !(is_udp || is_syn(packet)))
		return false;
	if (is_udp ? is_expired(flow, tick) : is_tcp_closed(flow))
		return true;
	__u32 member_slot = flow->member_slot;
	const struct member *member = bpf_map_lookup_elem(&members, &member_slot);
	bool is_current = member && member->id == flow->member_id;
	/* A removed member keeps its UDP flows and established connections. */
	if (is_udp || flow->flags & FLOW_ESTABLISHED)
		return is_current && member->flags & IS_DOWN;
	return !is_current || !(member->flags & TAKES_NEW_FLOWS);
}

/*
 * Allocates the flow's source port towards its member, and inserts `reverse` for the replies to that port.
 * Returns false if no port is free.
 */
static __always_inline bool allocate_port(struct flow *flow, const struct packet *packet,
					  const struct flow *reverse)
{
	const struct flow_key *key = packet->key;
	struct flow_key reply_key = reverse_key(flow, key->protocol);
	__u64 random = client_hash(key, packet->is_ipv6, bpf_ntohs(key->from_port)) + bpf_ntohs(key->to_port);
	/*
	 * Prefer the client's own port, so that the member is unlikely to mistake the new connection for
	 * another client's previous one.
	 */
	reply_key.to_port = key->from_port;
	for (int attempt = 0; attempt < PORT_ATTEMPTS_MAX; attempt++, random += GOLDEN) {
		if (attempt)
			reply_key.to_port = bpf_htons(FIRST_UNPRIVILEGED_PORT +
						      below(mix(random), 65536 - FIRST_UNPRIVILEGED_PORT));
		const struct flow *existing = bpf_map_lookup_elem(&flows, &reply_key);
		bool is_free = !existing || is_tcp_closed(existing) ||
			       (key->protocol == IPPROTO_UDP && is_expired(existing, reverse->last_tick));
		bool is_own = existing && existing->to_port == key->from_port &&
			      existing->from_port == key->to_port && address_equal(&existing->to, &key->from);
		if ((is_free || is_own) &&
		    !bpf_map_update_elem(&flows, &reply_key, reverse, existing ? BPF_ANY : BPF_NOEXIST)) {
			flow->from_port = reply_key.to_port;
			return true;
		}
	}
	return false;
}

/*
 * Selects a member for a client's packet, and creates its flow. Returns NULL if the packet must be left to
 * the network stack, for example because it matches no service.
 */
static __always_inline struct flow *create_flow(void *ctx, const struct packet *packet,
						const struct macs *ingress_macs, __u32 interface, __u32 tick)
{
	const struct flow_key *key = packet->key;
	struct service_key service_key = {key->to, key->to_port, key->protocol};
	const struct service *service = bpf_map_lookup_elem(&services, &service_key);
	if (!service || packet->fragment == LATER_FRAGMENT || !is_for_this_node(ingress_macs, interface))
		return NULL;
	bool is_midstream = key->protocol == IPPROTO_TCP && !is_syn(packet);
	if (is_midstream && (!(service->flags & ADOPTS_CONNECTIONS) || packet->tcp_flags & (SYN | RST) ||
			     has_socket(ctx, packet))) {
		count_verdict(VERDICT_NO_CONNECTION);
		return NULL;
	}
	__u32 member_slot = select_member(service, packet);
	const struct member *member = bpf_map_lookup_elem(&members, &member_slot);
	if (!member || !member->hop.interface) {
		count_verdict(member ? VERDICT_NO_NEIGHBOUR : VERDICT_NO_MEMBER);
		return NULL;
	}
	struct flow flow = {
		.from = key->to,
		.to = member->address,
		.to_port = member->port,
		.service_slot = service->slot,
		.member_slot = member_slot,
		.member_id = member->id,
		.hop = member->hop,
		.ingress_macs = *ingress_macs,
		.last_tick = tick,
		.idle_timeout_ticks = service->idle_timeout_ticks,
		.kind = service->flags & IS_DIRECT ? DIRECT : TO_MEMBER,
		.flags = is_midstream ? FLOW_ESTABLISHED : 0,
	};
	if (flow.kind == TO_MEMBER) {
		struct flow reverse = flow;
		reverse.to = key->from;
		reverse.from_port = key->to_port;
		reverse.to_port = key->from_port;
		reverse.hop = (struct hop){swap_macs(ingress_macs), interface};
		reverse.kind = TO_CLIENT;
		if (!allocate_port(&flow, packet, &reverse)) {
			count_verdict(VERDICT_NO_PORT);
			return NULL;
		}
	}
	if (bpf_map_update_elem(&flows, key, &flow, BPF_ANY))
		return NULL;
	__u32 service_slot = flow.service_slot;
	struct counters *service_counters = bpf_map_lookup_elem(&counters, &service_slot);
	if (service_counters)
		service_counters->flows++;
	return bpf_map_lookup_elem(&flows, key);
}

/* Updates the TCP state from a packet's flags. A FIN or RST is recorded in both directions' entries. */
static __always_inline void update_tcp_state(struct flow *flow, const struct packet *packet,
					     struct counters *service_counters)
{
	bool is_from_client = flow->kind != TO_CLIENT;
	if (!(packet->tcp_flags & (FIN | RST))) {
		if (is_from_client && !(flow->flags & FLOW_ESTABLISHED) && !(packet->tcp_flags & SYN))
			flow->flags |= FLOW_ESTABLISHED;
		return;
	}
	__u8 flag = packet->tcp_flags & RST ? FLOW_RST : is_from_client ? FLOW_CLIENT_FIN : FLOW_MEMBER_FIN;
	if (flow->flags & flag)
		return;
	bool was_closed = is_tcp_closed(flow);
	flow->flags |= flag;
	service_counters->closed += !was_closed && is_tcp_closed(flow);
	if (flow->kind == DIRECT)
		return;
	struct flow_key key = reverse_key(flow, IPPROTO_TCP);
	struct flow *reverse = bpf_map_lookup_elem(&flows, &key);
	if (reverse)
		reverse->flags |= flag;
}

/*
 * Records that the flow's frames arrive with other MAC addresses, as after a router failover. Replies to a
 * client go to the neighbour from which its latest packet came.
 */
static __always_inline void update_return_path(struct flow *flow, __u8 protocol,
					       const struct macs *ingress_macs, __u32 interface)
{
	flow->ingress_macs = *ingress_macs;
	if (flow->kind != TO_MEMBER)
		return;
	struct flow_key key = reverse_key(flow, protocol);
	struct flow *reverse = bpf_map_lookup_elem(&flows, &key);
	if (reverse)
		reverse->hop = (struct hop){swap_macs(ingress_macs), interface};
}
