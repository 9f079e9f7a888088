/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Port forwarding from the node's addresses. The node translates the destination to the guests' address on
 * the NAT link, and keeps the port and the client's address. The guest's flow then has that port as its SNAT
 * port.
 *
 * A forward outranks the SNAT mappings of earlier flows, because clients reuse their source ports. Only an
 * open TCP connection keeps its mapping when the forward changes.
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

/* Whether a packet from the NAT link follows a forward even if it matches an SNAT mapping. */
static __always_inline bool prefers_forward(const struct packet *packet)
{
	return packet->key.protocol == IPPROTO_UDP || (packet->tcp_flags & (SYN | ACK)) == SYN;
}

/* Directs a packet from the NAT link to a forward's guest. Returns false unless that guest is on this node. */
static __noinline bool route_to_forward(const struct forward *forward, struct delivery *delivery)
{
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

/* Whether the forward leads to the source address and port of a packet that is sent in `network`. */
static __always_inline bool leads_to_sender(const struct forward *forward, const struct flow_key *key,
					    __u32 network)
{
	return forward && forward->network == network && forward->address == key->local.words[3] &&
	       forward->port == key->local_port;
}

/* Ends the UDP flow of a guest's packet if it came in through a port that no longer leads to the guest. */
static __noinline void end_unforwarded_flow(const struct packet *packet, __u32 network)
{
	const struct flow_key *key = &packet->key;
	if (key->protocol != IPPROTO_UDP || packet->is_test_run)
		return;
	const struct flow *flow = bpf_map_lookup_elem(&flows, key);
	if (!flow || flow->flags & FLOW_OUTBOUND || !flow->delivery.nat_port ||
	    leads_to_sender(lookup_forward(IPPROTO_UDP, flow->delivery.nat_port), key, network))
		return;
	log_flow(key, flow, ENDED);
	delete_flow(key, flow);
}

/*
 * Makes a port of the node the flow's SNAT port if it is forwarded to the packet's source, and deletes another
 * flow's mapping of it. A UDP flow gives up an SNAT port that is forwarded elsewhere. Returns whether
 * `delivery->nat_port` is forwarded to the source.
 */
static __noinline bool claim_forwarded_port(const struct packet *packet, __u32 network,
					    struct delivery *delivery)
{
	const struct flow_key *original = &packet->key;
	if (delivery->nat_port) {
		const struct forward *forward = lookup_forward(original->protocol, delivery->nat_port);
		if (!leads_to_sender(forward, original, network)) {
			if (!forward || original->protocol != IPPROTO_UDP)
				return false;
			delivery->nat_port = 0;
		}
	}
	if (!delivery->nat_port) {
		struct forward_target target = {
			.network = network,
			.address = original->local.words[3],
			.port = original->local_port,
			.protocol = original->protocol,
		};
		const __be16 *port = bpf_map_lookup_elem(&forward_targets, &target);
		if (!port)
			return false;
		delivery->nat_port = *port;
	}
	struct flow_key key = *original;
	reverse_key(&key, SNAT_MAPPING | NAT_NETWORK);
	key.remote = delivery->from;
	key.remote_port = delivery->nat_port;
	const struct flow *mapping = bpf_map_lookup_elem(&flows, &key);
	if (mapping && !is_mapping_of(mapping, original) && !packet->is_test_run)
		delete_flow(&key, mapping);
	return true;
}
