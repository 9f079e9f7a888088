/* SPDX-License-Identifier: Apache-2.0 */
/* Reads the DHCP and DHCPv6 messages between a guest and its LAN's server. */
#pragma once

#include "leases.h"

/* The offsets of `yiaddr`, `chaddr` and the options in a DHCP message (RFC 2131 §2). */
#define DHCP_ADDRESS_OFFSET 16
#define DHCP_MAC_OFFSET 28
#define DHCP_OPTIONS_OFFSET 240
/* Padding counts as options, so this covers a jumbo frame. */
#define DHCP_OPTIONS_MAX 9000
#define DHCP_PAD 0
#define DHCP_LEASE_TIME 51
#define DHCP_MESSAGE_TYPE 53
#define DHCP_CLIENT_ID 61
#define DHCP_END 255
#define DHCP_ACK 5
#define DHCP_ETHERNET 1

/* RFC 8415 §7.3, §8, §21.4 and §21.6. */
#define DHCP6_REPLY 7
#define DHCP6_OPTIONS_OFFSET 4
#define DHCP6_OPTIONS_MAX 64
#define DHCP6_IA_NA 3
#define DHCP6_IA_NA_BYTES 12
#define DHCP6_IA_ADDRESS 5

/* The state of `read_dhcp_option`. */
struct dhcp_reader {
	struct __sk_buff *ctx;
	__u32 offset;
	__u32 lease_s;
	__u32 type;
	/* The MAC address in the first client identifier. */
	struct station_key client;
	bool has_client;
};

/* Reads one option, and returns 1 after the last. */
static int read_dhcp_option(__u32 index, struct dhcp_reader *reader)
{
	(void)index;
	__u8 head[3];
	__be32 lease_s;
	if (bpf_skb_load_bytes(reader->ctx, reader->offset, head, sizeof(head)) || head[0] == DHCP_END)
		return 1;
	if (head[0] == DHCP_MESSAGE_TYPE)
		reader->type = head[2];
	if (head[0] == DHCP_LEASE_TIME &&
	    !bpf_skb_load_bytes(reader->ctx, reader->offset + 2, &lease_s, sizeof(lease_s)))
		reader->lease_s = bpf_ntohl(lease_s);
	if (head[0] == DHCP_CLIENT_ID && head[1] == 1 + ETH_ALEN && head[2] == DHCP_ETHERNET &&
	    !reader->has_client)
		reader->has_client =
			!bpf_skb_load_bytes(reader->ctx, reader->offset + 3, &reader->client.mac, ETH_ALEN);
	reader->offset += head[0] == DHCP_PAD ? 1 : 2 + head[1];
	return 0;
}

/* Whether the DHCP message at `offset` is about the port's own MAC address. */
static __always_inline bool is_own_dhcp(struct __sk_buff *ctx, __u32 offset, const struct port *port)
{
	struct mac client __attribute__((aligned(2)));
	return !bpf_skb_load_bytes(ctx, offset + DHCP_MAC_OFFSET, &client, sizeof(client)) &&
	       mac_equal(&port->mac, &client);
}

/* Whether a request is for the port itself. With another guest's identifier, it would get that guest's lease. */
static __noinline bool is_own_request(struct __sk_buff *ctx, __u32 offset, const struct port *port)
{
	struct dhcp_reader reader = {
		.ctx = ctx,
		.offset = offset + DHCP_OPTIONS_OFFSET,
		.client.network = port->network,
	};
	if (!is_own_dhcp(ctx, offset, port))
		return false;
	bpf_loop(DHCP_OPTIONS_MAX, read_dhcp_option, &reader, 0);
	return mac_equal(&port->mac, &reader.client.mac) || !bpf_map_lookup_elem(&lan_macs, &reader.client);
}

static __always_inline __u32 lease_expiry(__u32 lease_s)
{
	/* The mask keeps an infinite lease from overflowing. */
	return current_tick() + (lease_s & 0x3fffffff) + 1;
}

/* Gives the port the address in a DHCP acknowledgement that it receives. */
static __noinline void learn_lease(struct __sk_buff *ctx, __u32 offset, const struct port *port)
{
	__u32 interface = ctx->ifindex;
	struct dhcp_reader reader = {.ctx = ctx, .offset = offset + DHCP_OPTIONS_OFFSET};
	struct endpoint_key key = {port->network, from_ipv4(0)};
	struct leases *held = bpf_map_lookup_elem(&leases, &interface);
	struct evidence *evidence = bpf_map_lookup_elem(&lan_evidence, &interface);
	if (!held || !evidence ||
	    bpf_skb_load_bytes(ctx, offset + DHCP_ADDRESS_OFFSET, &key.address.words[3], sizeof(__be32)))
		return;
	bpf_loop(DHCP_OPTIONS_MAX, read_dhcp_option, &reader, 0);
	/* The reply to DHCPINFORM has no address. */
	if (reader.type != DHCP_ACK || !key.address.words[3] || is_reserved(&key.address))
		return;
	if (!is_own_dhcp(ctx, offset, port)) {
		if (address_equal(&held->slots[0].address, &key.address))
			evidence->reassigned = (struct sighting){key.address, current_tick()};
		return;
	}
	const struct lease lease = {key.address, lease_expiry(reader.lease_s)};
	evidence->reassigned = (struct sighting){};
	if (is_held_by_other(&key, interface)) {
		evidence->acknowledged[0] = lease;
		held->slots[0] = (struct lease){};
	} else {
		held->slots[0] = lease;
		evidence->acknowledged[0] = (struct lease){};
	}
	note_use(interface, &key.address);
}

/* The state of `read_dhcp6_option`. */
struct dhcp6_reader {
	struct __sk_buff *ctx;
	struct evidence *evidence;
	__u32 offset;
};

/* Reads one option, and returns 1 after the last or after the first valid address. */
static int read_dhcp6_option(__u32 index, struct dhcp6_reader *reader)
{
	(void)index;
	struct {
		__be16 code;
		__be16 bytes;
	} head;
	struct {
		struct address address;
		__be32 preferred_s;
		__be32 valid_s;
	} body;
	if (bpf_skb_load_bytes(reader->ctx, reader->offset, &head, sizeof(head)))
		return 1;
	if (head.code == bpf_htons(DHCP6_IA_ADDRESS) &&
	    !bpf_skb_load_bytes(reader->ctx, reader->offset + sizeof(head), &body, sizeof(body)) &&
	    body.valid_s && is_ipv6_unicast(&body.address) && !is_reserved(&body.address)) {
		__u32 expiry = lease_expiry(bpf_ntohl(body.valid_s));
		reader->evidence->acknowledged[1] = (struct lease){body.address, expiry};
		return 1;
	}
	/* The options inside IA_NA follow its fixed fields. */
	reader->offset +=
		sizeof(head) + (head.code == bpf_htons(DHCP6_IA_NA) ? DHCP6_IA_NA_BYTES : bpf_ntohs(head.bytes));
	return 0;
}

/* Notes the address in a DHCPv6 reply that the port receives. */
static __noinline void learn_ipv6_lease(struct __sk_buff *ctx, __u32 offset)
{
	__u32 interface = ctx->ifindex;
	__u8 type;
	struct evidence *evidence = bpf_map_lookup_elem(&lan_evidence, &interface);
	if (!evidence || bpf_skb_load_bytes(ctx, offset, &type, sizeof(type)) || type != DHCP6_REPLY)
		return;
	struct dhcp6_reader reader = {ctx, evidence, offset + DHCP6_OPTIONS_OFFSET};
	bpf_loop(DHCP6_OPTIONS_MAX, read_dhcp6_option, &reader, 0);
}
