/* SPDX-License-Identifier: Apache-2.0 */
/*
 * External networks: NAT, and ARP and NDP at uplinks.
 *
 * A floating IP belongs to one port, so its NAT is stateless. An SNAT address is shared, so each flow
 * allocates one of its transport ports. The mapping is an entry of `flows` that directs replies to the port.
 */
#pragma once

#include "errors.h"
#include "flows.h"
#include "forwards.h"
#include "rewrite.h"
#include "routes.h"

/* The number of SNAT ports that are tried for a flow. */
#define PORT_ATTEMPTS_MAX 24
/* Only the first retries use privileged ports, because one project can exhaust those. */
#define PRIVILEGED_ATTEMPTS_MAX 18
/* Lower ports are allocated only to guests that send from one. */
#define FIRST_UNPRIVILEGED_PORT 1024
/* The number of blocks of privileged ports, without the block that contains port 0. */
#define PRIVILEGED_BLOCKS 15
/* The default UDP port of VXLAN (RFC 7348). */
#define TUNNEL_PORT 4789

/* Returns the block of an SNAT port if another node owns it, or NULL if this node does. */
static __always_inline const struct block *remote_block(__be16 port)
{
	__u32 number = bpf_ntohs(port) / BLOCK_PORTS;
	return bpf_map_lookup_elem(&blocks, &number);
}

/* Returns a random unprivileged port from this node's blocks, or 0 if it has none. */
static __always_inline __be16 random_port(void)
{
	__u32 port = FIRST_UNPRIVILEGED_PORT + bpf_get_prandom_u32() % (65536 - FIRST_UNPRIVILEGED_PORT);
	const struct block *block = remote_block(bpf_htons(port));
	if (!block)
		return bpf_htons(port);
	return block->fallback ? bpf_htons(block->fallback * BLOCK_PORTS + port % BLOCK_PORTS) : 0;
}

/*
 * Returns a random privileged port, because NAT should preserve the port range (RFC 4787, REQ-3). Successive
 * attempts cycle through the blocks, from the highest.
 */
static __always_inline __be16 random_privileged_port(__u32 attempt)
{
	return bpf_htons(FIRST_UNPRIVILEGED_PORT - 1 - attempt % PRIVILEGED_BLOCKS * BLOCK_PORTS -
			 bpf_get_prandom_u32() % BLOCK_PORTS);
}

/*
 * Allocates an SNAT port for the packet's flow, and stores it in `delivery->nat_port`. Tries the flow's
 * previous SNAT port or else its source port first, and then random ones. Returns false if none is free.
 *
 * The mapping has the key of a reply as it arrives, in which `remote_port` is the SNAT port. Its delivery has
 * the guest's interface, address and port.
 */
static __noinline bool allocate_snat_port(const struct packet *packet, struct delivery *delivery)
{
	const struct flow_key *original = &packet->key;
	struct flow_key key = *original;
	struct flow mapping = {
		.last_tick = packet->tick,
		.flags = packet->is_forwarded * FLOW_FROM_UPLINK,
		.charges = packet->charges,
		.account = packet->account,
	};
	bool has_ports =
		is_icmp(packet) || original->protocol == IPPROTO_TCP || original->protocol == IPPROTO_UDP;
	reverse_key(&key, SNAT_MAPPING | delivery->snat_network);
	key.remote = delivery->from;
	if (delivery->nat_port)
		key.remote_port = delivery->nat_port;
	else if (packet->needs_high_port && has_ports)
		key.remote_port = random_port();
	mapping.delivery.to = original->local;
	mapping.delivery.nat_port = original->local_port;
	mapping.delivery.interface = original->interface;
	for (int attempt = 0; attempt < PORT_ATTEMPTS_MAX; attempt++) {
		struct flow *existing = bpf_map_lookup_elem(&flows, &key);
		bool is_own = existing && is_mapping_of(existing, original);
		/*
		 * A node without a privileged block eventually takes a port of another node. Replies find the
		 * mapping along the ring; see `relay_snat_reply`.
		 */
		bool is_free = !existing && (!has_ports || delivery->snat_network == NAT_NETWORK ||
					     attempt > PRIVILEGED_BLOCKS || !remote_block(key.remote_port));
		/* A forwarded port is left to its guest; see `claim_forwarded_port`. */
		bool is_usable = is_own || is_free;
		if (is_usable && delivery->snat_network == NAT_NETWORK && key.remote_port != delivery->nat_port)
			is_usable = !lookup_forward(key.protocol, key.remote_port);
		if (is_usable && (existing || packet->is_test_run || insert_flow(&key, &mapping, false))) {
			if (existing && !packet->is_test_run)
				existing->flags = mapping.flags;
			delivery->nat_port = key.remote_port;
			return true;
		}
		if (!has_ports)
			return false;
		bool is_privileged = attempt < PRIVILEGED_ATTEMPTS_MAX &&
				     bpf_ntohs(original->local_port) < FIRST_UNPRIVILEGED_PORT &&
				     !is_icmp(packet) && !packet->needs_high_port;
		key.remote_port = is_privileged ? random_privileged_port(attempt) : random_port();
		if (!key.remote_port)
			return false;
	}
	return false;
}

