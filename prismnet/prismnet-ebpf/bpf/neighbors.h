/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Answers who looks for a MAC address, by ARP and neighbour discovery. The network has all addresses that packets can be sent to. So guests hear
 * nothing of each other but packets, and nobody can claim to be somebody else.
 */
#pragma once

#include "deliver.h"
#include "rewrite.h"
#include "routes.h"
#include "senders.h"
#include "slow_path.h"

#define ARP_QUESTION 1
#define ARP_ANSWER 2
#define IS_ROUTER 0x80
#define IS_SOLICITED 0x40
#define OVERRIDES 0x20
/* Options of neighbour discovery: the MAC address of who asks, and that of who is there. */
#define OPTION_SOURCE 1
#define OPTION_TARGET 2

struct arp {
	__be16 hardware, protocol;
	__u8 hardware_bytes, protocol_bytes;
	__be16 operation;
	struct mac from_mac;
	__u8 from[4];
	struct mac to_mac;
	__u8 to[4];
};

struct neighbor {
	__u8 type, code;
	__sum16 check;
	__u8 flags, zero[3];
	struct address target;
	__u8 option, option_words;
	struct mac mac;
};

/* All neighbours: ff02::1. */
static __always_inline struct address everybody(void)
{
	return (struct address){{bpf_htonl(0xff020000), 0, 0, bpf_htonl(1)}};
}

/* Where guests ask for names and for what they are told about themselves: 169.254.169.254 and fd00:ec2::254. */
static __always_inline struct address services_address(bool is_ipv6)
{
	if (is_ipv6)
		return (struct address){{bpf_htonl(0xfd000ec2), 0, 0, bpf_htonl(0x254)}};
	return mapped(bpf_htonl(0xa9fea9fe));
}

/* Whether the network answers for an address. Who has it himself would take an answer for somebody else who has it as well. */
static __noinline bool is_looked_for(const struct port *port, __u32 interface, const struct address *from,
					  const struct address *target, bool is_ipv6)
{
	struct address own = network_address(), served = services_address(is_ipv6);
	if (is_same(from, target))
		return false;
	if (is_same(target, &served) || (is_ipv6 && is_same(target, &own)))
		return true;
	const struct endpoint *endpoint = endpoint_at(port->network, target);
	if (endpoint)
		return endpoint->kind != HERE || endpoint->interface != interface;
	/* Only a holder answers a probe for duplicates (RFC 5227 §2.1.1). */
	bool is_probe = is_ipv6 ? is_zero(from) : !from->words[3];
	return !is_probe && route_to(port->network, target, is_ipv6);
}

/* Makes an ARP question its answer: the address is at `own`. */
static __always_inline int answer_arp(struct __sk_buff *ctx, struct arp *arp, const struct mac *own)
{
	struct mac asker = arp->from_mac;
	__u8 target[4];
	arp->operation = bpf_htons(ARP_ANSWER);
	__builtin_memcpy(target, arp->to, sizeof(target));
	__builtin_memcpy(arp->to, arp->from, sizeof(arp->to));
	__builtin_memcpy(arp->from, target, sizeof(arp->from));
	arp->to_mac = asker;
	arp->from_mac = *own;
	return answer(ctx, &asker, own);
}

/* What a port says by ARP. */
static __noinline int hear_arp(struct __sk_buff *ctx)
{
	__u32 interface = ctx->ingress_ifindex;
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	if (!port)
		return drop(ctx, NO_PORT);
	struct frame frame = frame_of(ctx);
	const struct ethhdr *ethernet = AT(&frame, 0, struct ethhdr);
	struct arp *arp = AT(&frame, ETH_HLEN, struct arp);
	if (!ethernet || !arp)
		return drop(ctx, MALFORMED);
	struct mac mac, claimed = arp->from_mac;
	__be32 words[2];
	__builtin_memcpy(&mac, ethernet->h_source, sizeof(mac));
	__builtin_memcpy(&words[0], arp->from, sizeof(words[0]));
	__builtin_memcpy(&words[1], arp->to, sizeof(words[1]));
	struct address from = mapped(words[0]), target = mapped(words[1]);
	struct mac own = network_mac();
	if (!may_send_from(port, interface, &mac, &from, false))
		return drop(ctx, SPOOFED_MAC);
	if (!may_claim(port, interface, &mac, &claimed, &from, false))
		return drop(ctx, SPOOFED_NEIGHBOR);
	if (words[0] == words[1] && !is_same(&from, &port->ipv4))
		return punt(ctx, CLAIM, 0) ? TC_ACT_REDIRECT : ignore(ctx);
	if (arp->operation != bpf_htons(ARP_QUESTION) || !is_looked_for(port, interface, &from, &target, false))
		return ignore(ctx);
	const struct endpoint *neighbor = endpoint_at(port->network, &target);
	if (neighbor && (neighbor->kind == HERE || neighbor->kind == THERE))
		own = next_hop_mac(words[1]);
	return answer_arp(ctx, arp, &own);
}

