/* SPDX-License-Identifier: Apache-2.0 */
/* Address ownership and route lookup. Mirrors `routing.rs` in `prismnet-fabric`. */
#pragma once

#include "maps.h"
#include "packet.h"

/* The kind of a packet's destination. */
enum target {
	/* The destination is unreachable. */
	TARGET_NONE,
	TARGET_PORT,
	/* An address of the network itself: a gateway or a shared SNAT address. */
	TARGET_GATEWAY,
	TARGET_OUTSIDE,
};

/* The network's own link-local address, derived from `network_mac`: fe80::850:4eff:fe00:1. */
static __always_inline struct address network_link_local(void)
{
	return (struct address){{bpf_htonl(0xfe800000), 0, bpf_htonl(0x08504eff), bpf_htonl(0xfe000001)}};
}

/* Whether the address is in fe80::/10 or 169.254.0.0/16. */
static __always_inline bool is_link_local(const struct address *address, bool is_ipv6)
{
	if (is_ipv6)
		return (address->words[0] & bpf_htonl(0xffc00000)) == bpf_htonl(0xfe800000);
	return (address->words[3] & bpf_htonl(0xffff0000)) == bpf_htonl(0xa9fe0000);
}

static __always_inline bool is_multicast_or_broadcast(const struct address *address, bool is_ipv6)
{
	if (is_ipv6)
		return (address->words[0] & bpf_htonl(0xff000000)) == bpf_htonl(0xff000000);
	return (address->words[3] & bpf_htonl(0xf0000000)) == bpf_htonl(0xe0000000) ||
	       address->words[3] == 0xffffffff;
}

static __always_inline const struct endpoint *lookup_endpoint(__u32 network, const struct address *address)
{
	struct endpoint_key key = {network, *address};
	return bpf_map_lookup_elem(&endpoints, &key);
}

/* Whether the address belongs to this node itself. */
static __always_inline bool is_local_node_address(const struct address *address)
{
	return lookup_endpoint(NODE_NETWORK, address);
}

/* Returns the network's longest matching route, or NULL. Link-local destinations match no route. */
static __always_inline const struct route *lookup_route(__u32 network, const struct address *address,
							bool is_ipv6)
{
	struct route_key key = {
		.prefix_bits = 8 * (sizeof(key) - sizeof(key.prefix_bits)),
		.network = network,
		.is_ipv6 = is_ipv6,
		.address = *address,
	};
	return is_link_local(address, is_ipv6) ? NULL : bpf_map_lookup_elem(&routes, &key);
}

/*
 * Returns the security group set of the port that has `address`, in `network` or in the network that its
 * route points to. Returns 0 if there is no such port.
 */
static __always_inline struct number lookup_peer_set(__u32 network, const struct address *address,
						     bool is_ipv6)
{
	const struct endpoint *endpoint = lookup_endpoint(network, address);
	if (!endpoint) {
		const struct route *route = lookup_route(network, address, is_ipv6);
		if (route && route->kind != ROUTE_PORT)
			endpoint = lookup_endpoint(route->network, address);
	}
	return endpoint && (endpoint->kind == ENDPOINT_HERE || endpoint->kind == ENDPOINT_THERE)
		       ? endpoint->set
		       : (struct number){};
}

/*
 * Whether `network` would send traffic for `from` somewhere other than `source_network`, and so misidentify
 * the sender.
 */
static __noinline bool fails_reverse_path(__u32 network, __u32 source_network, const struct address *from,
					  bool is_ipv6)
{
	if (lookup_endpoint(network, from))
		return true;
	const struct route *reverse = lookup_route(network, from, is_ipv6);
	if (!reverse || reverse->kind == ROUTE_PORT || reverse->network == source_network)
		return false;
	return reverse->kind == ROUTE_NETWORK || lookup_endpoint(reverse->network, from);
}

/* Directs the delivery to the port that has `address`. Returns TARGET_NONE unless a port has it. */
static __always_inline enum target route_to_port(__u32 network, const struct address *address,
						 struct delivery *delivery)
{
	const struct endpoint *endpoint = lookup_endpoint(network, address);
	const struct network *site = bpf_map_lookup_elem(&networks, &network);
	if (!site || !endpoint || (endpoint->kind != ENDPOINT_HERE && endpoint->kind != ENDPOINT_THERE))
		return TARGET_NONE;
	delivery->next_hop = endpoint->address;
	delivery->interface = endpoint->interface;
	delivery->network = network;
	delivery->mac = endpoint->mac;
	delivery->mtu = site->mtu;
	delivery->is_namespace = endpoint->is_namespace;
	return TARGET_PORT;
}

