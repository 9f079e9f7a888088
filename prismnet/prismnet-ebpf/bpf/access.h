/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The node access policy, which keeps guests away from the nodes and their other networks. The sender's node
 * enforces it, before it rewrites the packet.
 */
#pragma once

#include "port_security.h"
#include "routes.h"
#include "rules.h"

static __noinline bool is_closed(enum scope scope, const struct address *address, bool is_ipv6)
{
	struct route_key key = {
		.prefix_bits = 8 * (sizeof(key) - sizeof(key.prefix_bits)),
		.network = scope,
		.is_ipv6 = is_ipv6,
		.address = *address,
	};
	return bpf_map_lookup_elem(&closed, &key);
}

static __always_inline bool cannot_start_connection(const struct packet *packet)
{
	return packet->key.protocol == IPPROTO_TCP ? (packet->tcp_flags & (SYN | ACK)) != SYN
						   : is_icmp(packet) && !is_ping(packet);
}

/*
 * Whether the packet is a reply in a flow that came from outside the cloud. An inbound flow alone does not
 * prove that: a neighbour of the guest can create one by sending from the closed address.
 */
static __always_inline bool is_reply(const struct packet *packet, struct delivery *delivery)
{
	const struct flow *flow = bpf_map_lookup_elem(&flows, &packet->key);
	if (!flow || flow->flags & FLOW_OUTBOUND)
		return false;
	/* Under SNAT, only a forwarded port has inbound flows. */
	if (delivery->snat_network)
		return delivery->snat_network == NAT_NETWORK && flow->flags & FLOW_FROM_UPLINK &&
		       flow->delivery.nat_port;
	if (flow->flags & FLOW_FROM_UPLINK)
		return true;
	/* The flow may have entered at another node. Allow only packets that cannot start a connection. */
	delivery->is_reply_only = true;
	return cannot_start_connection(packet);
}

/* Whether an exception of the node access policy covers the packet's destination. */
static __always_inline bool has_exception(const struct packet *packet, const struct policy *policy,
					  const struct delivery *delivery)
{
	if (!policy)
		return false;
	struct rule_query query = {
		.set = policy->exceptions,
		.remote = delivery->to,
		.protocol = packet->key.protocol,
		.service = packet->service,
		.direction = EGRESS,
		.is_ipv6 = packet->is_ipv6,
	};
	return matching_rule(&query);
}

/*
 * Whether a router would give the packet this node's own address, from which servers such as NFS trust a
 * privileged port.
 */
static __noinline bool passes_as_node(const struct packet *packet, const struct delivery *delivery)
{
	return delivery->snat_network != NAT_NETWORK && is_local_node_address(&delivery->from) &&
	       !has_exception(packet, bpf_map_lookup_elem(&policies, &packet->key.interface), delivery);
}

/* Whether the node access policy allows the port to send the packet to this destination. */
static __noinline bool may_access(const struct packet *packet, const struct port *port,
				  struct delivery *delivery)
{
	const struct policy *policy = bpf_map_lookup_elem(&policies, &packet->key.interface);
	/* A host port serves load balancers, whose members are in the port's own network. */
	if (policy && policy->kind == HOST_PORT)
		return !delivery->is_outside && delivery->network == port->network;
	if (!delivery->is_outside)
		return true;
	if (!is_closed(EVERY_PATH, &delivery->to, packet->is_ipv6)) {
		/* A router's route can name a node as its next hop. */
		bool is_through_node = delivery->network == NAT_NETWORK ||
				       is_closed(EVERY_PATH, &delivery->next_hop, packet->is_ipv6);
		if (!is_through_node || !is_closed(THROUGH_NODE, &delivery->to, packet->is_ipv6))
			return true;
	}
	/* `check_icmp_error` will match the error with its flow. */
	if (packet->kind == KIND_ICMP_ERROR && has_port_security(port))
		return true;
	return has_exception(packet, policy, delivery) || is_reply(packet, delivery);
}