/* Makes a neighbour solicitation its answer. Who has no address yet hears it as everybody does (RFC 4861 §7.2.4). */
static __noinline int answer_neighbor(struct __sk_buff *ctx, const struct address *from, const struct address *target,
				      const struct mac *own)
{
	struct {
		struct ipv6hdr ip;
		struct neighbor neighbor;
	} told = {};
	struct mac asker;
	if (bpf_skb_load_bytes(ctx, ETH_ALEN, &asker, sizeof(asker)) || bpf_skb_change_tail(ctx, ETH_HLEN + sizeof(told), 0))
		return drop(ctx, FAILED);
	told.ip.version = 6;
	told.ip.payload_len = bpf_htons(sizeof(struct neighbor));
	told.ip.nexthdr = IPPROTO_ICMPV6;
	told.ip.hop_limit = 255;
	told.neighbor.type = NEIGHBOR_ADVERTISEMENT;
	told.neighbor.option = OPTION_TARGET;
	told.neighbor.option_words = 1;
	told.neighbor.mac = *own;
	told.neighbor.flags = IS_ROUTER | OVERRIDES | (is_zero(from) ? 0 : IS_SOLICITED);
	told.neighbor.target = *target;
	__builtin_memcpy(&told.ip.saddr, target, sizeof(*target));
	__builtin_memcpy(&told.ip.daddr, from, sizeof(*from));
	if (is_zero(from)) {
		struct address to = everybody();
		__builtin_memcpy(&told.ip.daddr, &to, sizeof(to));
	}
	/* The rest of what the checksum covers besides: the length and the protocol. */
	__u32 besides = bpf_htonl(sizeof(struct neighbor) + IPPROTO_ICMPV6);
	__s64 total = bpf_csum_diff(NULL, 0, (__be32 *)&told.ip.saddr, 2 * sizeof(*from) + sizeof(struct neighbor), besides);
	told.neighbor.check = ~folded(total);
	if (total < 0 || bpf_skb_store_bytes(ctx, ETH_HLEN, &told, sizeof(told), 0))
		return drop(ctx, FAILED);
	return answer(ctx, &asker, own);
}

/* What a port says by neighbour discovery. What it asks routers, is for the services. */
static __noinline int hear_neighbor(struct __sk_buff *ctx, const struct packet *packet, const struct port *port)
{
	__u8 type = bpf_ntohs(packet->service) >> 8;
	__u32 interface = packet->key.interface;
	if (type == LISTENER_REPORT || type == LISTENER_DONE || type == LISTENER_REPORT_2)
		return ignore(ctx);
	if (type == ROUTER_ADVERTISEMENT || type == REDIRECT)
		return drop(ctx, IMPOSTOR);
	struct neighbor neighbor = {};
	struct mac mac;
	if (bpf_skb_load_bytes(ctx, ETH_ALEN, &mac, sizeof(mac)))
		return drop(ctx, FAILED);
	neighbor.mac = mac;
	if (type == ROUTER_SOLICITATION)
		return may_claim(port, interface, &mac, &mac, &packet->key.local, true) ? UNDECIDED : drop(ctx, SPOOFED_NEIGHBOR);
	bool is_question = type == NEIGHBOR_SOLICITATION;
	__u32 bytes = packet->bytes + ETH_HLEN - packet->transport;
	if (bytes < __builtin_offsetof(struct neighbor, option) ||
	    bpf_skb_load_bytes(ctx, packet->transport, &neighbor, __builtin_offsetof(struct neighbor, option)))
		return drop(ctx, MALFORMED);
	if (bytes >= sizeof(neighbor) && bpf_skb_load_bytes(ctx, packet->transport, &neighbor, sizeof(neighbor)))
		return drop(ctx, FAILED);
	if (neighbor.option != (is_question ? OPTION_SOURCE : OPTION_TARGET))
		neighbor.mac = mac;
	const struct address *target = &neighbor.target;
	if (!may_claim(port, interface, &mac, &neighbor.mac, &packet->key.local, true) ||
	    (!is_question && !may_claim(port, interface, &mac, &neighbor.mac, target, true)))
		return drop(ctx, SPOOFED_NEIGHBOR);
	if (!is_question && !is_same(target, &port->ipv6) && !is_link_local(target, true))
		return punt(ctx, CLAIM, 0) ? TC_ACT_REDIRECT : ignore(ctx);
	if (!is_question || !is_looked_for(port, interface, &packet->key.local, target, true))
		return ignore(ctx);
	const struct mac own = network_mac();
	return answer_neighbor(ctx, &packet->key.local, target, &own);
}

/* Makes a ping, or a later part of one, its answer. */
static __noinline int answer_ping(struct __sk_buff *ctx, const struct packet *packet)
{
	bool is_ipv6 = packet->is_ipv6;
	const __be16 types[] = {bpf_htons((is_ipv6 ? ECHO_REQUEST_6 : ECHO_REQUEST) << 8), bpf_htons((is_ipv6 ? ECHO_REPLY_6 : ECHO_REPLY) << 8)};
	const struct mac own = network_mac();
	struct mac asker;
	if (bpf_skb_load_bytes(ctx, ETH_ALEN, &asker, sizeof(asker)) ||
	    !readdress(ctx, packet, &packet->key.remote, &packet->key.local, is_ipv6))
		return drop(ctx, FAILED);
	if (packet->part != LATER &&
	    (bpf_skb_store_bytes(ctx, packet->transport, &types[1], sizeof(types[1]), 0) ||
	     bpf_l4_csum_replace(ctx, packet->transport + __builtin_offsetof(struct icmp, check), types[0], types[1],
				 sizeof(types[1]))))
		return drop(ctx, FAILED);
	return answer(ctx, &asker, &own);
}
