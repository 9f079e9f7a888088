/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The final actions on a frame: drop it, or redirect it to its sender, a port, the overlay or an uplink.
 * Each stores its disposition in the skb's control block, for test runs and for `log_if_dropped`.
 */
#pragma once

#include "maps.h"
#include "packet.h"
#include "routes.h"
#include <linux/pkt_cls.h>

/* From `linux/if_packet.h` and `sys/socket.h`, which do not compile for BPF. */
#define PACKET_HOST 0
#define AF_INET 2
#define AF_INET6 10

/* The MAC address of the network itself, to which guests address their frames: 0a:50:4e:00:00:01. */
static __always_inline struct mac network_mac(void)
{
	return (struct mac){{0x0a, 0x50, 0x4e, 0, 0, 1}};
}

/*
 * The MAC address with which proxy ARP answers for a port: 0a:52, then its IPv4 address. A frame's
 * destination thus reveals which next hop its sender chose.
 */
static __always_inline struct mac next_hop_mac(__be32 address)
{
	struct mac mac = {{0x0a, 0x52}};
	__builtin_memcpy(&mac.bytes[2], &address, sizeof(address));
	return mac;
}

/* Returns the next hop that the destination MAC address encodes, or 0. */
static __always_inline __be32 parse_next_hop(const struct __sk_buff *ctx)
{
	struct frame frame = frame_of(ctx);
	const struct ethhdr *ethernet = HEADER_AT(&frame, 0, struct ethhdr);
	__be32 address = 0;
	if (ethernet && ethernet->h_dest[0] == 0x0a && ethernet->h_dest[1] == 0x52)
		__builtin_memcpy(&address, &ethernet->h_dest[2], sizeof(address));
	return address;
}

/* Returned in place of a TC action if the caller must continue with the packet. */
#define UNDECIDED (-2)

/*
 * Stores the disposition, and returns its TC action. `detail` is the drop reason, an interface index, or the
 * last word of a node's address.
 */
static __always_inline int set_disposition(struct __sk_buff *ctx, enum disposition disposition, __u32 detail,
					   __u32 network)
{
	ctx->cb[0] = disposition;
	ctx->cb[1] = detail;
	ctx->cb[2] = network;
	return disposition == DROPPED || disposition == IGNORED ? TC_ACT_SHOT : TC_ACT_REDIRECT;
}

static __always_inline int drop(struct __sk_buff *ctx, enum reason reason)
{
	__u32 key = reason;
	__u64 *count = bpf_map_lookup_elem(&dropped, &key);
	if (count && !is_test_run(ctx))
		*count += 1;
	return set_disposition(ctx, DROPPED, reason, 0);
}

/* Discards a frame without counting a drop reason or logging it. */
static __always_inline int ignore(struct __sk_buff *ctx)
{
	return set_disposition(ctx, IGNORED, 0, 0);
}

static __always_inline bool set_macs(struct __sk_buff *ctx, const struct mac *to, const struct mac *from)
{
	struct frame frame = frame_of(ctx);
	struct ethhdr *ethernet = HEADER_AT(&frame, 0, struct ethhdr);
	if (!ethernet)
		return false;
	__builtin_memcpy(ethernet->h_dest, to, sizeof(*to));
	__builtin_memcpy(ethernet->h_source, from, sizeof(*from));
	return true;
}

/* Sends the frame back out of its ingress interface, with these MAC addresses. */
static __always_inline int send_reply(struct __sk_buff *ctx, const struct mac *to, const struct mac *from)
{
	if (!set_macs(ctx, to, from))
		return drop(ctx, FAILED);
	__u32 interface = ctx->ingress_ifindex;
	bpf_redirect(interface, 0);
	return set_disposition(ctx, ANSWERED, interface, 0);
}

/*
 * Redirects the frame into the network namespace of the interface's peer. That skips a backlog queue, but
 * also the code that derives the packet type from the destination MAC address.
 */
static __always_inline void redirect_to_peer(struct __sk_buff *ctx, __u32 interface)
{
	if (ctx->pkt_type != PACKET_HOST)
		bpf_skb_change_type(ctx, PACKET_HOST);
	bpf_redirect_peer(interface, 0);
}