/*
 * Directs a reply that has no local SNAT mapping to the next node that may have one. Returns false if there
 * is none, or if the destination is not an address of an external network that the nodes share.
 *
 * The first node relays the reply to the owner of the port's block. Blocks change owners when nodes join or
 * leave, so from the owner the reply travels once around the ring of nodes.
 */
static __always_inline bool relay_snat_reply(const struct packet *packet, __be16 port,
					     struct delivery *delivery, bool is_relayed)
{
	__u32 network = delivery->network;
	const struct route *route = lookup_route(network, &delivery->to, packet->is_ipv6);
	const struct network *site = bpf_map_lookup_elem(&networks, &network);
	if (!route || !site || route->kind != ROUTE_OUTSIDE || route->network != network ||
	    network == NAT_NETWORK || is_local_node_address(&delivery->to))
		return false;
	const struct block *block = remote_block(port);
	delivery->mtu = site->mtu;
	if (block && !is_relayed) {
		delivery->next_hop = block->node;
		return true;
	}
	const struct address unspecified = {};
	const struct endpoint *successor = lookup_endpoint(NODE_NETWORK, &unspecified);
	/* A SYN is never a reply. The round ends before it returns to the owner. */
	if (!successor || (packet->tcp_flags & (SYN | ACK)) == SYN ||
	    (block && address_equal(&block->node, &successor->address)))
		return false;
	delivery->next_hop = successor->address;
	return true;
}

static __noinline bool route_to_address(__u32 network, const struct address *address, struct delivery *delivery)
{
	return route_to_port(network, address, delivery) == TARGET_PORT;
}

/*
 * Routes a reply to an SNAT address of `delivery->network`: to the port that has the mapping, or to another
 * node. `is_relayed` is true if the packet came from the overlay. Returns false if it is not such a reply.
 */
static __noinline bool route_snat_reply(struct __sk_buff *ctx, const struct packet *packet,
					struct delivery *delivery, bool is_relayed)
{
	struct flow_key key = packet->key;
	if (packet->kind == KIND_ICMP_ERROR) {
		if (!parse_quoted(ctx, packet, &packet->key.remote, &key))
			return false;
		reverse_key(&key, 0);
	}
	/* If the replying host is itself a guest, the mapping has its address after NAT. */
	if (address_equal(&key.local, &packet->key.local))
		key.local = delivery->from;
	key.interface = SNAT_MAPPING | delivery->network;
	const struct flow *mapping = bpf_map_lookup_elem(&flows, &key);
	if (!mapping)
		return relay_snat_reply(packet, key.remote_port, delivery, is_relayed);
	/* Such a flow ends with its forward, which the caller has not found. */
	if (mapping->flags & FLOW_FROM_UPLINK && packet->key.protocol == IPPROTO_UDP)
		return false;
	__u32 interface = mapping->delivery.interface;
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	delivery->to = mapping->delivery.to;
	delivery->nat_port = mapping->delivery.nat_port;
	if (!port)
		return false;
	/* The address of a network behind the guest has no endpoint, so the port's own stands in for it. */
	return route_to_address(port->network, &delivery->to, delivery) ||
	       route_to_address(port->network, is_zero(&port->ipv4) ? &port->ipv6 : &port->ipv4, delivery);
}

/*
 * Whether the packet is for a node's VXLAN port, or may be because IPv6 extension headers hide its protocol.
 * Such a packet could pass for overlay traffic: if guests and nodes share a network, a guest without port
 * security can send from a node's address.
 */
static __noinline bool is_for_tunnel(const struct packet *packet)
{
	const struct flow_key *key = &packet->key;
	__u32 network = NODE_NETWORK;
	const struct network *node = bpf_map_lookup_elem(&networks, &network);
	bool is_vxlan = key->protocol == IPPROTO_UDP &&
			bpf_ntohs(key->remote_port) == (node ? node->mtu : TUNNEL_PORT);
	return (is_vxlan || (packet->is_ipv6 && is_extension(key->protocol))) &&
	       (bpf_map_lookup_elem(&machines, &key->remote) || is_local_node_address(&key->remote));
}