/*
 * Directs the delivery to the owner of `delivery->to` in `network`, and translates a floating IP to its
 * fixed IP. Returns false if the address has no owner there.
 */
static __always_inline bool route_to_endpoint(__u32 network, struct delivery *delivery, enum target *target)
{
	struct address address = delivery->to;
	const struct endpoint *endpoint = lookup_endpoint(network, &address);
	if (!endpoint)
		return false;
	delivery->network = network;
	if (endpoint->kind == ENDPOINT_GATEWAY) {
		*target = TARGET_GATEWAY;
		return true;
	}
	if (endpoint->kind == ENDPOINT_FLOAT) {
		address = endpoint->address;
		delivery->to = address;
		network = endpoint->network;
	}
	*target = route_to_port(network, &address, delivery);
	return true;
}

/*
 * Selects the sender's source address in the route's external network: its floating IP, else the SNAT
 * address, else its own address. Returns false if replies could not reach the sender.
 */
static __always_inline bool select_external_source(const struct route *route, __u32 network,
						   struct delivery *delivery, bool is_ipv6)
{
	struct float_key key = {route->network, network, delivery->from};
	if (route->network == network)
		return true;
	const struct address *floating_ip = bpf_map_lookup_elem(&floats, &key);
	if (!floating_ip && is_zero(&route->address)) {
		/* Without NAT, the external network must route the sender's address back to it. */
		const struct route *reverse = lookup_route(route->network, &delivery->from, is_ipv6);
		return reverse && reverse->kind == ROUTE_NETWORK && reverse->network == network;
	}
	delivery->from = floating_ip ? *floating_ip : route->address;
	delivery->snat_network = floating_ip ? 0 : route->network;
	return true;
}

/*
 * Routes a packet sent in `network`, and fills in the delivery. Its `from` and `to` are the packet's
 * addresses on entry, and the addresses after NAT on return.
 */
static __noinline enum target route_packet(__u32 network, struct delivery *delivery, bool is_ipv6)
{
	struct address link_local = network_link_local();
	enum target target = TARGET_NONE;
	if (is_ipv6 && address_equal(&delivery->to, &link_local))
		return TARGET_GATEWAY;
	if (route_to_endpoint(network, delivery, &target))
		return target;

	const struct route *route = lookup_route(network, &delivery->to, is_ipv6);
	if (route && route->kind == ROUTE_NETWORK) {
		network = route->network;
		if (route_to_endpoint(network, delivery, &target))
			return target;
		/* A router's routes lead to ports of the networks that it connects. */
		route = lookup_route(network, &delivery->to, is_ipv6);
		if (route && route->kind != ROUTE_PORT)
			return TARGET_NONE;
	}
	if (!route)
		return TARGET_NONE;
	if (route->kind == ROUTE_PORT)
		return route_to_port(network, &route->address, delivery);

	if (!select_external_source(route, network, delivery, is_ipv6))
		return TARGET_NONE;
	const struct route *gateway_override = lookup_route(NEXT_HOPS | network, &delivery->to, is_ipv6);
	network = route->network;
	if (route_to_endpoint(network, delivery, &target))
		return target;
	const struct network *site = bpf_map_lookup_elem(&networks, &network);
	if (!site)
		return TARGET_NONE;
	/* The external network's route names the upstream gateway, unless the destination is on-link. */
	route = lookup_route(network, &delivery->to, is_ipv6);
	if (route && route->kind == ROUTE_OUTSIDE)
		delivery->next_hop = is_zero(&route->address) ? delivery->to : route->address;
	if (gateway_override && gateway_override->kind == ROUTE_PORT)
		delivery->next_hop = gateway_override->address;
	delivery->interface = site->interface;
	delivery->network = network;
	delivery->mtu = site->mtu;
	delivery->is_outside = true;
	return TARGET_OUTSIDE;
}
