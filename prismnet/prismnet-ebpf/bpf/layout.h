/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Constants, map keys and map values shared with user space. `src/layout.rs` and its neighbours encode the
 * same layouts in Rust.
 *
 * Pinned maps outlive the process, and its successor reuses them. When a layout changes, increment `FORMAT`
 * or `FLOW_FORMAT` in `src/layout.rs`, so that the new process creates new maps.
 */
#pragma once

#include <linux/bpf.h>
#include <linux/types.h>

#define FLOWS_MAX (1 << 21)
/* The bounds of a port's flow limit, which shrinks as the table fills; see `port_flow_limit`. */
#define PORT_FLOWS_MAX (1 << 16)
#define PORT_FLOWS_MIN (1 << 8)
/* The last quarter of the flow table is reserved for ports with fewer than PORT_FLOWS_MIN flows. */
#define FLOWS_SHARED (FLOWS_MAX / 4 * 3)
#define FRAGMENTS_MAX (1 << 16)
/* Slots for first fragments: per local port, and per bucket of remote senders. */
#define PORT_FRAGMENT_SLOTS 64
#define SENDER_FRAGMENT_SLOTS 8
/* The number of buckets into which a network's remote senders are hashed. */
#define SENDER_BUCKETS 128
#define SERVICE_CLIENTS_MAX (1 << 14)
/* The size of the flow log's ring buffer, which holds about 150,000 records. */
#define RECORDS_BYTES (1 << 24)
/* Concurrent refusal counters, in total and per port. A port's further drops share overflow counters. */
#define REFUSALS_MAX (1 << 16)
#define PORT_REFUSALS_MAX 64
/* Table capacities in rows. Only hash tables allocate memory up front: 16 bytes of bucket per row. */
#define RULES_MAX (1 << 20)
#define PEERS_MAX (1 << 18)
#define ROUTES_MAX (1 << 18)
#define ENDPOINTS_MAX (1 << 18)
#define NETWORKS_MAX (1 << 14)
#define PORTS_MAX (1 << 14)
#define NODES_MAX (1 << 14)
#define BLOCKS_MAX (1 << 10)
#define UPLINKS_MAX (1 << 10)
#define CLOSED_MAX (1 << 20)
#define FORWARDS_MAX (1 << 15)

/* Reserved VNIs that belong to no project; see `prismnet_fabric::reserved`. */
#define ROUTED_NETWORK 4093
#define NAT_NETWORK 4094
#define NODE_NETWORK 4095
#define NEXT_HOPS (1 << 24)

/* An IPv6 address, or an IPv4 address mapped to ::ffff:a.b.c.d. Prefixes use the same form. */
struct address {
	__be32 words[4];
};

/*
 * The 64-bit number of a set of security groups, a list of services or a rule; 0 for none. It is split so
 * that keys need no padding.
 */
struct number {
	__u32 halves[2];
};

struct mac {
	__u8 bytes[6];
};

/* Node-wide settings. */
struct settings {
	/* Incremented after every change to a table, which invalidates the decisions cached in flows. */
	__u32 epoch;
	/* The indexes of the VXLAN device and of the link to the guest services; 0 if absent. */
	__u32 overlay;
	__u32 services;
};

/* In this and the other LPM trie keys, `prefix_bits` is the prefix length of the fields after it. */
struct service_key {
	__u32 prefix_bits;
	struct number list;
	__u8 protocol;
	__u8 zero;
	__be16 port;
};

enum direction { INGRESS, EGRESS };

/* Matches a peer by its address. */
struct remote_key {
	__u32 prefix_bits;
	struct number set;
	__u8 direction;
	__u8 is_ipv6;
	__u8 zero[2];
	struct address address;
};

/* Matches a peer by its security groups. */
struct peer_key {
	struct number set;
	struct number peer_set;
	__u8 direction;
	__u8 is_ipv6;
	__u8 zero[2];
};

struct network {
	/* The uplink's interface index; 0 for an overlay network. */
	__u32 interface;
	/* In the row of NODE_NETWORK, this is the UDP port of VXLAN instead. */
	__u16 mtu;
	__u8 zero[2];
};

