/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Port forwarding from the node's addresses. The node translates the destination to the guests' address on
 * the NAT link, and keeps the port and the client's address. The guest's first reply then allocates that port
 * as the SNAT port of its flow.
 */
#pragma once

#include "flows.h"
#include "routes.h"

/* Returns the forwarding of a TCP or UDP port of the node, or NULL. */
static __always_inline const struct forward *lookup_forward(__u8 protocol, __be16 port)
{
	struct forward_key key = {.port = port, .protocol = protocol};
	return bpf_map_lookup_elem(&forwards, &key);
}

/* Directs a packet from the NAT link to the guest to which its port is forwarded, if there is one. */
static __noinline bool route_forwarded_port(const struct packet *packet, struct delivery *delivery)
{
	const struct forward *forward = lookup_forward(packet->key.protocol, packet->key.remote_port);
	if (!forward)
		return false;
	delivery->to = from_ipv4(forward->address);
	delivery->nat_port = forward->port;
	return route_to_port(forward->network, &delivery->to, delivery) == TARGET_PORT && delivery->interface;
}

/* Makes replies leave from the node's `port`. The packet has the key of the receiver's flow by now. */
static __always_inline void bind_forwarded_flow(const struct packet *packet, __be16 port)
{
	struct flow *flow = bpf_map_lookup_elem(&flows, &packet->key);
	if (flow && flow->delivery.nat_port != port) {
		flow->delivery.nat_port = port;
		flow->delivery_epoch = 0;
	}
}
