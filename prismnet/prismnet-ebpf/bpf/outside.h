/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Addresses by which ports are known outside. A floating IP is one port's own, so nothing needs to be remembered. Of an address that several ports
 * share, each flow takes a port: that is a flow of the external network's own, and says to whom answers go.
 */
#pragma once

#include "errors.h"
#include "flows.h"
#include "rewrite.h"
#include "routes.h"

/* Ports that a flow is offered. */
#define PORTS_TRIED 24
/* The last ones are never low ports, of which one project can take all. */
#define LOW_PORTS_TRIED 18
/* Those below are only for who sends from them. */
#define FIRST_PORT 1024
/* Their blocks, but for the one with port 0. */
#define LOW_BLOCKS 15
/* Of VXLAN (RFC 7348). */
#define TUNNEL_PORT 4789

/* The machine that gives out a port of shared addresses. NULL: this one. */
static __always_inline const struct block *other_block(__be16 port)
{
	__u32 number = bpf_ntohs(port) / BLOCK_PORTS;
	return bpf_map_lookup_elem(&blocks, &number);
}

/* Any port that this machine gives out; 0: it has none. */
static __always_inline __be16 any_port(void)
{
	__u32 port = FIRST_PORT + bpf_get_prandom_u32() % (65536 - FIRST_PORT);
	const struct block *other = other_block(bpf_htons(port));
	if (!other)
		return bpf_htons(port);
	return other->instead ? bpf_htons(other->instead * BLOCK_PORTS + port % BLOCK_PORTS) : 0;
}

/* A port below 1024 stays there (RFC 4787, REQ-3): one of each low block in turn, from the highest. */
static __always_inline __be16 low_port(__u32 attempt)
{
	return bpf_htons(FIRST_PORT - 1 - attempt % LOW_BLOCKS * BLOCK_PORTS - bpf_get_prandom_u32() % BLOCK_PORTS);
}

/* Takes a port of a shared address for a flow: the one that it has already, its own, or any other. */
static __noinline bool take_port(const struct packet *packet, struct way *way)
{
	const struct flow_key *own = &packet->key;
	struct flow_key key = *own;
	struct flow first = {.tick = packet->tick, .charges = packet->charges, .account = packet->account};
	bool has_ports = is_icmp(packet) || own->protocol == IPPROTO_TCP || own->protocol == IPPROTO_UDP;
	turn(&key, OF_NETWORK | way->shared_in);
	key.remote = way->from;
	if (way->port)
		key.remote_port = way->port;
	first.way.to = own->local;
	first.way.port = own->local_port;
	first.way.interface = own->interface;
	for (int attempt = 0; attempt < PORTS_TRIED; attempt++) {
		const struct flow *other = bpf_map_lookup_elem(&flows, &key);
		bool is_own = other && other->way.interface == own->interface && other->way.port == own->local_port &&
			      is_same(&other->way.to, &own->local);
		/* A node without a low block takes another node's port; answers find it along the ring. */
		bool is_free = !other && (!has_ports || way->shared_in == NAT_NETWORK || attempt > LOW_BLOCKS || !other_block(key.remote_port));
		if (is_own || (is_free && (packet->is_trial || insert(&key, &first, false)))) {
			way->port = key.remote_port;
			return true;
		}
		if (!has_ports)
			return false;
		bool is_low = attempt < LOW_PORTS_TRIED && bpf_ntohs(own->local_port) < FIRST_PORT && !is_icmp(packet);
		key.remote_port = is_low ? low_port(attempt) : any_port();
		if (!key.remote_port)
			return false;
	}
	return false;
}

/*
 * An answer to a port that another machine has given out goes there. Only an external network's own addresses have such ports. Blocks change owners
 * when nodes come and go, so an owner that does not know the flow sends the answer once around the ring of nodes.
 */