struct route_key {
	__u32 prefix_bits;
	__u32 network;
	__u32 is_ipv6;
	struct address address;
};

enum route_kind { ROUTE_NETWORK, ROUTE_PORT, ROUTE_OUTSIDE };

struct route {
	/*
	 * ROUTE_PORT: the next hop. ROUTE_OUTSIDE: the SNAT address or, in an external network's own routes,
	 * the upstream gateway. Zero if there is none.
	 */
	struct address address;
	__u32 network;
	__u32 kind;
};

struct endpoint_key {
	__u32 network;
	struct address address;
};

enum endpoint_kind {
	/* A port on this node. */
	ENDPOINT_HERE,
	/* A port on another node. */
	ENDPOINT_THERE,
	ENDPOINT_GATEWAY,
	/* A floating IP. */
	ENDPOINT_FLOAT,
};

/* The owner of an address. */
struct endpoint {
	/* The tunnel address of a remote port's node, or the fixed IP to which a floating IP maps. */
	struct address address;
	struct number set;
	__u32 interface;
	/* The network of a floating IP's fixed IP. */
	__u32 network;
	struct mac mac;
	__u8 kind;
	__u8 is_namespace;
};

/* An additional source prefix that a port may use. */
struct source_key {
	__u32 prefix_bits;
	__u32 interface;
	/* Zero stands for the port's own MAC address. */
	struct mac mac;
	__u8 is_ipv6;
	__u8 zero;
	struct address address;
};

/* A port on this node. */
struct port {
	/* The first address of each family; zero if there is none. */
	struct address ipv4;
	struct address ipv6;
	/* The set of security groups; 0 if port security is off. */
	struct number set;
	__u32 network;
	struct mac mac;
	/* Flow logs are disabled. */
	__u8 is_unrecorded;
	__u8 zero;
};

enum port_kind { GUEST_PORT, HOST_PORT, VIP_PORT };

/* The limits of a port and of its project. `src/isolation.rs` writes them. */
struct policy {
	/* The set of rules that open closed destinations. */
	struct number exceptions;
	__u32 account;
	__u32 kind;
	__u32 flows_max;
	/* Entries in the host's connection table: for the project, and for all projects together. */
	__u32 host_flows_max;
	__u32 host_flows_shared;
	__u32 service_packets_per_s;
	/* 0 means unlimited. */
	__u32 bandwidth_mbps;
};

/* The budgets that a flow counts against: this program's flow table, and the host's connection table. */
enum charge { FLOW_TABLE = 1, HOST_TABLE = 2 };

/* A project's usage on this node. */
struct account {
	__s64 flows;
	__s64 host_flows;
	__u64 service_packets;
	__u64 flow_drops;
	__u64 host_flow_drops;
	__u64 service_drops;
	__u64 bandwidth_drops;
	/* The state of the rate limit for service packets. */
	__u64 service_due_ns;
	/* More than half of a budget is in use, so idle flows expire sooner. */
	__u64 is_busy;
};

/* The state of a port's bandwidth limit. */
struct meter {
	__u64 sent_due_ns;
	__u64 received_due_ns;
};

/* The paths on which a destination is closed. It takes the place of the network in the keys of `closed`. */
enum scope { EVERY_PATH, THROUGH_NODE };

/* A flow from the point of view of the port at `interface`. Both directions have the same key. */
struct flow_key {
	struct address local;
	struct address remote;
	__u32 interface;
	__be16 local_port;
	__be16 remote_port;
	__u8 protocol;
	__u8 zero[3];
};

/* The result of routing a packet. */
struct delivery {
	/* The tunnel address of the receiver's node. For an external destination, its next hop or zero. */
	struct address next_hop;
	/* The source and destination addresses after NAT. */
	struct address from;
	struct address to;
	/* The output interface: a local port or an uplink. 0 if the packet is tunnelled. */
	__u32 interface;
	/* The destination network. */
	__u32 network;
	/* The receiving port's MAC address. */
	struct mac mac;
	__u16 mtu;
	/* The new source port under SNAT, or the restored destination port of a reply; otherwise 0. */
	__be16 nat_port;
	/* The destination network is not the sender's. */
	__u8 is_routed;
	/* The receiver is a network namespace rather than a virtual machine. */
	__u8 is_namespace;
	/* The packet leaves the cloud. */
	__u8 is_outside;
	/* NAT changes an address or a port. */
	__u8 is_translated;
	/* The sender chose the receiving port as its next hop, through the destination MAC address. */
	__u8 is_via_port;
	/* The destination is closed, so the delivery is not cached and each packet must be a reply. */
	__u8 is_reply_only;
	/* The external network in which `from` is a shared SNAT address; 0 without SNAT. */
	__u32 snat_network;
};