static __always_inline bool needs_translation(const struct packet *packet, const struct delivery *delivery)
{
	return delivery->nat_port || !address_equal(&delivery->from, &packet->key.local) ||
	       !address_equal(&delivery->to, &packet->key.remote);
}

/* Sets the source or destination port, or the ICMP echo identifier, of the transport header at `offset`. */
static __always_inline bool rewrite_port(struct __sk_buff *ctx, const struct packet *packet, __u32 offset,
					 __u8 protocol, bool is_destination, __be16 port)
{
	__be16 before;
	if (has_fixed_ports(protocol))
		return true;
	offset += protocol == IPPROTO_TCP || protocol == IPPROTO_UDP ? 2 * is_destination
								     : __builtin_offsetof(struct icmp, id);
	if (bpf_skb_load_bytes(ctx, offset, &before, sizeof(before)) ||
	    bpf_skb_store_bytes(ctx, offset, &port, sizeof(port), 0))
		return false;
	return update_l4_checksum(ctx, packet, csum_add((__u16)~before, port), 0);
}

/*
 * Applies NAT to the source or the destination of the packet that an ICMP error quotes. An address is
 * translated if it is the error's own source or destination.
 */
static __noinline bool translate_quoted(struct __sk_buff *ctx, const struct packet *packet,
					const struct delivery *delivery, bool is_destination)
{
	bool is_ipv6 = packet->is_ipv6;
	__u32 ip_offset = packet->transport_offset + sizeof(struct icmp);
	/* The offset of `saddr` or `daddr`. */
	__u32 offset = ip_offset + (is_ipv6 ? 8 + 16 * is_destination : 12 + 4 * is_destination);
	struct address before = {};
	struct address after;
	/* The quoted IP header has `ihl` in byte 0, `nexthdr` in byte 6, and `protocol` in byte 9. */
	__u8 ip[10];
	if (bpf_skb_load_bytes(ctx, ip_offset, ip, sizeof(ip)))
		return false;
	if (is_ipv6 ? bpf_skb_load_bytes(ctx, offset, &before, sizeof(before))
		    : bpf_skb_load_bytes(ctx, offset, &before.words[3], 4))
		return false;
	if (!is_ipv6)
		before.words[2] = bpf_htonl(0xffff);
	bool is_error_source = address_equal(&before, &packet->key.local);
	if (!is_error_source && !address_equal(&before, &packet->key.remote))
		return true;
	after = is_error_source ? delivery->from : delivery->to;
	__u32 diff = csum_diff(before.words, after.words, 4);
	if (is_ipv6) {
		if (bpf_skb_store_bytes(ctx, offset, &after, sizeof(after), 0) ||
		    !update_l4_checksum(ctx, packet, diff, 0))
			return false;
	} else {
		/* In the ICMP checksum, the changes to the address and to the quoted checksum cancel out. */
		if (bpf_skb_store_bytes(ctx, offset, &after.words[3], 4, 0) ||
		    bpf_l3_csum_replace(ctx, ip_offset + __builtin_offsetof(struct iphdr, check), 0, diff, 0))
			return false;
	}
	/* Only the guest's side has a translated port: the source under SNAT, otherwise the destination. */
	if (!delivery->nat_port || is_error_source != !!delivery->snat_network)
		return true;
	__u32 transport_offset = ip_offset + (is_ipv6 ? 40 : (ip[0] & 15) * 4);
	__u8 protocol = is_ipv6 ? ip[6] : ip[9];
	return rewrite_port(ctx, packet, transport_offset, protocol, is_destination, delivery->nat_port);
}

/* Applies the delivery's NAT to the frame and to `packet->key`. */
static __noinline bool translate(struct __sk_buff *ctx, struct packet *packet,
				 const struct delivery *delivery)
{
	struct flow_key *key = &packet->key;
	/* SNAT rewrites the source port, and its reversal rewrites the destination port. */
	bool is_destination = !delivery->snat_network;
	if (packet->kind == KIND_ICMP_ERROR) {
		if (!translate_quoted(ctx, packet, delivery, false) ||
		    !translate_quoted(ctx, packet, delivery, true))
			return false;
	} else if (delivery->nat_port) {
		if (packet->fragment != LATER_FRAGMENT &&
		    !rewrite_port(ctx, packet, packet->transport_offset, key->protocol, is_destination,
				  delivery->nat_port))
			return false;
		if (is_destination)
			key->remote_port = delivery->nat_port;
		else
			key->local_port = delivery->nat_port;
		/* The receiver's rules name its own port. */
		if (is_destination && !is_icmp(packet))
			packet->service = delivery->nat_port;
	}
	if (!rewrite_addresses(ctx, packet, &delivery->from, &delivery->to, packet->is_ipv6))
		return false;
	key->local = delivery->from;
	key->remote = delivery->to;
	return true;
}

