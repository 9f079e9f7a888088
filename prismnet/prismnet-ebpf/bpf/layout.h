/* SPDX-License-Identifier: Apache-2.0 */
/*
 * What the program and the process that loads it have in common. `src/layout.rs` says the same in Rust; a test compares names and sizes.
 *
 * The maps outlive the process, and the next one goes on with them. So whoever changes anything here also changes FORMAT in `src/layout.rs`:
 * the new process then begins with maps of its own.
 */
#pragma once

#include <linux/bpf.h>
#include <linux/types.h>

#define FLOWS_MAX (1 << 21)
/* What one port may have of them at most, and however many others have: the last quarter of the table is for those that have fewer. */
#define FLOWS_OF_PORT_MAX (1 << 16)
#define FLOWS_OF_PORT_MIN (1 << 8)
#define FLOWS_SHARED (FLOWS_MAX / 4 * 3)
#define FRAGMENTS_MAX (1 << 16)
/* Of one port here, or of one sender elsewhere. */
#define FRAGMENTS_OF_PORT 64
#define FRAGMENTS_OF_SENDER 8
/* Of each network, senders elsewhere have so many shares. */
#define SENDERS 128
#define ASKERS_MAX (1 << 14)
/* Of records that nobody has read yet: some 150,000 of them. */
#define RECORDS_BYTES (1 << 24)
/* Kinds of refusals that are counted at a time: of all ports, and of one. What else a port has is of one kind more. */
#define REFUSALS_MAX (1 << 16)
#define REFUSALS_OF_PORT 64
/* Of rows. Only hash tables take memory ahead: 16 bytes for each. */
#define RULES_MAX (1 << 20)
#define PEERS_MAX (1 << 18)
#define ROUTES_MAX (1 << 18)
#define ENDPOINTS_MAX (1 << 18)
#define NETWORKS_MAX (1 << 14)
#define PORTS_MAX (1 << 14)
#define MACHINES_MAX (1 << 14)
#define BLOCKS_MAX (1 << 10)
#define UPLINKS_MAX (1 << 10)
#define CLOSED_MAX (1 << 20)

/* Numbers that no project's network has, as `prismnet_fabric::reserved` explains them. */
#define NAT_NETWORK 4094
#define NODE_NETWORK 4095
#define NEXT_HOPS (1 << 24)

/* As IPv6 has it; an IPv4 address is ::ffff:a.b.c.d, also in prefixes. */
struct address {
	__be32 words[4];
};

/* Of a set of groups or a list of services. 0: none. Two halves, so that it needs no padding in keys. */
struct number {
	__u32 halves[2];
};

struct mac {
	__u8 bytes[6];
};

/* What the machine itself has. */
struct settings {
	/* Another one after each change of any table. What was decided before is decided anew. */
	__u32 epoch;
	/* Interfaces; 0: there is none. */
	__u32 overlay;
	__u32 services;
};

/* In keys with `bits`, so many of those behind it count. */
struct service_key {
	__u32 bits;
	struct number list;
	__u8 protocol;
	__u8 zero;
	__be16 port;
};

enum direction { INGRESS, EGRESS };

struct remote_key {
	__u32 bits;
	struct number set;
	__u8 direction;
	__u8 is_ipv6;
	__u8 zero[2];
	struct address address;
};

struct peer_key {
	struct number set;
	struct number other;
	__u8 direction;
	__u8 is_ipv6;
	__u8 zero[2];
};

struct network {
	/* 0: all of it is at machines of the cloud. */
	__u32 interface;
	__u16 mtu;
	__u8 zero[2];
};

struct route_key {
	__u32 bits;
	__u32 network;
	__u32 is_ipv6;
	struct address address;
};

enum route_kind { TO_NETWORK, TO_PORT, TO_OUTSIDE };

struct route {
	/* The port's, or the one that senders get outside; zero: none. */
	struct address address;
	__u32 network;
	__u32 kind;
};

struct endpoint_key {
	__u32 network;
	struct address address;
};

enum endpoint_kind { HERE, THERE, GATEWAY, FLOAT };