static __always_inline bool find_owner(const struct packet *packet, __be16 port, struct way *way, bool is_relayed)
{
	__u32 number = way->network;
	const struct route *own = route_to(number, &way->to, packet->is_ipv6);
	const struct network *network = bpf_map_lookup_elem(&networks, &number);
	if (!own || !network || own->kind != TO_OUTSIDE || own->network != number || number == NAT_NETWORK || is_node_address(&way->to))
		return false;
	const struct block *owner = other_block(port);
	way->mtu = network->mtu;
	if (owner && !is_relayed) {
		way->next = owner->machine;
		return true;
	}
	const struct address none = {};
	const struct endpoint *successor = endpoint_at(NODE_NETWORK, &none);
	if (!successor || (packet->tcp_flags & (SYN | ACK)) == SYN || (owner && is_same(&owner->machine, &successor->address)))
		return false;
	way->next = successor->address;
	return true;
}

/* Finds who has asked for an answer to a shared address, which is in the way's network. */
static __noinline bool find_asker(struct __sk_buff *ctx, const struct packet *packet, struct way *way, bool is_relayed)
{
	struct flow_key key = packet->key;
	if (packet->content == ERROR) {
		if (!read_quoted(ctx, packet, &packet->key.remote, &key))
			return false;
		turn(&key, 0);
	}
	if (is_same(&key.local, &packet->key.local))
		key.local = way->from;
	key.interface = OF_NETWORK | way->network;
	const struct flow *flow = bpf_map_lookup_elem(&flows, &key);
	if (!flow)
		return find_owner(packet, key.remote_port, way, is_relayed);
	__u32 interface = flow->way.interface;
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	way->to = flow->way.to;
	way->port = flow->way.port;
	return port && arrive_at_port(port->network, &way->to, way) == AT_PORT;
}

/*
 * Whether a packet is for the tunnels between machines, or may be. There, it would seem to come from a machine: who has no port security can send from
 * the address of one, where guests and machines are in the same network.
 */
static __noinline bool is_for_tunnel(const struct packet *packet)
{
	const struct flow_key *key = &packet->key;
	__u32 number = NODE_NETWORK;
	const struct network *node = bpf_map_lookup_elem(&networks, &number);
	bool is_tunneled = key->protocol == IPPROTO_UDP && bpf_ntohs(key->remote_port) == (node ? node->mtu : TUNNEL_PORT);
	return (is_tunneled || (packet->is_ipv6 && is_extension(key->protocol))) &&
	       (bpf_map_lookup_elem(&machines, &key->remote) || is_node_address(&key->remote));
}

static __always_inline bool is_translated(const struct packet *packet, const struct way *way)
{
	return way->port || !is_same(&way->from, &packet->key.local) || !is_same(&way->to, &packet->key.remote);
}

/* Writes a port, or the identifier of a ping. `is_target`: it is the receiver's. */
static __always_inline bool put_port(struct __sk_buff *ctx, const struct packet *packet, __u32 at, __u8 protocol, bool is_target, __be16 port)
{
	__be16 before;
	if (has_fixed_ports(protocol))
		return true;
	at += protocol == IPPROTO_TCP || protocol == IPPROTO_UDP ? 2 * is_target : __builtin_offsetof(struct icmp, id);
	if (bpf_skb_load_bytes(ctx, at, &before, sizeof(before)) || bpf_skb_store_bytes(ctx, at, &port, sizeof(port), 0))
		return false;
	return change_checksum(ctx, packet, sum((__u16)~before, port), 0);
}

/* The same for the packet that an error is about: its sender is the error's receiver, or the other way round. */
static __noinline bool translate_quoted(struct __sk_buff *ctx, const struct packet *packet, const struct way *way, bool is_target)
{
	bool is_ipv6 = packet->is_ipv6;
	__u32 ip = packet->transport + sizeof(struct icmp), at = ip + (is_ipv6 ? 8 + 16 * is_target : 12 + 4 * is_target);
	struct address before = {}, after;
	__u8 head[10];
	if (bpf_skb_load_bytes(ctx, ip, head, sizeof(head)))
		return false;
	if (is_ipv6 ? bpf_skb_load_bytes(ctx, at, &before, sizeof(before)) : bpf_skb_load_bytes(ctx, at, &before.words[3], 4))
		return false;
	if (!is_ipv6)
		before.words[2] = bpf_htonl(0xffff);
	bool is_sender = is_same(&before, &packet->key.local);
	if (!is_sender && !is_same(&before, &packet->key.remote))
		return true;
	after = is_sender ? way->from : way->to;
	__u32 change = difference(before.words, after.words, 4);
	if (is_ipv6) {
		if (bpf_skb_store_bytes(ctx, at, &after, sizeof(after), 0) || !change_checksum(ctx, packet, change, 0))
			return false;
	} else if (bpf_skb_store_bytes(ctx, at, &after.words[3], 4, 0) || bpf_l3_csum_replace(ctx, ip + 10, 0, change, 0)) {
		/* What changes in the header's own checksum makes up for the address in that of ICMP. */
		return false;
	}
	if (!way->port || is_sender != !!way->shared_in)
		return true;
	return put_port(ctx, packet, ip + (is_ipv6 ? 40 : (head[0] & 15) * 4), is_ipv6 ? head[6] : head[9], is_target, way->port);
}