/* Sends the frame to a port on this node. */
static __always_inline int send_to_port(struct __sk_buff *ctx, const struct delivery *delivery)
{
	const struct mac from = network_mac();
	if (!set_macs(ctx, &delivery->mac, &from))
		return drop(ctx, FAILED);
	if (delivery->is_namespace)
		redirect_to_peer(ctx, delivery->interface);
	else
		bpf_redirect(delivery->interface, 0);
	return set_disposition(ctx, DELIVERED, delivery->interface, delivery->network);
}

/* Sends the frame to another node, through the VXLAN device whose index is `overlay`. */
static __noinline int send_to_overlay(struct __sk_buff *ctx, const struct delivery *delivery, __u32 overlay)
{
	const __be32 *node = delivery->next_hop.words;
	struct bpf_tunnel_key key = {.tunnel_id = delivery->network, .tunnel_ttl = 64};
	__u64 flags = BPF_F_ZERO_CSUM_TX;
	if (is_test_run(ctx))
		return set_disposition(ctx, CARRIED, node[3], delivery->network);
	/* Erase an unused next hop. The other node would follow it, possibly in a different network. */
	if (!delivery->is_via_port && parse_next_hop(ctx)) {
		const struct mac mac = network_mac();
		set_macs(ctx, &mac, &mac);
	}
	/* The label is zero, so using it as the index saves stack space. */
	const struct address *source = bpf_map_lookup_elem(&tunnel_source, &key.tunnel_label);
	if (!source)
		return drop(ctx, FAILED);
	if (node[2] == bpf_htonl(0xffff) && !node[1] && !node[0]) {
		key.remote_ipv4 = bpf_ntohl(node[3]);
		key.local_ipv4 = bpf_ntohl(source->words[3]);
	} else {
		/* Over IPv6, UDP must have a checksum. */
		flags = BPF_F_TUNINFO_IPV6;
		/* Unlike the IPv4 fields, these are in network byte order. */
		__builtin_memcpy(key.remote_ipv6, node, sizeof(key.remote_ipv6));
		__builtin_memcpy(key.local_ipv6, source->words, sizeof(key.local_ipv6));
	}
	if (!overlay || bpf_skb_set_tunnel_key(ctx, &key, sizeof(key), flags))
		return drop(ctx, FAILED);
	bpf_redirect(overlay, 0);
	return set_disposition(ctx, CARRIED, node[3], delivery->network);
}

/*
 * Sends the packet out of the cloud. The kernel resolves the next hop's MAC address, and also looks up the
 * route if the delivery has no next hop.
 */
static __noinline int send_to_uplink(struct __sk_buff *ctx, const struct delivery *delivery)
{
	const __be32 *next_hop = delivery->next_hop.words;
	struct bpf_redir_neigh neighbor = {.nh_family = AF_INET, .ipv4_nh = next_hop[3]};
	if (!delivery->interface)
		return drop(ctx, FAILED);
	/* A packet for or through this node enters its IP stack as if the uplink had received it. */
	if (delivery->network != NAT_NETWORK &&
	    is_local_node_address(is_zero(&delivery->next_hop) ? &delivery->to : &delivery->next_hop)) {
		const struct uplink *uplink = bpf_map_lookup_elem(&uplinks, &delivery->interface);
		if (!uplink || !set_macs(ctx, &uplink->mac, &uplink->mac))
			return drop(ctx, FAILED);
		bpf_redirect(delivery->interface, BPF_F_INGRESS);
		return set_disposition(ctx, RELEASED, delivery->interface, delivery->network);
	}
	if (next_hop[2] != bpf_htonl(0xffff) || next_hop[1] || next_hop[0]) {
		neighbor.nh_family = AF_INET6;
		__builtin_memcpy(neighbor.ipv6_nh, next_hop, sizeof(delivery->next_hop));
	}
	if (next_hop[3])
		bpf_redirect_neigh(delivery->interface, &neighbor, sizeof(neighbor), 0);
	else
		bpf_redirect_neigh(delivery->interface, NULL, 0, 0);
	return set_disposition(ctx, RELEASED, delivery->interface, delivery->network);
}
