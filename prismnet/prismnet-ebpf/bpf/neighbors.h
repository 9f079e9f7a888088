/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Proxy ARP and neighbour discovery (NDP), and replies to pings.
 *
 * The network answers for every reachable address. Guests never see each other's ARP or NDP messages, so
 * they cannot poison a neighbour's cache.
 */
#pragma once

#include "deliver.h"
#include "port_security.h"
#include "records.h"
#include "rewrite.h"
#include "routes.h"
#include "slow_path.h"

/* The interval at which an unknown source address is passed to the slow path. */
#define SIGHTING_TICKS 10
#define ARP_REQUEST 1
#define ARP_REPLY 2
/* The flags of a neighbour advertisement (RFC 4861 §4.4). */
#define NDP_ROUTER 0x80
#define NDP_SOLICITED 0x40
#define NDP_OVERRIDE 0x20
/* The source and target link-layer address options (RFC 4861 §4.6.1). */
#define NDP_SOURCE_MAC 1
#define NDP_TARGET_MAC 2

/* ARP for IPv4 over Ethernet (RFC 826). */
struct arp {
	__be16 hardware;
	__be16 protocol;
	__u8 hardware_bytes;
	__u8 protocol_bytes;
	__be16 operation;
	struct mac sender_mac;
	__u8 sender_ip[4];
	struct mac target_mac;
	__u8 target_ip[4];
};

/* A neighbour solicitation or advertisement with one link-layer address option. */
struct ndp {
	__u8 type;
	__u8 code;
	__sum16 check;
	__u8 flags;
	__u8 zero[3];
	struct address target;
	__u8 option;
	/* In units of 8 bytes. */
	__u8 option_length;
	struct mac mac;
};

/* The all-nodes multicast address, ff02::1. */
static __always_inline struct address all_nodes_address(void)
{
	return (struct address){{bpf_htonl(0xff020000), 0, 0, bpf_htonl(1)}};
}

/* The address of the guest services, such as DNS and metadata: 169.254.169.254 or fd00:ec2::254. */
static __always_inline struct address services_address(bool is_ipv6)
{
	if (is_ipv6)
		return (struct address){{bpf_htonl(0xfd000ec2), 0, 0, bpf_htonl(0x254)}};
	return from_ipv4(bpf_htonl(0xa9fea9fe));
}

/*
 * Whether the network answers a port's request for `target`. A guest gets no reply for its own address,
 * which it would take for a duplicate.
 */
static __noinline bool should_proxy(const struct port *port, __u32 interface, const struct address *from,
				    const struct address *target, bool is_ipv6)
{
	struct address link_local = network_link_local();
	struct address services_ip = services_address(is_ipv6);
	if (address_equal(from, target))
		return false;
	if (address_equal(target, &services_ip) || (is_ipv6 && address_equal(target, &link_local)))
		return true;
	const struct endpoint *endpoint = lookup_endpoint(port->network, target);
	if (endpoint)
		return endpoint->kind != ENDPOINT_HERE || endpoint->interface != interface;
	/* A route does not own the address, so it must not answer a duplicate probe (RFC 5227 §2.1.1). */
	bool is_probe = is_ipv6 ? is_zero(from) : !from->words[3];
	return !is_probe && lookup_route(port->network, target, is_ipv6);
}

/*
 * Passes a solicitation to the slow path if the network could not deliver to its source yet, as with a
 * container that never announces itself. Returns whether it did; the slow path then reinjects the frame.
 */
static __noinline bool punt_new_source(struct __sk_buff *ctx, const struct port *port,
				       const struct address *from, const struct mac *mac)
{
	struct endpoint_key key = {port->network, *from};
	const struct endpoint *endpoint = bpf_map_lookup_elem(&endpoints, &key);
	if (is_test_run(ctx) ||
	    (endpoint && (endpoint->interface != ctx->ingress_ifindex || mac_equal(&endpoint->mac, mac))))
		return false;
	key.network = ctx->ingress_ifindex;
	__u32 tick = bpf_ktime_get_coarse_ns() >> TICK_BITS;
	const __u32 *last_tick = bpf_map_lookup_elem(&sightings, &key);
	if (ctx->mark == REINJECTED_MARK || (last_tick && tick - *last_tick < SIGHTING_TICKS))
		return false;
	bpf_map_update_elem(&sightings, &key, &tick, BPF_ANY);
	return punt(ctx, CLAIM_AND_RETURN, 0);
}

