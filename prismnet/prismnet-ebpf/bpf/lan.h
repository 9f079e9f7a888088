/* SPDX-License-Identifier: Apache-2.0 */
/*
 * LAN networks: a switch between guests, the node and one of its interfaces.
 *
 * These entry points run before the others at an interface. A guest's frames for the hosts' ports and the
 * guest services continue to `prismnet_guest`. Ingress rules apply at the egress of the guest's interface,
 * where each copy of a flooded frame passes. Sending a copy therefore overwrites the scratch space.
 */
#pragma once

#include "dhcp.h"
#include "evaluate.h"
#include "leases.h"

#define MLD_QUERY 130
/* Stands for the node's own stack in place of a port's interface. */
#define NODE_STATION 0xffffffff

struct macs {
	struct mac to;
	struct mac from;
} __attribute__((aligned(4)));

static __always_inline bool is_group(const struct mac *mac)
{
	return mac->bytes[0] & 1;
}

/* Whether the address is that of the guest services or of a host's port, in 169.254.192.0/18. */
static __always_inline bool is_internal(const struct address *address, bool is_ipv6)
{
	struct address services_ip = services_address(is_ipv6);
	return address_equal(address, &services_ip) ||
	       (!is_ipv6 && (address->words[3] & bpf_htonl(0xffffc000)) == bpf_htonl(PROBE_ADDRESS));
}

static __always_inline bool is_dhcp_request(const struct packet *packet)
{
	return packet->key.protocol == IPPROTO_UDP &&
	       packet->key.local_port == bpf_htons(packet->is_ipv6 ? DHCP_CLIENT_PORT_6 : DHCP_CLIENT_PORT) &&
	       packet->key.remote_port == bpf_htons(packet->is_ipv6 ? DHCP_SERVER_PORT_6 : DHCP_SERVER_PORT);
}

/* Clients accept a reply from any port, and DHCPv6 servers do not always send from their own. */
static __always_inline bool is_dhcp_reply(const struct packet *packet)
{
	return packet->key.protocol == IPPROTO_UDP &&
	       packet->key.remote_port == bpf_htons(packet->is_ipv6 ? DHCP_CLIENT_PORT_6 : DHCP_CLIENT_PORT);
}

static __always_inline __u8 icmp_type(const struct packet *packet)
{
	return bpf_ntohs(packet->service) >> 8;
}

/* Whether the packet is neighbour discovery or manages multicast groups. No rule is needed for those. */
static __always_inline bool is_link_control(const struct packet *packet)
{
	if (!packet->is_ipv6)
		return packet->key.protocol == IPPROTO_IGMP;
	return packet->kind == KIND_NEIGHBOR || (is_icmp(packet) && icmp_type(packet) == MLD_QUERY);
}

/* Whether only a LAN's DHCP server or router may send the packet. */
static __always_inline bool is_from_server(const struct packet *packet)
{
	__u8 type = icmp_type(packet);
	__be16 server_port = bpf_htons(packet->is_ipv6 ? DHCP_SERVER_PORT_6 : DHCP_SERVER_PORT);
	if (is_icmp(packet))
		return packet->is_ipv6 ? type == ROUTER_ADVERTISEMENT || type == REDIRECT_6 : type == REDIRECT;
	/* A relay agent sends from the server port, and can ask for any client's lease. */
	return is_dhcp_reply(packet) ||
	       (packet->key.protocol == IPPROTO_UDP && packet->key.local_port == server_port);
}

/* Returns the interface of the local port behind which a MAC address is, NODE_STATION, or 0. */
static __noinline __u32 find_station(__u32 network, const struct mac *mac)
{
	struct station_key key = {network, *mac};
	const __u32 *interface = bpf_map_lookup_elem(&lan_macs, &key);
	if (interface && *interface)
		return *interface;
	interface = bpf_map_lookup_elem(&lan_stations, &key);
	if (!interface)
		return 0;
	return *interface ? *interface : NODE_STATION;
}

