/* SPDX-License-Identifier: Apache-2.0 */
/* The maps of LAN networks. `src/lans.rs` encodes the same layouts. */
#pragma once

#include "maps.h"

/* The number of a LAN network's ports on one node. It bounds the loop that floods a frame. */
#define LAN_PORTS_MAX 512
#define LAN_ENTRIES_MAX (1 << 14)
/* Slot 0 is for a port's IPv4 address, and the others are for IPv6. */
#define LEASE_SLOTS 8
/* The skb mark of a frame that a LAN program has redirected. */
#define LAN_MARK 0x504e4c41

struct lan_key {
	__u32 interface;
	/* 0 for untagged frames. */
	__u32 vlan;
};

enum lan_link {
	/* A card, bond or VLAN interface, which the node's own stack may use too. */
	LINK_SHARED,
	/* Our end of a veth pair to a bridge. It passes nothing to the node. */
	LINK_PATCH,
	/* That bridge's own interface, where only the node's side is guarded. */
	LINK_BRIDGE,
};

/* A LAN network at one of the node's interfaces. */
struct lan {
	__u32 network;
	/* The head of the list of local ports; 0 if there is none. */
	__u32 first_port;
	struct mac mac;
	/* An `enum lan_link`. */
	__u8 link;
	/* The access policy does not protect this node, so it gets all of the guests' frames. */
	__u8 is_node_open;
};

struct lan_port {
	struct lan_key uplink;
	/* The network's next local port, which has a higher index; 0 at the end. */
	__u32 next;
	/* The guest may serve DHCP and advertise itself as a router. */
	__u32 may_serve;
};

struct station_key {
	__u32 network;
	struct mac mac;
	__u8 zero[2];
};

/* The device that last used an IPv6 address in neighbour discovery. */
struct neighbor {
	__u32 tick;
	struct mac mac;
	__u8 zero[2];
};

/* An address that a guest got from the LAN. */
struct lease {
	struct address address;
	/* The tick from which user space no longer publishes the address. */
	__u32 expiry;
};

struct leases {
	struct lease slots[LEASE_SLOTS];
};

struct sighting {
	struct address address;
	__u32 tick;
};

/* The events from which user space decides on a port's addresses. The arrays are indexed by `is_ipv6`. */
struct evidence {
	/* The latest address from a DHCP server. An IPv4 address is here only if another port had it. */
	struct lease acknowledged[2];
	/* The latest address that the guest showed in ARP or neighbour discovery, but may not use. */
	struct sighting refused[2];
	/* The latest address that the guest showed in ARP, and may use. */
	struct sighting latest;
	/* The guest's leased IPv4 address, if the server has given it to another device since. */
	struct sighting reassigned;
};

TABLE(lans, BPF_MAP_TYPE_HASH, NETWORKS_MAX, struct lan_key, struct lan);
TABLE(lan_ports, BPF_MAP_TYPE_HASH, PORTS_MAX, __u32, struct lan_port);
/* The MAC addresses of all guests. The value is the interface of a local port's own address, or else 0. */
TABLE(lan_macs, BPF_MAP_TYPE_HASH, LAN_ENTRIES_MAX, struct station_key, __u32);
/* The addresses that the cloud has on physical networks: those of nodes, load balancers and routers. */
TABLE(lan_reserved, BPF_MAP_TYPE_HASH, LAN_ENTRIES_MAX, struct address, __u8);
/* User space creates and deletes a port's rows, and the program updates them. */
TABLE(leases, BPF_MAP_TYPE_HASH, PORTS_MAX, __u32, struct leases);
TABLE(lan_evidence, BPF_MAP_TYPE_HASH, PORTS_MAX, __u32, struct evidence);

/* The tick at which a guest last used an IPv4 address. The key has its interface in place of the network. */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, LAN_ENTRIES_MAX);
	__type(key, struct endpoint_key);
	__type(value, __u32);
} lan_uses SEC(".maps");

/*
 * The local ports behind which other MAC addresses than their own were seen. The value is 0 for a device on
 * top of the node's interface, such as a container's macvlan.
 */
struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 1 << 12);
	__type(key, struct station_key);
	__type(value, __u32);
} lan_stations SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_LRU_HASH);
	__uint(max_entries, 1 << 14);
	__type(key, struct endpoint_key);
	__type(value, struct neighbor);
} lan_neighbors SEC(".maps");