struct endpoint {
	/* Of the machine, or the one that a floating IP stands for. */
	struct address address;
	struct number set;
	__u32 interface;
	/* Of whoever has the floating IP. */
	__u32 network;
	struct mac mac;
	__u8 kind;
	__u8 is_namespace;
};

struct source_key {
	__u32 bits;
	__u32 interface;
	/* Zero: the port's own. */
	struct mac mac;
	__u8 is_ipv6;
	__u8 zero;
	struct address address;
};

struct port {
	/* Zero: it has none of that family. */
	struct address ipv4, ipv6;
	struct number set;
	__u32 network;
	struct mac mac;
	/* Nobody writes down what it sends and gets. */
	__u8 is_unrecorded;
	__u8 zero;
};

enum port_kind { GUEST_PORT, HOST_PORT, VIP_PORT };

/* The limits of a port and of its project. `src/isolation.rs` writes it. */
struct policy {
	/* The set of rules that open closed destinations. */
	struct number exceptions;
	__u32 account;
	__u32 kind;
	__u32 flows_max;
	/* Entries in the host's connection table: for the project, and for all projects together. */
	__u32 host_flows_max, host_flows_shared;
	__u32 service_packets_per_s;
	/* 0: unlimited. */
	__u32 bandwidth_mbps;
};

enum charge { FLOW_TABLE = 1, HOST_TABLE = 2 };

/* A project's usage on this node. */
struct account {
	__s64 flows, host_flows;
	__u64 service_packets;
	__u64 flow_drops, host_flow_drops, service_drops, bandwidth_drops;
	/* The state of the rate limit for service packets. */
	__u64 service_due_ns;
	/* More than half of a budget is in use, so idle flows expire sooner. */
	__u64 is_busy;
};

/* The state of a port's bandwidth limit. */
struct meter {
	__u64 sent_due_ns, received_due_ns;
};

/* In place of a network in the keys of `closed`. */
enum scope { EVERY_PATH, THROUGH_NODE };

/* A flow as a port sees it, whichever way a packet goes. */
struct flow_key {
	struct address local, remote;
	__u32 interface;
	__be16 local_port, remote_port;
	__u8 protocol;
	__u8 zero[3];
};

/* Where packets of a port go. */
struct way {
	/* Of the machine where the receiver is; outside, of the router that is next, or zero. */
	struct address next;
	/* By which both ends are known where packets arrive. */
	struct address from, to;
	/* Where they leave this machine: at the receiver, or outside; else 0. */
	__u32 interface;
	/* The receiver's. */
	__u32 network;
	struct mac mac;
	__u16 mtu;
	/* What a port becomes that stands for others, too: the sender's on the way out, and the receiver's on the way back. */
	__be16 port;
	/* It is another network than the sender's. */
	__u8 is_routed;
	__u8 is_namespace;
	/* It leaves the cloud. */
	__u8 is_outside;
	/* The addresses or the port are not those that the sender has written. */
	__u8 is_translated;
	/* The sender has chosen the receiver as its next hop. */
	__u8 is_next_hop;
	/* The destination is closed, so the way is not cached and each packet must be a reply. */
	__u8 is_reply_only;
	/* The external network in which `from` is the address of other ports, too; 0: it is nobody else's. */
	__u32 shared_in;
};

enum flow_seen {
	/* The port has begun it. */
	BEGAN_HERE = 1,
	/* Whoever did not begin it has sent something as well. */
	ANSWERED = 2,
	/* Of TCP: who has ended the connection. */
	PORT_ENDED = 4,
	OTHER_ENDED = 8,
	RESET = 16,
	/* Whoever began it has gone on after that. So his address is his own, and not invented for a flood of connections. */
	CONFIRMED = 32,
	/* Its first packet arrived at an uplink of this node, so no guest has forged it. */
	FROM_UPLINK = 64,
	/* The port has sent the latest RST. */
	PORT_RESET = 128,
};

struct traffic {
	__u64 packets, bytes;
};

