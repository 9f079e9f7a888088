/* SPDX-License-Identifier: Apache-2.0 */
/* Who has an address, and where packets for it go on. */
#pragma once

#include "maps.h"
#include "packet.h"

/* Where packets go. */
enum place {
	NOWHERE,
	AT_PORT,
	AT_GATEWAY,
	OUTSIDE,
};

/* That of the network itself, made of its MAC address: fe80::850:4eff:fe00:1. */
static __always_inline struct address network_address(void)
{
	return (struct address){{bpf_htonl(0xfe800000), 0, bpf_htonl(0x08504eff), bpf_htonl(0xfe000001)}};
}

/* Whether an address means something to neighbours alone. */
static __always_inline bool is_link_local(const struct address *address, bool is_ipv6)
{
	if (is_ipv6)
		return (address->words[0] & bpf_htonl(0xffc00000)) == bpf_htonl(0xfe800000);
	return (address->words[3] & bpf_htonl(0xffff0000)) == bpf_htonl(0xa9fe0000);
}

/* Whether an address stands for several receivers. */
static __always_inline bool is_group(const struct address *address, bool is_ipv6)
{
	if (is_ipv6)
		return (address->words[0] & bpf_htonl(0xff000000)) == bpf_htonl(0xff000000);
	return (address->words[3] & bpf_htonl(0xf0000000)) == bpf_htonl(0xe0000000) || address->words[3] == 0xffffffff;
}

static __always_inline const struct endpoint *endpoint_at(__u32 network, const struct address *address)
{
	struct endpoint_key key = {network, *address};
	return bpf_map_lookup_elem(&endpoints, &key);
}

/* Whether this node itself has an address. */
static __always_inline bool is_node_address(const struct address *address)
{
	return endpoint_at(NODE_NETWORK, address);
}

/* The route that what is for an address takes. */
static __always_inline const struct route *route_to(__u32 network, const struct address *address, bool is_ipv6)
{
	struct route_key key = {
		.bits = 8 * (sizeof(key) - sizeof(key.bits)),
		.network = network,
		.is_ipv6 = is_ipv6,
		.address = *address,
	};
	return is_link_local(address, is_ipv6) ? NULL : bpf_map_lookup_elem(&routes, &key);
}

/* The groups of the port that has an address, as it is known in a network: there, or where its routes lead. */
static __always_inline struct number groups_at(__u32 network, const struct address *address, bool is_ipv6)
{
	const struct endpoint *endpoint = endpoint_at(network, address);
	if (!endpoint) {
		const struct route *route = route_to(network, address, is_ipv6);
		if (route && route->kind != TO_PORT)
			endpoint = endpoint_at(route->network, address);
	}
	return endpoint && (endpoint->kind == HERE || endpoint->kind == THERE) ? endpoint->set : (struct number){};
}

/* Whether a network takes a sender of another one for somebody else: there, what is for the sender's address goes elsewhere. */
static __noinline bool is_mistaken(__u32 network, __u32 home, const struct address *from, bool is_ipv6)
{
	if (endpoint_at(network, from))
		return true;
	const struct route *back = route_to(network, from, is_ipv6);
	if (!back || back->kind == TO_PORT || back->network == home)
		return false;
	return back->kind == TO_NETWORK || endpoint_at(back->network, from);
}

/* Only a port will do. */
static __always_inline enum place arrive_at_port(__u32 network, const struct address *address, struct way *way)
{
	const struct endpoint *endpoint = endpoint_at(network, address);
	const struct network *site = bpf_map_lookup_elem(&networks, &network);
	if (!site || !endpoint || (endpoint->kind != HERE && endpoint->kind != THERE))
		return NOWHERE;
	way->next = endpoint->address;
	way->interface = endpoint->interface;
	way->network = network;
	way->mac = endpoint->mac;
	way->mtu = site->mtu;
	way->is_namespace = endpoint->is_namespace;
	return AT_PORT;
}

/* Whoever has the address in the network; false: nobody has. */
static __always_inline bool arrive(__u32 network, struct way *way, enum place *place)
{
	struct address at = way->to;
	const struct endpoint *endpoint = endpoint_at(network, &at);
	if (!endpoint)
		return false;
	way->network = network;
	if (endpoint->kind == GATEWAY) {
		*place = AT_GATEWAY;
		return true;
	}
	if (endpoint->kind == FLOAT) {
		way->to = at = endpoint->address;
		network = endpoint->network;
	}
	*place = arrive_at_port(network, &at, way);
	return true;
}

/* By which address a sender is known in an external network. False: it does not get there. */
static __always_inline bool is_known_outside(const struct route *route, __u32 network, struct way *way, bool is_ipv6)
{
	struct float_key key = {route->network, network, way->from};
	if (route->network == network)
		return true;
	const struct address *own = bpf_map_lookup_elem(&floats, &key);
	if (!own && is_zero(&route->address)) {
		/* Without NAT, the external network must route the sender's address back to it. */
		const struct route *back = route_to(route->network, &way->from, is_ipv6);
		return back && back->kind == TO_NETWORK && back->network == network;
	}
	way->from = own ? *own : route->address;
	way->shared_in = own ? 0 : route->network;
	return true;
}

/* Finds where a packet arrives that somebody in a network sends, and by which addresses both ends are known there: `from` and `to` of the way. */
static __noinline enum place find(__u32 network, struct way *way, bool is_ipv6)
{
	struct address own = network_address();
	enum place place = NOWHERE;
	if (is_ipv6 && is_same(&way->to, &own))
		return AT_GATEWAY;
	if (arrive(network, way, &place))
		return place;
	const struct route *route = route_to(network, &way->to, is_ipv6);
	if (route && route->kind == TO_NETWORK) {
		network = route->network;
		if (arrive(network, way, &place))
			return place;
		/* A router's routes lead to ports of the networks that it connects. */
		route = route_to(network, &way->to, is_ipv6);
		if (route && route->kind != TO_PORT)
			return NOWHERE;
	}
	if (!route)
		return NOWHERE;
	if (route->kind == TO_PORT)
		return arrive_at_port(network, &route->address, way);
	if (!is_known_outside(route, network, way, is_ipv6))
		return NOWHERE;
	const struct route *chosen = route_to(NEXT_HOPS | network, &way->to, is_ipv6);
	network = route->network;
	if (arrive(network, way, &place))
		return place;
	const struct network *site = bpf_map_lookup_elem(&networks, &network);
	if (!site)
		return NOWHERE;
	/* The external network's own routes have the router outside that is next; without one, the receiver is a neighbour. */
	route = route_to(network, &way->to, is_ipv6);
	if (route && route->kind == TO_OUTSIDE)
		way->next = is_zero(&route->address) ? way->to : route->address;
	if (chosen && chosen->kind == TO_PORT)
		way->next = chosen->address;
	way->interface = site->interface;
	way->network = network;
	way->mtu = site->mtu;
	way->is_outside = true;
	return OUTSIDE;
}