/* The state of `flood_port`. */
struct flood {
	struct __sk_buff *ctx;
	__u32 interface;
	__u32 sender;
};

/* Sends a copy to one port, and returns 1 after the last. */
static int flood_port(__u32 index, struct flood *flood)
{
	(void)index;
	__u32 interface = flood->interface;
	const struct lan_port *port = bpf_map_lookup_elem(&lan_ports, &interface);
	if (!port)
		return 1;
	flood->interface = port->next;
	if (interface != flood->sender)
		bpf_clone_redirect(flood->ctx, interface, 0);
	return 0;
}

/* Sends a copy of the frame to each local port but `sender`. */
static __noinline void flood(struct __sk_buff *ctx, const struct lan *lan, __u32 sender)
{
	struct flood state = {ctx, lan->first_port, sender};
	__u32 mark = ctx->mark;
	ctx->mark = LAN_MARK;
	bpf_loop(LAN_PORTS_MAX, flood_port, &state, 0);
	ctx->mark = mark;
}

/* Passes a guest's frame to other local ports, the node or the LAN. */
static __noinline int switch_from_port(struct __sk_buff *ctx, const struct lan_port *lan_port,
				       const struct port *port, const struct macs *macs)
{
	__u32 interface = ctx->ingress_ifindex;
	const struct lan *lan = bpf_map_lookup_elem(&lans, &lan_port->uplink);
	if (!lan)
		return drop(ctx, NO_RECEIVER);
	if (!mac_equal(&port->mac, &macs->from)) {
		struct station_key key = {lan->network, macs->from};
		if (is_group(&macs->from) || mac_equal(&lan->mac, &macs->from))
			return drop(ctx, SPOOFED_MAC);
		if (find_station(lan->network, &macs->from) != interface)
			bpf_map_update_elem(&lan_stations, &key, &interface, BPF_ANY);
	}
	if (!within_bandwidth(ctx, interface, true))
		return ignore(ctx);
	if (lan_port->uplink.vlan && bpf_skb_vlan_push(ctx, bpf_htons(ETH_P_8021Q), lan_port->uplink.vlan))
		return drop(ctx, FAILED);
	ctx->mark = LAN_MARK;
	__u32 output = lan_port->uplink.interface;
	__u64 flags = 0;
	/* A switch never sends a frame back out of its ingress port, so the node gets its frames from here. */
	if (is_group(&macs->to)) {
		flood(ctx, lan, interface);
		if (lan->link == LINK_SHARED)
			bpf_clone_redirect(ctx, output, BPF_F_INGRESS);
	} else if (mac_equal(&lan->mac, &macs->to)) {
		flags = BPF_F_INGRESS;
	} else {
		__u32 station = find_station(lan->network, &macs->to);
		if (station == interface)
			return ignore(ctx);
		if (station == NODE_STATION)
			flags = BPF_F_INGRESS;
		else if (station)
			output = station;
	}
	bpf_redirect(output, flags);
	return set_disposition(ctx, RELEASED, output, lan->network);
}

/* Checks a guest's ARP message. Returns UNDECIDED if it may go to the LAN. */
static __noinline int check_lan_arp(struct __sk_buff *ctx, const struct port *port, const struct macs *macs)
{
	struct arp arp;
	struct address address = from_ipv4(0);
	if (bpf_skb_load_bytes(ctx, ETH_HLEN, &arp, sizeof(arp)) || arp.hardware_bytes != ETH_ALEN ||
	    arp.protocol_bytes != sizeof(__be32))
		return drop(ctx, MALFORMED);
	__builtin_memcpy(&address.words[3], arp.target_ip, sizeof(__be32));
	if (is_internal(&address, false))
		return TC_ACT_UNSPEC;
	__builtin_memcpy(&address.words[3], arp.sender_ip, sizeof(__be32));
	if (has_port_security(port) && !mac_equal(&macs->from, &arp.sender_mac))
		return drop(ctx, SPOOFED_NEIGHBOR);
	/* A probe has no sender address (RFC 5227 §2.1.1). */
	bool is_own_mac = mac_equal(&port->mac, &macs->from);
	if (!address.words[3] && is_own_mac)
		return UNDECIDED;
	bool is_allowed = may_use_on_lan(port, ctx->ingress_ifindex, &macs->from, &address, false);
	if (is_own_mac)
		note_claim(ctx->ingress_ifindex, &address, false, is_allowed);
	return is_allowed ? UNDECIDED : drop(ctx, SPOOFED_NEIGHBOR);
}

