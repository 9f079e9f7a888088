/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Constants, map keys and map values shared with user space. `src/layout.rs` mirrors them in Rust.
 *
 * Pinned maps outlive the process, and its successor reuses them. When a layout changes, increment `FORMAT`
 * in `src/layout.rs`. The new process then creates new maps, and treats open connections as unknown flows.
 */
#pragma once

#include <linux/types.h>

/* The number of entries in a Maglev table: the same prime as in `fiberlb-balance`. */
#define MAGLEV_ENTRIES 65537
/* Twice the limits, because new services and members are added before old ones are removed. */
#define SERVICE_SLOTS 2048
#define MEMBER_SLOTS 32768
#define FLOWS_MAX (1 << 18)
#define FRAGMENTS_MAX (1 << 12)
#define INTERFACES_MAX 64
/* Marks an empty Maglev table entry. It is not a valid member slot. */
#define NO_MEMBER 0xffff

/* An IPv6 address, or an IPv4 address mapped to ::ffff:a.b.c.d. */
struct address {
	__be32 words[4];
};

/* The 5-tuple of a packet as it arrives. */
struct flow_key {
	struct address from;
	struct address to;
	__be16 from_port;
	__be16 to_port;
	__u8 protocol;
	__u8 zero[3];
};

/* A service's virtual address and port. Flows continue after their service is removed. */
struct service_key {
	struct address to;
	__be16 port;
	__u8 protocol;
	__u8 zero;
};

enum service_flag {
	/* Hash only the source address, so that all of a client's flows go to one member. */
	BY_ADDRESS = 1,
	/* Direct server return: members reply to clients directly. */
	IS_DIRECT = 2,
	/* Accept TCP connections that were established through another node. */
	ADOPTS_CONNECTIONS = 4,
};

struct service {
	/* The service's index in `rings` and `counters`. */
	__u32 slot;
	/* The idle timeout of UDP flows. */
	__u16 idle_timeout_ticks;
	/* A mask of `enum service_flag`. */
	__u8 flags;
	__u8 zero;
};

/* The destination and source MAC addresses: the first 12 bytes of a frame. */
struct macs {
	__u8 to[6];
	__u8 from[6];
} __attribute__((aligned(4)));

/* An Ethernet next hop. */
struct hop {
	struct macs macs;
	/* The output interface; 0 if the neighbour is unresolved. */
	__u32 interface;
};

enum member_flag {
	TAKES_NEW_FLOWS = 1,
	/* The member fails its health checks, so its UDP flows move to other members. */
	IS_DOWN = 2,
};

struct member {
	struct address address;
	struct hop hop;
	/* Distinguishes the members that successively occupy a slot. */
	__u32 id;
	/* The slot of the member's service. Only a successor process reads it. */
	__u32 service;
	__be16 port;
	/* A mask of `enum member_flag`. */
	__u8 flags;
	__u8 zero;
};

/* A Maglev lookup table whose entries are member slots. */
struct maglev_table {
	__u16 members[MAGLEV_ENTRIES];
};

enum flow_kind {
	/* The two directions of a connection under full NAT. */
	TO_MEMBER,
	TO_CLIENT,
	/* Direct server return: the member also has the service's address, so packets are not translated. */
	DIRECT,
};

/* The state of a TCP connection. */
enum flow_flag {
	/* The client has sent a packet after its SYN. */
	FLOW_ESTABLISHED = 1,
	FLOW_CLIENT_FIN = 2,
	FLOW_MEMBER_FIN = 4,
	FLOW_RST = 8,
};

/* A connection tracking entry. Each direction has its own. */
struct flow {
	/* The addresses and ports after NAT. */
	struct address from;
	struct address to;
	__be16 from_port;
	__be16 to_port;
	__u32 service_slot;
	__u32 member_slot;
	__u32 member_id;
	struct hop hop;
	/* The MAC addresses with which the flow's frames arrive. */
	struct macs ingress_macs;
	/* The time of the latest packet. */
	__u32 last_tick;
	__u16 idle_timeout_ticks;
	/* An `enum flow_kind`. */
	__u8 kind;
	/* A mask of `enum flow_flag`. */
	__u8 flags;
};

/* Identifies the fragments of one packet. */
struct fragment_key {
	struct address from;
	struct address to;
	__u32 id;
	__u32 protocol;
};

/* A service's traffic. "Received" is from clients, and "sent" is to clients. */
struct counters {
	__u64 flows;
	/* TCP connections that were reset, or closed by both sides. */
	__u64 closed;
	/* Payload bytes, without headers. */
	__u64 received_bytes;
	__u64 sent_bytes;
	__u64 received_packets;
	__u64 sent_packets;
};

/* The exceptional outcomes for a service's packets, in the order of `VERDICTS` in `src/layout.rs`. */
enum verdict {
	/* These four leave the packet to the user-space proxy. */
	VERDICT_NO_MEMBER,
	VERDICT_NO_CONNECTION,
	VERDICT_NO_NEIGHBOUR,
	VERDICT_NO_PORT,
	/* Dropped because the TTL or hop limit expired. */
	VERDICT_HOPS_EXCEEDED,
	/* An ICMP error was forwarded to the sender of the packet that it quotes. */
	VERDICT_ERROR_PASSED_ON,
	VERDICTS,
};
