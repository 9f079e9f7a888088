/* SPDX-License-Identifier: Apache-2.0 */
/* What becomes of a frame in the end. What it was is left in the frame's control block, where test runs find it; nobody else reads that. */
#pragma once

#include "maps.h"
#include "packet.h"
#include "routes.h"
#include <linux/pkt_cls.h>

/* As `linux/if_packet.h` has it, which does not compile for this target. */
#define PACKET_HOST 0
/* As `sys/socket.h`, which does not either. */
#define AF_INET 2
#define AF_INET6 10

/* What everybody in a network sends to: 0a:50:4e:00:00:01. */
static __always_inline struct mac network_mac(void)
{
	return (struct mac){{0x0a, 0x50, 0x4e, 0, 0, 1}};
}

/* ARP answers for a port with 0a:52 and its IPv4 address, so a frame says which next hop its sender has chosen. */
static __always_inline struct mac next_hop_mac(__be32 address)
{
	struct mac mac = {{0x0a, 0x52}};
	__builtin_memcpy(&mac.bytes[2], &address, sizeof(address));
	return mac;
}

/* The next hop that a frame names; 0: none. */
static __always_inline __be32 next_hop_of(const struct __sk_buff *ctx)
{
	struct frame frame = frame_of(ctx);
	const struct ethhdr *ethernet = AT(&frame, 0, struct ethhdr);
	__be32 address = 0;
	if (ethernet && ethernet->h_dest[0] == 0x0a && ethernet->h_dest[1] == 0x52)
		__builtin_memcpy(&address, &ethernet->h_dest[2], sizeof(address));
	return address;
}

/* No action of TC's: others decide. */
#define UNDECIDED (-2)

static __always_inline int note(struct __sk_buff *ctx, enum fate fate, __u32 detail, __u32 network)
{
	ctx->cb[0] = fate;
	ctx->cb[1] = detail;
	ctx->cb[2] = network;
	return fate == DROPPED || fate == IGNORED ? TC_ACT_SHOT : TC_ACT_REDIRECT;
}

static __always_inline int drop(struct __sk_buff *ctx, enum reason reason)
{
	__u32 key = reason;
	__u64 *count = bpf_map_lookup_elem(&dropped, &key);
	if (count && !is_trial(ctx))
		*count += 1;
	return note(ctx, DROPPED, reason, 0);
}

/* It says nothing that anybody needs to know. */
static __always_inline int ignore(struct __sk_buff *ctx)
{
	return note(ctx, IGNORED, 0, 0);
}

/* Writes the first bytes of a frame. */
static __always_inline bool address_frame(struct __sk_buff *ctx, const struct mac *to, const struct mac *from)
{
	struct frame frame = frame_of(ctx);
	struct ethhdr *ethernet = AT(&frame, 0, struct ethhdr);
	if (!ethernet)
		return false;
	__builtin_memcpy(ethernet->h_dest, to, sizeof(*to));
	__builtin_memcpy(ethernet->h_source, from, sizeof(*from));
	return true;
}

/* Sends a frame back to where it comes from. */
static __always_inline int answer(struct __sk_buff *ctx, const struct mac *to, const struct mac *from)
{
	if (!address_frame(ctx, to, from))
		return drop(ctx, FAILED);
	__u32 interface = ctx->ingress_ifindex;
	bpf_redirect(interface, 0);
	return note(ctx, REPLIED, interface, 0);
}

/* Puts a frame into the network namespace at the other end of an interface. That is a queue less, but there nobody looks whom it is for. */
static __always_inline void hand_over(struct __sk_buff *ctx, __u32 interface)
{
	if (ctx->pkt_type != PACKET_HOST)
		bpf_skb_change_type(ctx, PACKET_HOST);
	bpf_redirect_peer(interface, 0);
}

/* Gives a frame to a port here. */
static __always_inline int deliver(struct __sk_buff *ctx, const struct way *way)
{
	const struct mac from = network_mac();
	if (!address_frame(ctx, &way->mac, &from))
		return drop(ctx, FAILED);
	if (way->is_namespace)
		hand_over(ctx, way->interface);
	else
		bpf_redirect(way->interface, 0);
	return note(ctx, DELIVERED, way->interface, way->network);
}

/* Sends a frame to another machine. */
static __noinline int carry(struct __sk_buff *ctx, const struct way *way, __u32 overlay)
{
	const __be32 *machine = way->next.words;
	struct bpf_tunnel_key key = {.tunnel_id = way->network, .tunnel_ttl = 64};
	__u64 flags = BPF_F_ZERO_CSUM_TX;
	if (is_trial(ctx))
		return note(ctx, CARRIED, machine[3], way->network);
	/* The other node follows a next hop, which must never lead into another network. */
	if (!way->is_next_hop && next_hop_of(ctx)) {
		const struct mac own = network_mac();
		address_frame(ctx, &own, &own);
	}
	/* The label is zero, and saves the stack space of an index. */
	const struct address *source = bpf_map_lookup_elem(&tunnel_source, &key.tunnel_label);
	if (!source)
		return drop(ctx, FAILED);
	if (machine[2] == bpf_htonl(0xffff) && !machine[1] && !machine[0]) {
		key.remote_ipv4 = bpf_ntohl(machine[3]);
		key.local_ipv4 = bpf_ntohl(source->words[3]);
	} else {
		/* There, UDP has a checksum. */
		flags = BPF_F_TUNINFO_IPV6;
		/* Unlike IPv4 addresses, these are in network byte order. */
		__builtin_memcpy(key.remote_ipv6, machine, sizeof(key.remote_ipv6));
		__builtin_memcpy(key.local_ipv6, source->words, sizeof(key.local_ipv6));
	}
	if (!overlay || bpf_skb_set_tunnel_key(ctx, &key, sizeof(key), flags))
		return drop(ctx, FAILED);
	bpf_redirect(overlay, 0);
	return note(ctx, CARRIED, machine[3], way->network);
}

/* Sends a packet out of the cloud. The kernel finds the neighbour, and the way as well if no route says who is next. */
static __noinline int release(struct __sk_buff *ctx, const struct way *way)
{
	const __be32 *next = way->next.words;
	struct bpf_redir_neigh neighbor = {.nh_family = AF_INET, .ipv4_nh = next[3]};
	if (!way->interface)
		return drop(ctx, FAILED);
	if (way->network != NAT_NETWORK && is_node_address(&way->next)) {
		const struct uplink *uplink = bpf_map_lookup_elem(&uplinks, &way->interface);
		if (!uplink || !address_frame(ctx, &uplink->mac, &uplink->mac))
			return drop(ctx, FAILED);
		bpf_redirect(way->interface, BPF_F_INGRESS);
		return note(ctx, RELEASED, way->interface, way->network);
	}
	if (next[2] != bpf_htonl(0xffff) || next[1] || next[0]) {
		neighbor.nh_family = AF_INET6;
		__builtin_memcpy(neighbor.ipv6_nh, next, sizeof(way->next));
	}
	if (next[3])
		bpf_redirect_neigh(way->interface, &neighbor, sizeof(neighbor), 0);
	else
		bpf_redirect_neigh(way->interface, NULL, 0, 0);
	return note(ctx, RELEASED, way->interface, way->network);
}