struct flow {
	struct bpf_timer timer;
	/* Where the port's packets go, if `way_epoch` is the present one. */
	struct way way;
	/* When the rules last allowed it. */
	__u32 epoch;
	__u32 way_epoch;
	/* When it began, and when its last packet was seen. */
	__u32 began, tick;
	/* The port's own, from which it sends. */
	struct mac mac;
	/* What rules know it by: where its first packet went. */
	__be16 service;
	__u8 seen;
	__u8 is_recorded;
	/* A mask of `enum charge`, and the account that pays. Flows of older programs have zeros here. */
	__u8 charges;
	__u8 zero;
	__u32 account;
	/* When it began, since the machine did. */
	__u64 began_ns;
	/* What the port has sent and got. */
	struct traffic sent, received;
	/* The rule that allows it; 0: none was asked. */
	struct number rule;
};

enum event { BEGAN, ENDED, REFUSED };

/* What the process writes down. */
struct record {
	/* Of packets that were refused, those of the first one. */
	struct flow_key key;
	__u8 event;
	/* Of refusals. */
	__u8 reason;
	/* The port has begun it, or has sent what was refused. */
	__u8 is_sent;
	__u8 zero;
	struct number rule;
	/* Since the machine began: the flow, and what is told. */
	__u64 began_ns, ns;
	/* Refused packets are here as well. */
	struct traffic sent, received;
};

/* Packets that are refused for the same reason, and differ only in the port that they come from. */
struct refusal_key {
	struct address remote;
	__u32 interface;
	__be16 service;
	__u8 protocol;
	__u8 reason;
	__u8 is_sent;
	__u8 zero[3];
};

struct refusal {
	struct bpf_timer timer;
	/* Since they were last written down. */
	struct traffic traffic;
	/* The flow of the first one. */
	struct flow_key first;
	__u8 zero[4];
};

/* What the program has decided about a packet that only tries the way. */
enum decision {
	/* The sender is a port of the network, and may send from its address. */
	SENDER,
	/* The receiver is in the network, by these addresses. */
	RECEIVER,
	/* The packet belongs to a flow that is there already. */
	KNOWN_FLOW,
	/* The sender's rule, and the receiver's. */
	LET_OUT,
	LET_IN,
	DECISIONS,
};

struct step {
	__u32 decision, network;
	struct number rule;
	struct address from, to;
};

#define STEPS_MAX 8

struct steps {
	__u32 count, zero;
	struct step steps[STEPS_MAX];
};

/* What a frame has as its mark that only tries the way. It counts for test runs alone, and no packet is one. */
#define TRIAL 0x504e5452
/* The mark of a frame that the slow path has sent back. */
#define REINJECTED 0x504e5249

/* So many ports of shared addresses are one block, which one machine gives out. So whichever one an answer comes to knows where it belongs. */
#define BLOCK_PORTS 64

/* Of another machine. */
struct block {
	struct address machine;
	/* One of this machine's own; 0: it has none. */
	__u32 instead;
};

/* A floating IP, by whom it is for. */
struct float_key {
	__u32 external, network;
	struct address address;
};

/* Where an external network is reached. */
struct uplink {
	__u32 network;
	/* That of the interface. */
	struct mac mac;
	/* The interface has an IPv4 address. */
	__u8 has_ipv4;
	__u8 zero;
};

/* Fragments have no ports, but for the first one. */
struct fragment_key {
	/* Where it comes from: a port's interface, or a network between machines. */
	__u32 interface, network;
	/* Whoever sends has only so many, and another first fragment may take the place of an earlier one. */
	__u32 place;
};

/* What the first one has. */
struct fragment {
	/* Which packet it belongs to. */
	struct address from, to;
	__u32 id;
	__be16 local_port, remote_port;
	__be16 service;
	__u8 protocol;
	__u8 content;
};

/* Who has asked the network's services, by what their answers will have. */
struct asker_key {
	__u32 interface;
	__be16 port;
	__u8 protocol;
	__u8 is_ipv6;
};

/* Why packets are dropped: as `prismnet_fabric::REASONS`. */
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

/* What has become of a frame, as test runs are told. Behind it come the reason, the interface or the machine, and the network. */
enum fate {
	DROPPED = 1,
	IGNORED,
	/* The network itself has answered. */
	REPLIED,
	/* To a port here. */
	DELIVERED,
	/* To another machine. */
	CARRIED,
	/* To the network's services. */
	SERVED,
	/* Out of the cloud. */
	RELEASED,
};