/* Gives a packet the addresses by which both ends are known where it arrives. */
static __noinline bool translate(struct __sk_buff *ctx, struct packet *packet, const struct way *way)
{
	struct flow_key *key = &packet->key;
	bool is_target = !way->shared_in;
	if (packet->content == ERROR) {
		if (!translate_quoted(ctx, packet, way, false) || !translate_quoted(ctx, packet, way, true))
			return false;
	} else if (way->port) {
		if (packet->part != LATER && !put_port(ctx, packet, packet->transport, key->protocol, is_target, way->port))
			return false;
		if (is_target)
			key->remote_port = way->port;
		else
			key->local_port = way->port;
	}
	if (!readdress(ctx, packet, &way->from, &way->to, packet->is_ipv6))
		return false;
	key->local = way->from;
	key->remote = way->to;
	return true;
}

/* Whether a packet from outside can be from there: answers would go back. Whoever is in the cloud comes by another way. */
static __always_inline bool is_stranger(__u32 external, __u32 network, const struct address *from, bool is_ipv6)
{
	if (endpoint_at(external, from) || (network != external && endpoint_at(network, from)))
		return false;
	const struct route *back = network == external ? NULL : route_to(network, from, is_ipv6);
	return network == external || (back && back->kind == TO_OUTSIDE && back->network == external);
}

/* Whether packets from outside for an address are to come to this machine. */
static __noinline bool is_here(__u32 network, const struct address *address)
{
	const struct endpoint *endpoint = endpoint_at(network, address);
	if (!endpoint || is_node_address(address) || bpf_map_lookup_elem(&machines, address))
		return false;
	if (endpoint->kind == FLOAT)
		endpoint = endpoint_at(endpoint->network, &endpoint->address);
	return endpoint && (endpoint->kind == HERE || endpoint->kind == GATEWAY);
}

/* Answers neighbours outside who look for an address that is here. All others are the business of the machine's own stack. */
static __always_inline int answer_outside(struct __sk_buff *ctx, const struct uplink *uplink)
{
	struct frame frame = frame_of(ctx);
	struct arp *arp = AT(&frame, ETH_HLEN, struct arp);
	__be32 target, asker;
	if (!arp || arp->operation != bpf_htons(ARP_QUESTION))
		return TC_ACT_UNSPEC;
	__builtin_memcpy(&target, arp->to, sizeof(target));
	__builtin_memcpy(&asker, arp->from, sizeof(asker));
	struct address wanted = mapped(target);
	/* An announcement asks nothing. */
	return asker != target && is_here(uplink->network, &wanted) ? answer_arp(ctx, arp, &uplink->mac) : TC_ACT_UNSPEC;
}

static __always_inline int answer_outside_6(struct __sk_buff *ctx, const struct packet *packet, const struct uplink *uplink)
{
	struct address wanted;
	if (packet->service != bpf_htons(NEIGHBOR_SOLICITATION << 8) ||
	    bpf_skb_load_bytes(ctx, packet->transport + __builtin_offsetof(struct neighbor, target), &wanted, sizeof(wanted)))
		return TC_ACT_UNSPEC;
	return is_here(uplink->network, &wanted) ? answer_neighbor(ctx, &packet->key.local, &wanted, &uplink->mac)
						 : TC_ACT_UNSPEC;
}