/* Checks the source of a guest's packet, and any address that it claims. Returns ALLOWED or the reason. */
static __noinline enum reason check_lan_source(struct __sk_buff *ctx, struct evaluation *evaluation,
					       const struct port *port, const struct mac *mac)
{
	const struct packet *packet = &evaluation->packet;
	const struct address *from = &packet->key.local;
	__u32 interface = packet->key.interface;
	bool is_ipv6 = packet->is_ipv6;
	bool is_own_mac = mac_equal(&port->mac, mac);
	bool is_unspecified = is_ipv6 ? is_zero(from) : !from->words[3];
	bool is_request = is_dhcp_request(packet);
	if (is_request && !is_ipv6 && is_own_mac && has_port_security(port) &&
	    !is_own_request(ctx, packet->transport_offset + sizeof(struct udphdr), port))
		return SPOOFED_MAC;
	bool is_bootstrap = is_unspecified && is_own_mac && (is_request || is_link_control(packet));
	if (!is_bootstrap && !may_use_on_lan(port, interface, mac, from, is_ipv6)) {
		if (is_own_mac && packet->kind == KIND_NEIGHBOR)
			note_claim(interface, from, true, false);
		return is_own_mac ? SPOOFED_ADDRESS : SPOOFED_MAC;
	}
	if (!is_ipv6 && address_equal(from, &port->ipv4))
		note_use(interface, from);
	if (packet->kind != KIND_NEIGHBOR)
		return ALLOWED;
	bool is_advertisement = icmp_type(packet) == NEIGHBOR_ADVERTISEMENT;
	/* Duplicate address detection shows a new address before its first use. */
	if (!is_advertisement && !(is_unspecified && icmp_type(packet) == NEIGHBOR_SOLICITATION))
		return ALLOWED;
	struct address *target = &evaluation->delivery.to;
	if (bpf_skb_load_bytes(ctx, packet->transport_offset + __builtin_offsetof(struct ndp, target), target,
			       sizeof(*target)))
		return MALFORMED;
	bool is_allowed = may_use_on_lan(port, interface, mac, target, true);
	if (is_own_mac)
		note_claim(interface, target, true, is_allowed);
	return is_allowed || !is_advertisement ? ALLOWED : SPOOFED_NEIGHBOR;
}

/* Whether the packet is for a multicast group, or for the broadcast address of a /26 or larger subnet. */
static __always_inline bool is_for_many(const struct packet *packet, const struct macs *macs)
{
	const struct address *to = &packet->key.remote;
	bool is_subnet_broadcast = !packet->is_ipv6 && (to->words[3] & bpf_htonl(63)) == bpf_htonl(63);
	return is_group(&macs->to) && (is_subnet_broadcast || is_multicast_or_broadcast(to, packet->is_ipv6));
}

