/* SPDX-License-Identifier: Apache-2.0 */
/* Keeps guests away from the nodes and their other networks. The sender's node decides, before any translation. */
#pragma once

#include "routes.h"
#include "rules.h"
#include "senders.h"

static __noinline bool is_closed(enum scope scope, const struct address *address, bool is_ipv6)
{
	struct route_key key = {
		.bits = 8 * (sizeof(key) - sizeof(key.bits)),
		.network = scope,
		.is_ipv6 = is_ipv6,
		.address = *address,
	};
	return bpf_map_lookup_elem(&closed, &key);
}

/*
 * Whether a packet answers a flow that came from outside. The flow alone does not prove it: a neighbour of the guest can create one by sending
 * from the closed address.
 */
static __always_inline bool is_reply(const struct packet *packet, struct way *way)
{
	const struct flow *flow = bpf_map_lookup_elem(&flows, &packet->key);
	if (!flow || flow->seen & BEGAN_HERE || way->shared_in)
		return false;
	if (flow->seen & FROM_UPLINK)
		return true;
	/* The flow may have entered at another node. These packets cannot start a connection. */
	way->is_reply_only = true;
	return packet->key.protocol == IPPROTO_TCP ? (packet->tcp_flags & (SYN | ACK)) != SYN : is_icmp(packet) && !is_ping(packet);
}

/* Whether the operator's policy lets a port send a packet on its way. */
static __noinline bool may_access(const struct packet *packet, const struct port *port, struct way *way)
{
	const struct policy *policy = bpf_map_lookup_elem(&policies, &packet->key.interface);
	/* Load balancers' members are in the port's own network. */
	if (policy && policy->kind == HOST_PORT)
		return !way->is_outside && way->network == port->network;
	if (!way->is_outside)
		return true;
	if (!is_closed(EVERY_PATH, &way->to, packet->is_ipv6)) {
		/* A router's route can name a node as its next hop. */
		bool is_through_node = way->network == NAT_NETWORK || is_closed(EVERY_PATH, &way->next, packet->is_ipv6);
		if (!is_through_node || !is_closed(THROUGH_NODE, &way->to, packet->is_ipv6))
			return true;
	}
	/* `ask_about` matches an ICMP error with its flow. */
	if (packet->content == ERROR && is_guarded(port))
		return true;
	if (policy) {
		struct matter matter = {
			.set = policy->exceptions,
			.remote = way->to,
			.protocol = packet->key.protocol,
			.service = packet->service,
			.direction = EGRESS,
			.is_ipv6 = packet->is_ipv6,
		};
		if (rule_for(&matter))
			return true;
	}
	return is_reply(packet, way);
}