/*
 * The reverse path check for a packet from the uplink of `external_network` to a port in `network`. Its
 * source must not be an address in the cloud, and replies must leave through the same external network.
 */
static __always_inline bool is_external_source(__u32 external_network, __u32 network,
					       const struct address *from, bool is_ipv6)
{
	if (lookup_endpoint(external_network, from) ||
	    (network != external_network && lookup_endpoint(network, from)))
		return false;
	const struct route *reverse =
		network == external_network ? NULL : lookup_route(network, from, is_ipv6);
	return network == external_network ||
	       (reverse && reverse->kind == ROUTE_OUTSIDE && reverse->network == external_network);
}

/* Returns the port that has an address of a routed subnet, or NULL. */
static __noinline const struct endpoint *lookup_routed_port(const struct address *address)
{
	const struct route *route = lookup_route(ROUTED_NETWORK, address, true);
	if (!route || route->kind != ROUTE_NETWORK || is_local_node_address(address))
		return NULL;
	const struct endpoint *endpoint = lookup_endpoint(route->network, address);
	bool is_port = endpoint && (endpoint->kind == ENDPOINT_HERE || endpoint->kind == ENDPOINT_THERE);
	return is_port ? endpoint : NULL;
}

/*
 * Whether the program answers ARP and NDP at the uplink for `address`: that of a local port, its floating IP,
 * or a gateway. The nodes answer for their own addresses. This node also gets answers for the routed subnets'
 * ports on other nodes, which need not be on its link.
 */
static __noinline bool should_proxy_at_uplink(__u32 network, const struct address *address, bool is_from_node)
{
	/* Some providers resolve each address of a server's prefix instead of routing it. */
	if (network == ROUTED_NETWORK) {
		const struct endpoint *port = lookup_routed_port(address);
		return port && (port->kind == ENDPOINT_HERE || is_from_node);
	}
	const struct endpoint *endpoint = lookup_endpoint(network, address);
	if (!endpoint || is_local_node_address(address) || bpf_map_lookup_elem(&machines, address))
		return false;
	if (endpoint->kind == ENDPOINT_FLOAT)
		endpoint = lookup_endpoint(endpoint->network, &endpoint->address);
	return endpoint && (endpoint->kind == ENDPOINT_HERE || endpoint->kind == ENDPOINT_GATEWAY);
}

/* Proxy ARP at an uplink. Other ARP packets are left to the node's IP stack. */
static __always_inline int proxy_uplink_arp(struct __sk_buff *ctx, const struct uplink *uplink)
{
	struct frame frame = frame_of(ctx);
	struct arp *arp = HEADER_AT(&frame, ETH_HLEN, struct arp);
	__be32 target_ip;
	__be32 sender_ip;
	if (!arp || arp->operation != bpf_htons(ARP_REQUEST))
		return TC_ACT_UNSPEC;
	__builtin_memcpy(&target_ip, arp->target_ip, sizeof(target_ip));
	__builtin_memcpy(&sender_ip, arp->sender_ip, sizeof(sender_ip));
	struct address target = from_ipv4(target_ip);
	/* Gratuitous ARP gets no reply. */
	return sender_ip != target_ip && should_proxy_at_uplink(uplink->network, &target, false)
		       ? reply_to_arp(ctx, arp, &uplink->mac)
		       : TC_ACT_UNSPEC;
}

/* Proxy NDP at an uplink. Other NDP packets are left to the node's IP stack. */
static __always_inline int proxy_uplink_ndp(struct __sk_buff *ctx, const struct packet *packet,
					    const struct uplink *uplink, bool is_from_node)
{
	struct address target;
	if (packet->service != bpf_htons(NEIGHBOR_SOLICITATION << 8) ||
	    bpf_skb_load_bytes(ctx, packet->transport_offset + __builtin_offsetof(struct ndp, target),
			       &target, sizeof(target)))
		return TC_ACT_UNSPEC;
	return should_proxy_at_uplink(uplink->network, &target, is_from_node)
		       ? reply_to_solicitation(ctx, &packet->key.local, &target, &uplink->mac)
		       : TC_ACT_UNSPEC;
}