enum flow_flag {
	/* The port initiated the flow. */
	FLOW_OUTBOUND = 1,
	/* The responder has sent a packet. */
	FLOW_REPLIED = 2,
	/* The port, or its peer, has sent a FIN. */
	FLOW_LOCAL_FIN = 4,
	FLOW_REMOTE_FIN = 8,
	/* Either side has sent an RST. */
	FLOW_RST = 16,
	/* The initiator continued after the reply, which the spoofed sources of a SYN flood do not. */
	FLOW_ESTABLISHED = 32,
	/*
	 * The first packet arrived at an uplink of this node, so no guest forged it. In an SNAT mapping: its
	 * flow came in through a forwarded port.
	 */
	FLOW_FROM_UPLINK = 64,
	/* The latest RST came from the port. */
	FLOW_LOCAL_RST = 128,
};

struct traffic {
	__u64 packets;
	__u64 bytes;
};

/* A connection tracking entry. */
struct flow {
	struct bpf_timer timer;
	/* The cached delivery of the port's packets. Valid while `delivery_epoch` is current. */
	struct delivery delivery;
	/* The epoch in which the rules last allowed the flow. */
	__u32 rule_epoch;
	__u32 delivery_epoch;
	/* The times of the first and the latest packet. */
	__u32 first_tick;
	__u32 last_tick;
	/* The source MAC address that port security checked when the delivery was cached. */
	struct mac mac;
	/* The `service` of the first packet, on which rules match. */
	__be16 service;
	/* A mask of `enum flow_flag`. */
	__u8 flags;
	__u8 is_recorded;
	/* A mask of `enum charge`, and the charged account. Flows of older programs have zeros here. */
	__u8 charges;
	/* The kernel gave it no timer; see `expiry.h`. */
	__u8 is_untimed;
	__u32 account;
	/* The start time on the monotonic clock. */
	__u64 began_ns;
	/* Traffic sent and received by the port. */
	struct traffic sent;
	struct traffic received;
	/* The rule that allows the flow; 0 if no rule was evaluated. */
	struct number rule;
};

enum event { BEGAN, ENDED, REFUSED };

/* A flow log record. */
struct record {
	/* For REFUSED, the key of the first dropped packet. */
	struct flow_key key;
	__u8 event;
	/* For REFUSED, an `enum reason`. */
	__u8 reason;
	/* The port initiated the flow, or sent the dropped packets. */
	__u8 is_sent;
	__u8 zero;
	struct number rule;
	/* The times of the flow's start and of the event, on the monotonic clock. */
	__u64 began_ns;
	__u64 at_ns;
	/* For REFUSED, the dropped traffic. */
	struct traffic sent;
	struct traffic received;
};

/* Groups a port's dropped packets for the flow log. It omits the source port, which varies in a flood. */
struct refusal_key {
	struct address remote;
	__u32 interface;
	__be16 service;
	__u8 protocol;
	__u8 reason;
	__u8 is_sent;
	__u8 zero[3];
};

/* A counter of dropped packets. */
struct refusal {
	struct bpf_timer timer;
	/* The traffic dropped since the last record. */
	struct traffic traffic;
	/* The key of the first dropped packet. */
	struct flow_key first;
	/* The kernel gave it no timer; see `expiry.h`. */
	__u8 is_untimed;
	__u8 zero[3];
};

/* The number of entries without a timer in each table. */
struct untimed {
	__u32 flows;
	__u32 refusals;
	/* Set while `prismnet_expire` runs. */
	__u32 is_expiring;
};