/* Turns an ARP request into a reply that resolves its target to `mac`, and sends it back. */
static __always_inline int reply_to_arp(struct __sk_buff *ctx, struct arp *arp, const struct mac *mac)
{
	struct mac requester = arp->sender_mac;
	__u8 target[4];
	arp->operation = bpf_htons(ARP_REPLY);
	__builtin_memcpy(target, arp->target_ip, sizeof(target));
	__builtin_memcpy(arp->target_ip, arp->sender_ip, sizeof(arp->target_ip));
	__builtin_memcpy(arp->sender_ip, target, sizeof(arp->sender_ip));
	arp->target_mac = requester;
	arp->sender_mac = *mac;
	return send_reply(ctx, &requester, mac);
}

/* Handles an ARP request or reply from a port. */
static __noinline int evaluate_arp(struct __sk_buff *ctx)
{
	__u32 interface = ctx->ingress_ifindex;
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	if (!port)
		return drop(ctx, NO_PORT);
	struct frame frame = frame_of(ctx);
	const struct ethhdr *ethernet = HEADER_AT(&frame, 0, struct ethhdr);
	struct arp *arp = HEADER_AT(&frame, ETH_HLEN, struct arp);
	if (!ethernet || !arp)
		return drop(ctx, MALFORMED);
	struct mac mac;
	struct mac claimed_mac = arp->sender_mac;
	__be32 sender_ip;
	__be32 target_ip;
	__builtin_memcpy(&mac, ethernet->h_source, sizeof(mac));
	__builtin_memcpy(&sender_ip, arp->sender_ip, sizeof(sender_ip));
	__builtin_memcpy(&target_ip, arp->target_ip, sizeof(target_ip));
	struct address from = from_ipv4(sender_ip);
	struct address target = from_ipv4(target_ip);
	struct mac reply_mac = network_mac();
	if (!may_use_mac(port, interface, &mac, &from, false))
		return drop(ctx, SPOOFED_MAC);
	if (!may_claim(port, interface, &mac, &claimed_mac, &from, false))
		return drop(ctx, SPOOFED_NEIGHBOR);
	/* Gratuitous ARP for another address than the port's first may announce a shared address. */
	if (sender_ip == target_ip && !address_equal(&from, &port->ipv4))
		return punt(ctx, CLAIM, 0) ? TC_ACT_REDIRECT : ignore(ctx);
	if (arp->operation != bpf_htons(ARP_REQUEST) || !should_proxy(port, interface, &from, &target, false))
		return ignore(ctx);
	if (sender_ip && punt_new_source(ctx, port, &from, &mac))
		return TC_ACT_REDIRECT;
	frame = frame_of(ctx);
	arp = HEADER_AT(&frame, ETH_HLEN, struct arp);
	if (!arp)
		return drop(ctx, FAILED);
	const struct endpoint *neighbor = lookup_endpoint(port->network, &target);
	if (neighbor && (neighbor->kind == ENDPOINT_HERE || neighbor->kind == ENDPOINT_THERE))
		reply_mac = next_hop_mac(target_ip);
	return reply_to_arp(ctx, arp, &reply_mac);
}

/*
 * Turns a neighbour solicitation into an advertisement that resolves `target` to `mac`, and sends it back.
 * The reply to the unspecified address goes to the all-nodes address (RFC 4861 §7.2.4).
 */
static __noinline int reply_to_solicitation(struct __sk_buff *ctx, const struct address *from,
					    const struct address *target, const struct mac *mac)
{
	struct {
		struct ipv6hdr ip;
		struct ndp ndp;
	} reply = {};
	struct mac requester;
	if (bpf_skb_load_bytes(ctx, ETH_ALEN, &requester, sizeof(requester)) ||
	    bpf_skb_change_tail(ctx, ETH_HLEN + sizeof(reply), 0))
		return drop(ctx, FAILED);
	reply.ip.version = 6;
	reply.ip.payload_len = bpf_htons(sizeof(struct ndp));
	reply.ip.nexthdr = IPPROTO_ICMPV6;
	reply.ip.hop_limit = 255;
	reply.ndp.type = NEIGHBOR_ADVERTISEMENT;
	reply.ndp.option = NDP_TARGET_MAC;
	reply.ndp.option_length = 1;
	reply.ndp.mac = *mac;
	reply.ndp.flags = NDP_ROUTER | NDP_OVERRIDE | (is_zero(from) ? 0 : NDP_SOLICITED);
	reply.ndp.target = *target;
	__builtin_memcpy(&reply.ip.saddr, target, sizeof(*target));
	__builtin_memcpy(&reply.ip.daddr, from, sizeof(*from));
	if (is_zero(from)) {
		struct address to = all_nodes_address();
		__builtin_memcpy(&reply.ip.daddr, &to, sizeof(to));
	}
	/* The pseudo-header's addresses precede the message. Its length and protocol are the seed. */
	__u32 seed = bpf_htonl(sizeof(struct ndp) + IPPROTO_ICMPV6);
	__u32 summed_bytes = 2 * sizeof(*from) + sizeof(struct ndp);
	__s64 sum = bpf_csum_diff(NULL, 0, (__be32 *)&reply.ip.saddr, summed_bytes, seed);
	reply.ndp.check = ~csum_fold16(sum);
	if (sum < 0 || bpf_skb_store_bytes(ctx, ETH_HLEN, &reply, sizeof(reply), 0))
		return drop(ctx, FAILED);
	return send_reply(ctx, &requester, mac);
}