/* Applies port security, the node access policy and the egress rules. Returns ALLOWED or the drop reason. */
static __always_inline enum reason check_lan_egress(struct __sk_buff *ctx, struct evaluation *evaluation,
						    const struct port *port, const struct macs *macs,
						    bool may_serve)
{
	struct packet *packet = &evaluation->packet;
	struct delivery *delivery = &evaluation->delivery;
	if (packet->is_lost_fragment)
		return LOST_FRAGMENT;
	/* More extension headers than the parser skips could hide a router advertisement (RFC 7113). */
	if (packet->is_ipv6 && is_extension(packet->key.protocol))
		return MALFORMED;
	enum reason reason = check_lan_source(ctx, evaluation, port, &macs->from);
	if (reason != ALLOWED)
		return reason;
	if (is_from_server(packet))
		return may_serve ? ALLOWED : IMPOSTOR;
	if (is_link_control(packet) || is_dhcp_request(packet))
		return ALLOWED;
	if (is_for_many(packet, macs))
		return rules_allow(packet, port, &packet->key, NULL, true) ? ALLOWED : REFUSED_OUT;
	*delivery = (struct delivery){.to = packet->key.remote, .network = port->network, .is_outside = true};
	if (is_for_tunnel(packet) || !may_access(packet, port, delivery))
		return REFUSED_OUT;
	reason = check_rules(ctx, packet, port, true);
	struct flow *flow = reason == ALLOWED && !delivery->is_reply_only ? lookup_flow(packet) : NULL;
	if (flow) {
		flow->mac = macs->from;
		flow->delivery_epoch = packet->epoch;
	}
	return reason;
}

/* Checks a guest's IP packet. Returns UNDECIDED if it may go to the LAN. */
static __always_inline int check_lan_ip(struct __sk_buff *ctx, const struct port *port,
					const struct macs *macs, bool may_serve)
{
	const struct settings *settings = lookup_settings();
	struct evaluation *evaluation = settings ? begin_evaluation(ctx, settings, ctx->ingress_ifindex) : NULL;
	if (!evaluation)
		return drop(ctx, FAILED);
	struct packet *packet = &evaluation->packet;
	if (packet->is_malformed)
		return drop(ctx, MALFORMED);
	if (is_internal(&packet->key.remote, packet->is_ipv6))
		return TC_ACT_UNSPEC;
	if (packet->fragment != UNFRAGMENTED)
		track_fragment(packet, 0);
	struct flow *flow = lookup_flow(packet);
	if (flow && flow->delivery_epoch == packet->epoch && mac_equal(&flow->mac, &macs->from)) {
		update_flow(flow, packet, true);
		return UNDECIDED;
	}
	enum reason reason = check_lan_egress(ctx, evaluation, port, macs, may_serve);
	if (reason == ALLOWED)
		return UNDECIDED;
	log_refusal(packet, reason, true);
	return drop(ctx, reason);
}

/* Handles a guest's frames, at the ingress of its interface's host side. */
SEC("classifier")
int prismnet_from_lan_port(struct __sk_buff *ctx)
{
	__u32 interface = ctx->ingress_ifindex;
	const struct lan_port *lan_port = bpf_map_lookup_elem(&lan_ports, &interface);
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	struct macs macs;
	if (!lan_port || !port)
		return drop(ctx, NO_PORT);
	if (ctx->vlan_present || ctx->protocol == bpf_htons(ETH_P_8021Q) ||
	    ctx->protocol == bpf_htons(ETH_P_8021AD))
		return drop(ctx, TAGGED);
	pull_headers(ctx);
	if (bpf_skb_load_bytes(ctx, 0, &macs, sizeof(macs)))
		return drop(ctx, MALFORMED);
	/* Frames for 01:80:c2:… control switches. A BPDU can make one shut down the node's port. */
	if (macs.to.bytes[0] == 1 && macs.to.bytes[1] == 0x80 && macs.to.bytes[2] == 0xc2)
		return drop(ctx, NO_IP);
	int action = UNDECIDED;
	if (is_ip(ctx))
		action = check_lan_ip(ctx, port, &macs, lan_port->may_serve);
	else if (ctx->protocol == bpf_htons(ETH_P_ARP))
		action = check_lan_arp(ctx, port, &macs);
	else if (has_port_security(port))
		action = drop(ctx, NO_IP);
	return action == UNDECIDED ? switch_from_port(ctx, lan_port, port, &macs) : action;
}

