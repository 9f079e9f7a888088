/* SPDX-License-Identifier: Apache-2.0 */
/* The entry points of LAN networks at the node's interface. `lan.h` has those at the guests' interfaces. */
#pragma once

#include "lan.h"

#define VLAN_ID_MASK 0xfff

/* Passes a frame from the LAN or the node to the local ports. Returns TC_ACT_UNSPEC unless it is consumed. */
static __always_inline int switch_to_ports(struct __sk_buff *ctx, const struct lan *lan,
					   const struct macs *macs)
{
	if (is_group(&macs->to)) {
		flood(ctx, lan, 0);
		return TC_ACT_UNSPEC;
	}
	__u32 interface = find_station(lan->network, &macs->to);
	if (!interface || interface == NODE_STATION)
		return TC_ACT_UNSPEC;
	ctx->mark = LAN_MARK;
	return bpf_redirect(interface, 0);
}

/* Returns the LAN network of a frame at one of the node's interfaces, or NULL. */
static __always_inline const struct lan *lookup_lan(const struct __sk_buff *ctx)
{
	struct lan_key key = {ctx->ifindex, ctx->vlan_present ? ctx->vlan_tci & VLAN_ID_MASK : 0};
	if (ctx->vlan_present && ctx->vlan_proto != bpf_htons(ETH_P_8021Q))
		return NULL;
	return bpf_map_lookup_elem(&lans, &key);
}

/* Parses an IP packet that is not from a local port. Returns NULL for any other frame. */
static __noinline struct evaluation *parse_lan_packet(struct __sk_buff *ctx)
{
	const struct settings *settings = lookup_settings();
	if (!settings || !is_ip(ctx))
		return NULL;
	pull_headers(ctx);
	struct evaluation *evaluation = begin_evaluation(ctx, settings, 0);
	return evaluation && !evaluation->packet.is_malformed ? evaluation : NULL;
}

/* Notes the IPv6 addresses that a device on the LAN shows in neighbour discovery, so that no guest takes them. */
static __always_inline void note_lan_device(struct __sk_buff *ctx, const struct lan *lan, const struct mac *mac)
{
	__u8 next_header = 0;
	if (ctx->protocol != bpf_htons(ETH_P_IPV6) ||
	    bpf_skb_load_bytes(ctx, ETH_HLEN + __builtin_offsetof(struct ipv6hdr, nexthdr), &next_header, 1) ||
	    (next_header != IPPROTO_ICMPV6 && next_header != IPPROTO_HOPOPTS))
		return;
	struct evaluation *evaluation = parse_lan_packet(ctx);
	if (!evaluation || evaluation->packet.kind != KIND_NEIGHBOR)
		return;
	struct address *target = &evaluation->delivery.to;
	__u32 target_offset = evaluation->packet.transport_offset + __builtin_offsetof(struct ndp, target);
	note_neighbor(lan->network, &evaluation->packet.key.local, mac);
	if (icmp_type(&evaluation->packet) == NEIGHBOR_ADVERTISEMENT &&
	    !bpf_skb_load_bytes(ctx, target_offset, target, sizeof(*target)))
		note_neighbor(lan->network, target, mac);
}

/*
 * Whether a guest's frame may enter the node. The sender's node has checked the destination address, but it
 * cannot stop broadcasts, and does not know which MAC addresses are the nodes'.
 */
static __always_inline bool may_enter_node(struct __sk_buff *ctx, const struct lan *lan, const struct macs *macs)
{
	const struct evaluation *evaluation = parse_lan_packet(ctx);
	if (!evaluation)
		return ctx->protocol == bpf_htons(ETH_P_ARP);
	const struct packet *packet = &evaluation->packet;
	const struct address *to = &packet->key.remote;
	if (lan->is_node_open || packet->kind == KIND_NEIGHBOR || is_dhcp_request(packet) ||
	    is_dhcp_reply(packet))
		return true;
	if (is_group(&macs->to) || is_multicast_or_broadcast(to, packet->is_ipv6))
		return false;
	if (is_link_local(to, packet->is_ipv6))
		return packet->is_ipv6 && cannot_start_connection(packet);
	return is_reserved(to) || !is_closed(THROUGH_NODE, to, packet->is_ipv6);
}

/* Handles frames from a LAN, and local guests' frames for the node, at the ingress of its interface. */
SEC("classifier")
int prismnet_from_lan(struct __sk_buff *ctx)
{
	bool is_from_guest = ctx->mark == LAN_MARK;
	if (is_from_guest)
		ctx->mark = 0;
	const struct lan *lan = lookup_lan(ctx);
	struct macs macs;
	if (!lan || bpf_skb_load_bytes(ctx, 0, &macs, sizeof(macs)))
		return TC_ACT_UNSPEC;
	if (!is_from_guest) {
		struct station_key key = {lan->network, macs.from};
		const __u32 *guest = bpf_map_lookup_elem(&lan_macs, &key);
		/* The prefix of generated addresses covers ports that this node has not heard of yet. */
		is_from_guest = guest || (macs.from.bytes[0] == 0x0a && macs.from.bytes[1] == 0x50 &&
					  macs.from.bytes[2] == 0x4e);
		/* A local guest's frame that the LAN reflects must not reach that guest. */
		if (lan->link != LINK_BRIDGE && !(guest && *guest)) {
			if (bpf_map_lookup_elem(&lan_stations, &key))
				bpf_map_delete_elem(&lan_stations, &key);
			note_lan_device(ctx, lan, &macs.from);
			int action = switch_to_ports(ctx, lan, &macs);
			if (action != TC_ACT_UNSPEC)
				return action;
		}
	}
	if (lan->link == LINK_PATCH)
		return TC_ACT_SHOT;
	return is_from_guest && !may_enter_node(ctx, lan, &macs) ? TC_ACT_SHOT : TC_ACT_UNSPEC;
}

/* Notes a device on top of the node's interface, to which guests' frames must not go by way of the LAN. */
static __always_inline void note_node_station(struct __sk_buff *ctx, const struct lan *lan,
					      const struct mac *mac)
{
	struct station_key key = {lan->network, *mac};
	const __u32 no_port = 0;
	const __u32 *station = bpf_map_lookup_elem(&lan_stations, &key);
	if (!station || *station)
		bpf_map_update_elem(&lan_stations, &key, &no_port, BPF_ANY);
	note_lan_device(ctx, lan, mac);
}

/* Passes the node's own frames to local guests, at the egress of a LAN's interface. */
SEC("classifier")
int prismnet_to_lan(struct __sk_buff *ctx)
{
	if (ctx->mark == LAN_MARK) {
		ctx->mark = 0;
		return TC_ACT_UNSPEC;
	}
	const struct lan *lan = lookup_lan(ctx);
	struct macs macs;
	if (!lan || lan->link != LINK_SHARED || bpf_skb_load_bytes(ctx, 0, &macs, sizeof(macs)))
		return TC_ACT_UNSPEC;
	if (!mac_equal(&lan->mac, &macs.from))
		note_node_station(ctx, lan, &macs.from);
	return switch_to_ports(ctx, lan, &macs);
}
