/* SPDX-License-Identifier: Apache-2.0 */
/*
 * What guests ask the network itself reaches a process over a link of two interfaces. There, each guest has an address made of the number of its
 * interface, so that ordinary sockets know who asks, whatever address the guest has or does not have yet.
 */
#pragma once

#include "budgets.h"
#include "deliver.h"
#include "neighbors.h"
#include "rewrite.h"

/* 240.0.0.0/4 and fd50:4e50::/96. */
#define GUESTS 0xf0000000
#define GUESTS_6 0xfd504e50
#define GUEST_BITS 0x0fffffff

#define DHCP_SERVER 67
#define DHCP_CLIENT 68
#define DHCP_SERVER_6 547
#define DHCP_CLIENT_6 546

static __always_inline struct address guest_address(__u32 interface, bool is_ipv6)
{
	if (is_ipv6)
		return (struct address){{bpf_htonl(GUESTS_6), 0, 0, bpf_htonl(interface)}};
	return mapped(bpf_htonl(GUESTS | (interface & GUEST_BITS)));
}

/* Who gets the answer to a packet, or who has asked for this one. */
static __always_inline struct asker_key asker_of(__u32 interface, const struct packet *packet, __be16 port)
{
	return (struct asker_key){interface, port, packet->key.protocol, packet->is_ipv6};
}

/* Gives a guest's packet to the services. */
static __noinline int serve(struct __sk_buff *ctx, const struct packet *packet, __u32 services)
{
	__u32 interface = ctx->ingress_ifindex;
	bool is_ipv6 = packet->is_ipv6;
	struct asker_key key = asker_of(interface, packet, packet->key.local_port);
	struct address from = guest_address(interface, is_ipv6), to = services_address(is_ipv6);
	/* An established TCP connection has a queue of its own. */
	if ((packet->key.protocol != IPPROTO_TCP || packet->tcp_flags & SYN) && !within_service_rate(ctx))
		return ignore(ctx);
	const struct address *known = bpf_map_lookup_elem(&askers, &key);
	if (!packet->is_trial && (!known || !is_same(known, &packet->key.local)))
		bpf_map_update_elem(&askers, &key, &packet->key.local, BPF_ANY);
	if (!services || !readdress(ctx, packet, &from, &to, is_ipv6))
		return drop(ctx, FAILED);
	hand_over(ctx, services);
	return note(ctx, SERVED, interface, 0);
}

/* Whom a packet of the services is for, and from where it seems to come. */
static __always_inline void answer_addresses(const struct packet *packet, const struct port *port, __u32 interface,
					     struct address *from, struct address *to)
{
	bool is_ipv6 = packet->is_ipv6;
	struct asker_key key = asker_of(interface, packet, packet->key.remote_port);
	const struct address *known = bpf_map_lookup_elem(&askers, &key);
	bool is_dhcp = packet->key.protocol == IPPROTO_UDP &&
		       packet->key.remote_port == bpf_htons(is_ipv6 ? DHCP_CLIENT_6 : DHCP_CLIENT);
	*to = known ? *known : is_ipv6 ? port->ipv6 : port->ipv4;
	*from = packet->key.local;
	if (is_ipv6) {
		/* Guests take neither from anybody but a neighbour. */
		bool is_advertisement = packet->content == NEIGHBOR;
		if (is_dhcp || is_advertisement)
			*from = network_address();
		if (is_advertisement)
			*to = everybody();
	} else if (is_dhcp && !(known && known->words[3])) {
		*to = mapped(bpf_htonl(0xffffffff));
	}
}

/* Gives a packet of the services to the guest that it is for. */
static __always_inline int give_answer(struct __sk_buff *ctx, const struct packet *packet)
{
	bool is_ipv6 = packet->is_ipv6;
	__u32 interface = bpf_ntohl(packet->key.remote.words[3]);
	if (!is_ipv6)
		interface &= GUEST_BITS;
	struct address from, to, guest = guest_address(interface, is_ipv6);
	if (!is_same(&packet->key.remote, &guest))
		return ignore(ctx);
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	if (!port)
		return drop(ctx, NO_RECEIVER);
	if (!within_bandwidth(ctx, interface, false))
		return ignore(ctx);
	answer_addresses(packet, port, interface, &from, &to);
	struct mac mac = port->mac;
	const struct mac own = network_mac();
	if (!readdress(ctx, packet, &from, &to, is_ipv6) || !address_frame(ctx, &mac, &own))
		return drop(ctx, FAILED);
	bpf_redirect(interface, 0);
	return note(ctx, DELIVERED, interface, 0);
}

/* The services look for their guests as for any neighbour. */
static __always_inline int answer_services(struct __sk_buff *ctx)
{
	const struct mac own = network_mac();
	struct frame frame = frame_of(ctx);
	struct arp *arp = AT(&frame, ETH_HLEN, struct arp);
	if (!arp || arp->operation != bpf_htons(ARP_QUESTION) || (arp->to[0] & 0xf0) != GUESTS >> 24)
		return ignore(ctx);
	return answer_arp(ctx, arp, &own);
}

static __always_inline int answer_services_6(struct __sk_buff *ctx, const struct packet *packet)
{
	const struct mac own = network_mac();
	struct address wanted;
	if (bpf_skb_load_bytes(ctx, packet->transport + __builtin_offsetof(struct neighbor, target), &wanted, sizeof(wanted)))
		return ignore(ctx);
	return wanted.words[0] == bpf_htonl(GUESTS_6) ? answer_neighbor(ctx, &packet->key.local, &wanted, &own) : ignore(ctx);
}