/* The kind of a step in a test run. */
enum decision {
	/* The sender is a port of the network, and may send from its address. */
	SENDER,
	/* The destination was found in the network. */
	RECEIVER,
	/* The packet belongs to an existing flow. */
	KNOWN_FLOW,
	/* The sender's egress rules allow the packet. */
	LET_OUT,
	/* The receiver's ingress rules allow the packet. */
	LET_IN,
	DECISIONS,
};

struct step {
	__u32 decision;
	__u32 network;
	struct number rule;
	struct address from;
	struct address to;
};

#define STEPS_MAX 8

struct steps {
	__u32 count;
	__u32 zero;
	struct step steps[STEPS_MAX];
};

/* The skb mark of a simulated frame. It has no effect on a real packet; see `is_test_run`. */
#define TEST_RUN_MARK 0x504e5452
/* The skb mark of a frame that the slow path has reinjected. */
#define REINJECTED_MARK 0x504e5249

/*
 * The size of a block of SNAT ports. One node allocates each block, so the node at which a reply arrives
 * can tell from the destination port which node has the mapping.
 */
#define BLOCK_PORTS 64

/* A block of SNAT ports that another node owns. */
struct block {
	/* The owner's tunnel address. */
	struct address node;
	/* The local block to allocate from instead; 0 if this node has none. */
	__u32 fallback;
};

/* The key of the reverse mapping, from a fixed IP to its floating IP in an external network. */
struct float_key {
	__u32 external_network;
	__u32 network;
	struct address address;
};

/* The interface of an external network. */
struct uplink {
	__u32 network;
	struct mac mac;
	/* The interface has an IPv4 address. */
	__u8 has_ipv4;
	/* PrismNET made this VLAN interface for guests, so the node only resolves neighbours there. */
	__u8 is_private;
};

/* A forwarded port of the node. */
struct forward_key {
	__be16 port;
	__u8 protocol;
	__u8 zero;
};

/* The guest's network, address and port. */
struct forward {
	__u32 network;
	__be32 address;
	__be16 port;
	__u8 zero[2];
};

/* The key of the reverse mapping, from a guest's port to the node's. */
struct forward_target {
	__u32 network;
	__be32 address;
	__be16 port;
	__u8 protocol;
	__u8 zero;
};

/* The slot in which a first fragment is tracked. */
struct fragment_key {
	/* The origin: a local port's interface, or the network of a packet from the overlay or an uplink. */
	__u32 interface;
	__u32 network;
	/* See `fragment_slot`. A first fragment overwrites an earlier one in the same slot. */
	__u32 slot;
};

/* The identity and transport header of a first fragment. Later fragments have no transport header. */
struct fragment {
	struct address from;
	struct address to;
	__u32 id;
	__be16 local_port;
	__be16 remote_port;
	__be16 service;
	__u8 protocol;
	__u8 kind;
};

/* Identifies a client of the guest services by the fields that their replies carry. */
struct service_client_key {
	__u32 interface;
	__be16 port;
	__u8 protocol;
	__u8 is_ipv6;
};

/* Drop reasons, with the names and order of `prismnet_fabric::REASONS`. `Reason` there describes each. */
enum reason {
	TAGGED,
	MALFORMED,
	NO_IP,
	NO_PORT,
	SPOOFED_MAC,
	SPOOFED_ADDRESS,
	SPOOFED_NEIGHBOR,
	IMPOSTOR,
	MULTICAST,
	NO_RECEIVER,
	REFUSED_OUT,
	REFUSED_IN,
	TOO_LARGE,
	HOPS_EXCEEDED,
	TOO_MANY_FLOWS,
	LOST_FRAGMENT,
	UNRELATED_ERROR,
	STRANGER,
	FAILED,
	REASONS,
};

/* The final action on a frame. `set_disposition` stores it in the skb's control block. */
enum disposition {
	DROPPED = 1,
	/* Discarded without counting a drop reason. */
	IGNORED,
	/* Answered by the program itself. */
	ANSWERED,
	/* Delivered to a local port. */
	DELIVERED,
	/* Tunnelled to another node. */
	CARRIED,
	/* Passed to the guest services or the slow path. */
	SERVED,
	/* Sent out of the cloud. */
	RELEASED,
};