/* Applies a guest's ingress rules to an IP packet from the LAN. Returns TC_ACT_UNSPEC to deliver it. */
static __always_inline int check_lan_ingress(struct __sk_buff *ctx, const struct port *port,
					     const struct macs *macs, bool may_serve)
{
	const struct settings *settings = lookup_settings();
	struct evaluation *evaluation = settings ? begin_evaluation(ctx, settings, 0) : NULL;
	if (!evaluation)
		return drop(ctx, FAILED);
	struct packet *packet = &evaluation->packet;
	if (packet->is_malformed)
		return drop(ctx, MALFORMED);
	if (is_internal(&packet->key.local, packet->is_ipv6))
		return drop(ctx, SPOOFED_ADDRESS);
	if (packet->fragment != UNFRAGMENTED)
		track_fragment(packet, port->network);
	if (packet->is_lost_fragment)
		return drop(ctx, LOST_FRAGMENT);
	if (is_dhcp_request(packet))
		return may_serve ? TC_ACT_UNSPEC : TC_ACT_SHOT;
	if (is_dhcp_reply(packet) && !packet->is_ipv6 && packet->key.local_port == bpf_htons(DHCP_SERVER_PORT)) {
		if (packet->fragment == UNFRAGMENTED)
			learn_lease(ctx, packet->transport_offset + sizeof(struct udphdr), port);
		return TC_ACT_UNSPEC;
	}
	bool is_flooded = is_group(&macs->to);
	if (packet->is_ipv6 && is_dhcp_reply(packet) && is_link_local(&packet->key.remote, true)) {
		if (packet->fragment == UNFRAGMENTED && !is_flooded)
			learn_ipv6_lease(ctx, packet->transport_offset + sizeof(struct udphdr));
		return TC_ACT_UNSPEC;
	}
	if (is_link_control(packet))
		return TC_ACT_UNSPEC;
	packet->is_from_uplink = true;
	reverse_key(&packet->key, ctx->ifindex);
	/* A LAN is full of broadcasts, so those that no rule allows are not counted or logged. */
	if (is_flooded)
		return rules_allow(packet, port, &packet->key, NULL, false) ? TC_ACT_UNSPEC : TC_ACT_SHOT;
	struct flow *flow = lookup_flow(packet);
	if (flow && flow->rule_epoch == packet->epoch) {
		update_flow(flow, packet, false);
		return TC_ACT_UNSPEC;
	}
	enum reason reason = check_rules(ctx, packet, port, false);
	if (reason == ALLOWED)
		return TC_ACT_UNSPEC;
	log_refusal(packet, reason, false);
	return drop(ctx, reason);
}

/* Handles frames for a guest, at the egress of its interface's host side. */
SEC("classifier")
int prismnet_to_lan_port(struct __sk_buff *ctx)
{
	/* The other entry points have checked their frames already. */
	if (ctx->mark != LAN_MARK)
		return TC_ACT_UNSPEC;
	__u32 interface = ctx->ifindex;
	const struct lan_port *lan_port = bpf_map_lookup_elem(&lan_ports, &interface);
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	struct macs macs;
	if (!lan_port || !port || (ctx->vlan_present && bpf_skb_vlan_pop(ctx)) || ctx->vlan_present ||
	    ctx->protocol == bpf_htons(ETH_P_8021Q) || bpf_skb_load_bytes(ctx, 0, &macs, sizeof(macs)))
		return TC_ACT_SHOT;
	pull_headers(ctx);
	int action = TC_ACT_UNSPEC;
	if (is_ip(ctx))
		action = check_lan_ingress(ctx, port, &macs, lan_port->may_serve);
	else if (ctx->protocol != bpf_htons(ETH_P_ARP) && has_port_security(port))
		action = TC_ACT_SHOT;
	return action == TC_ACT_UNSPEC && !within_bandwidth(ctx, interface, false) ? TC_ACT_SHOT : action;
}