/* Handles NDP or MLD from a port. Returns UNDECIDED for a router solicitation, which the services answer. */
static __noinline int evaluate_ndp(struct __sk_buff *ctx, const struct packet *packet,
				   const struct port *port)
{
	__u8 type = bpf_ntohs(packet->service) >> 8;
	__u32 interface = packet->key.interface;
	if (type == LISTENER_REPORT || type == LISTENER_DONE || type == LISTENER_REPORT_2)
		return ignore(ctx);
	if (type == ROUTER_ADVERTISEMENT || type == REDIRECT_6)
		return drop(ctx, IMPOSTOR);
	struct ndp ndp = {};
	struct mac mac;
	if (bpf_skb_load_bytes(ctx, ETH_ALEN, &mac, sizeof(mac)))
		return drop(ctx, FAILED);
	ndp.mac = mac;
	if (type == ROUTER_SOLICITATION) {
		bool is_allowed = may_claim(port, interface, &mac, &mac, &packet->key.local, true);
		return is_allowed ? UNDECIDED : drop(ctx, SPOOFED_NEIGHBOR);
	}

	bool is_solicitation = type == NEIGHBOR_SOLICITATION;
	__u32 bytes = packet->bytes + ETH_HLEN - packet->transport_offset;
	const __u32 fixed_bytes = __builtin_offsetof(struct ndp, option);
	if (bytes < fixed_bytes || bpf_skb_load_bytes(ctx, packet->transport_offset, &ndp, fixed_bytes))
		return drop(ctx, MALFORMED);
	if (bytes >= sizeof(ndp) && bpf_skb_load_bytes(ctx, packet->transport_offset, &ndp, sizeof(ndp)))
		return drop(ctx, FAILED);
	/* Without a link-layer address option, the claimed MAC address is the frame's source. */
	if (ndp.option != (is_solicitation ? NDP_SOURCE_MAC : NDP_TARGET_MAC))
		ndp.mac = mac;
	const struct address *target = &ndp.target;
	if (!may_claim(port, interface, &mac, &ndp.mac, &packet->key.local, true) ||
	    (!is_solicitation && !may_claim(port, interface, &mac, &ndp.mac, target, true)))
		return drop(ctx, SPOOFED_NEIGHBOR);
	/* An advertisement for another address than the port's first may announce a shared address. */
	if (!is_solicitation && !address_equal(target, &port->ipv6) && !is_link_local(target, true))
		return punt(ctx, CLAIM, 0) ? TC_ACT_REDIRECT : ignore(ctx);
	if (!is_solicitation || !should_proxy(port, interface, &packet->key.local, target, true))
		return ignore(ctx);
	bool is_global = !is_zero(&packet->key.local) && !is_link_local(&packet->key.local, true);
	if (is_global && punt_new_source(ctx, port, &packet->key.local, &mac))
		return TC_ACT_REDIRECT;
	const struct mac reply_mac = network_mac();
	return reply_to_solicitation(ctx, &packet->key.local, target, &reply_mac);
}

/* Turns an echo request, or a later fragment of one, into the reply, and sends it back. */
static __noinline int reply_to_ping(struct __sk_buff *ctx, const struct packet *packet)
{
	bool is_ipv6 = packet->is_ipv6;
	/* The type and code of the request and of the reply. */
	const __be16 types[] = {
		bpf_htons((is_ipv6 ? ECHO_REQUEST_6 : ECHO_REQUEST) << 8),
		bpf_htons((is_ipv6 ? ECHO_REPLY_6 : ECHO_REPLY) << 8),
	};
	const struct mac reply_mac = network_mac();
	struct mac requester;
	if (bpf_skb_load_bytes(ctx, ETH_ALEN, &requester, sizeof(requester)) ||
	    !rewrite_addresses(ctx, packet, &packet->key.remote, &packet->key.local, is_ipv6))
		return drop(ctx, FAILED);
	if (packet->fragment != LATER_FRAGMENT &&
	    (bpf_skb_store_bytes(ctx, packet->transport_offset, &types[1], sizeof(types[1]), 0) ||
	     bpf_l4_csum_replace(ctx, packet->transport_offset + __builtin_offsetof(struct icmp, check),
				 types[0], types[1], sizeof(types[1]))))
		return drop(ctx, FAILED);
	return send_reply(ctx, &requester, &reply_mac);
}
