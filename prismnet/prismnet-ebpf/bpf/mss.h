/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Clamps TCP's maximum segment size in connections through NAT. A container in a guest announces the size for
 * its own MTU, and the ICMP errors that would correct that are often filtered on the way to the peer.
 */
#pragma once

#include "maps.h"
#include "rewrite.h"

/* RFC 9293 §3.2. */
#define TCP_OPTION_END 0
#define TCP_OPTION_NOP 1
#define TCP_OPTION_MSS 2
#define TCP_OPTIONS_BYTES_MAX 40

struct mss_option {
	__u8 kind;
	__u8 bytes;
	__be16 size;
};

/* The state of `find_mss_option`. */
struct option_reader {
	struct __sk_buff *ctx;
	__u32 offset;
	struct mss_option option;
};

/* Reads one option, and returns 1 at the segment size or after the last. */
static int find_mss_option(__u32 index, struct option_reader *reader)
{
	(void)index;
	struct mss_option *option = &reader->option;
	if (bpf_skb_load_bytes(reader->ctx, reader->offset, option, sizeof(*option)) ||
	    option->kind == TCP_OPTION_END || option->kind == TCP_OPTION_MSS)
		return 1;
	reader->offset += option->kind == TCP_OPTION_NOP ? 1 : option->bytes;
	return 0;
}

/* Returns the smaller MTU of the sender's network, if it is a local port, and the delivery's. */
static __always_inline __u32 path_mtu(const struct packet *packet, const struct delivery *delivery)
{
	const struct port *port = bpf_map_lookup_elem(&ports, &packet->key.interface);
	const struct network *network = port ? bpf_map_lookup_elem(&networks, &port->network) : NULL;
	return network && network->mtu < delivery->mtu ? network->mtu : delivery->mtu;
}

/* Lowers the segment size in a SYN to what fits the path. Returns false if the kernel fails. */
static __noinline bool clamp_mss(struct __sk_buff *ctx, const struct packet *packet,
				 const struct delivery *delivery)
{
	struct option_reader reader = {.ctx = ctx, .offset = packet->transport_offset + sizeof(struct tcphdr)};
	if (packet->fragment != UNFRAGMENTED || packet->tcp_header_bytes <= sizeof(struct tcphdr))
		return true;
	bpf_loop(TCP_OPTIONS_BYTES_MAX, find_mss_option, &reader, 0);
	if (reader.option.kind != TCP_OPTION_MSS || reader.option.bytes != sizeof(reader.option) ||
	    reader.offset + sizeof(reader.option) > packet->transport_offset + packet->tcp_header_bytes)
		return true;
	__u32 ip_bytes = packet->is_ipv6 ? sizeof(struct ipv6hdr) : sizeof(struct iphdr);
	__u16 size_max = path_mtu(packet, delivery) - ip_bytes - sizeof(struct tcphdr);
	__be16 before = reader.option.size;
	__be16 after = bpf_htons(size_max);
	if (bpf_ntohs(before) <= size_max)
		return true;
	if (bpf_skb_store_bytes(ctx, reader.offset + __builtin_offsetof(struct mss_option, size), &after,
				sizeof(after), 0))
		return false;
	/* At an odd offset, the two bytes fall into different words of the checksum (RFC 1071 §2). */
	if (reader.offset & 1) {
		before = __builtin_bswap16(before);
		after = __builtin_bswap16(after);
	}
	return update_l4_checksum(ctx, packet, csum_add((__u16)~before, after), 0);
}
