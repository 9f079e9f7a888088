/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Forwards packets between guests and the guest services: DHCP, router advertisements, DNS and metadata.
 *
 * The services listen in a network namespace behind a veth pair. There, each guest has an alias address that
 * encodes its interface index. Ordinary sockets can thus identify the guest, even if its address overlaps
 * with another guest's or it has none yet.
 */
#pragma once

#include "budgets.h"
#include "deliver.h"
#include "neighbors.h"
#include "rewrite.h"

/* The aliases are in 240.0.0.0/4 and fd50:4e50::/96. */
#define ALIAS_PREFIX 0xf0000000
#define ALIAS_PREFIX_6 0xfd504e50
#define ALIAS_HOST_MASK 0x0fffffff

#define DNS_PORT 53
#define METADATA_PORT 80
#define S3_PORT 9000
#define DHCP_SERVER_PORT 67
#define DHCP_CLIENT_PORT 68
#define DHCP_SERVER_PORT_6 547
#define DHCP_CLIENT_PORT_6 546

static __always_inline struct address guest_alias(__u32 interface, bool is_ipv6)
{
	if (is_ipv6)
		return (struct address){{bpf_htonl(ALIAS_PREFIX_6), 0, 0, bpf_htonl(interface)}};
	return from_ipv4(bpf_htonl(ALIAS_PREFIX | (interface & ALIAS_HOST_MASK)));
}

/* Returns the key in `askers` for a request or a reply. `port` is the guest's transport port. */
static __always_inline struct service_client_key client_key(__u32 interface, const struct packet *packet,
							    __be16 port)
{
	return (struct service_client_key){interface, port, packet->key.protocol, packet->is_ipv6};
}

/* Passes a guest's packet to the services, through the link whose interface index is `services_link`. */
static __noinline int send_to_services(struct __sk_buff *ctx, const struct packet *packet,
				       __u32 services_link)
{
	__u32 interface = ctx->ingress_ifindex;
	bool is_ipv6 = packet->is_ipv6;
	struct service_client_key key = client_key(interface, packet, packet->key.local_port);
	struct address from = guest_alias(interface, is_ipv6);
	struct address to = services_address(is_ipv6);
	/* An established TCP connection has its own socket queue, so only its SYN is rate-limited. */
	if ((packet->key.protocol != IPPROTO_TCP || packet->tcp_flags & SYN) && !within_service_rate(ctx))
		return ignore(ctx);
	const struct address *client = bpf_map_lookup_elem(&askers, &key);
	if (!packet->is_test_run && (!client || !address_equal(client, &packet->key.local)))
		bpf_map_update_elem(&askers, &key, &packet->key.local, BPF_ANY);
	if (!services_link || !rewrite_addresses(ctx, packet, &from, &to, is_ipv6))
		return drop(ctx, FAILED);
	redirect_to_peer(ctx, services_link);
	return set_disposition(ctx, SERVED, interface, 0);
}

/* Selects the source and destination addresses with which a packet from the services reaches the guest. */
static __always_inline void select_reply_addresses(const struct packet *packet, const struct port *port,
						   __u32 interface, struct address *from, struct address *to)
{
	bool is_ipv6 = packet->is_ipv6;
	struct service_client_key key = client_key(interface, packet, packet->key.remote_port);
	const struct address *client = bpf_map_lookup_elem(&askers, &key);
	bool is_dhcp = packet->key.protocol == IPPROTO_UDP &&
		       packet->key.remote_port == bpf_htons(is_ipv6 ? DHCP_CLIENT_PORT_6 : DHCP_CLIENT_PORT);
	*to = client ? *client : is_ipv6 ? port->ipv6 : port->ipv4;
	*from = packet->key.local;
	if (is_ipv6) {
		/* Guests accept DHCPv6 replies and router advertisements only from a link-local address. */
		bool is_advertisement = packet->kind == KIND_NEIGHBOR;
		if (is_dhcp || is_advertisement)
			*from = network_link_local();
		if (is_advertisement)
			*to = all_nodes_address();
	} else if (is_dhcp && !(client && client->words[3])) {
		/* The client has no address yet, so broadcast the reply. */
		*to = from_ipv4(bpf_htonl(0xffffffff));
	}
}

/* Delivers a packet from the services to the guest whose alias is its destination. */
static __always_inline int deliver_service_reply(struct __sk_buff *ctx, const struct packet *packet)
{
	bool is_ipv6 = packet->is_ipv6;
	__u32 interface = bpf_ntohl(packet->key.remote.words[3]);
	if (!is_ipv6)
		interface &= ALIAS_HOST_MASK;
	struct address from;
	struct address to;
	struct address alias = guest_alias(interface, is_ipv6);
	if (!address_equal(&packet->key.remote, &alias))
		return ignore(ctx);
	const struct port *port = bpf_map_lookup_elem(&ports, &interface);
	if (!port)
		return drop(ctx, NO_RECEIVER);
	if (!within_bandwidth(ctx, interface, false))
		return ignore(ctx);
	select_reply_addresses(packet, port, interface, &from, &to);
	struct mac to_mac = port->mac;
	const struct mac from_mac = network_mac();
	if (!rewrite_addresses(ctx, packet, &from, &to, is_ipv6) || !set_macs(ctx, &to_mac, &from_mac))
		return drop(ctx, FAILED);
	bpf_redirect(interface, 0);
	return set_disposition(ctx, DELIVERED, interface, 0);
}

/* Proxy ARP for the guests' aliases, which the services' namespace resolves like any neighbour. */
static __always_inline int proxy_alias_arp(struct __sk_buff *ctx)
{
	const struct mac mac = network_mac();
	struct frame frame = frame_of(ctx);
	struct arp *arp = HEADER_AT(&frame, ETH_HLEN, struct arp);
	if (!arp || arp->operation != bpf_htons(ARP_REQUEST) ||
	    (arp->target_ip[0] & 0xf0) != ALIAS_PREFIX >> 24)
		return ignore(ctx);
	return reply_to_arp(ctx, arp, &mac);
}

/* Proxy NDP for the guests' aliases. */
static __always_inline int proxy_alias_ndp(struct __sk_buff *ctx, const struct packet *packet)
{
	const struct mac mac = network_mac();
	struct address target;
	__u32 target_offset = packet->transport_offset + __builtin_offsetof(struct ndp, target);
	if (bpf_skb_load_bytes(ctx, target_offset, &target, sizeof(target)))
		return ignore(ctx);
	return target.words[0] == bpf_htonl(ALIAS_PREFIX_6)
		       ? reply_to_solicitation(ctx, &packet->key.local, &target, &mac)
		       : ignore(ctx);
}
