/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The addresses that a guest on a LAN may use.
 *
 * It gets an IPv4 address from a DHCP acknowledgement, and IPv6 addresses by being their first user
 * (RFC 6620). The program learns both itself, so that guests need neither the process nor the database.
 */
#pragma once

#include "flows.h"
#include "lan_maps.h"
#include "port_security.h"
#include "services.h"

/* How long an address stays published after its last use, in ticks. */
#define IPV4_IDLE_TICKS 3600
#define IPV6_IDLE_TICKS (24 * 3600)
/* How long a neighbour keeps its address. Routers advertise at least every 600 s by default (RFC 4861). */
#define NEIGHBOR_TICKS 900

/* The offsets of `yiaddr`, `chaddr` and the options in a DHCP message (RFC 2131 §2). */
#define DHCP_ADDRESS_OFFSET 16
#define DHCP_MAC_OFFSET 28
#define DHCP_OPTIONS_OFFSET 240
#define DHCP_OPTIONS_MAX 32
#define DHCP_PAD 0
#define DHCP_LEASE_TIME 51
#define DHCP_MESSAGE_TYPE 53
#define DHCP_END 255
#define DHCP_ACK 5

static __always_inline bool is_reserved(const struct address *address)
{
	return bpf_map_lookup_elem(&lan_reserved, address);
}

/* Whether a port other than the local one at `interface` has published the address. */
static __always_inline bool is_held_by_other(const struct endpoint_key *key, __u32 interface)
{
	const struct endpoint *endpoint = bpf_map_lookup_elem(&endpoints, key);
	return endpoint && endpoint->interface != interface;
}

static __noinline void note_neighbor(__u32 network, const struct address *address, const struct mac *mac)
{
	struct endpoint_key key = {network, *address};
	struct neighbor neighbor = {.tick = current_tick(), .mac = *mac};
	if (!is_zero(address))
		bpf_map_update_elem(&lan_neighbors, &key, &neighbor, BPF_ANY);
}

/* Returns the IPv6 slot that has the address, or else the one that expires first. */
static __noinline __u32 select_slot(const struct leases *held, const struct address *address)
{
	__u32 oldest = 1;
	__u32 oldest_expiry = -1;
	for (__u32 slot = 1; slot < LEASE_SLOTS; slot++) {
		if (address_equal(&held->slots[slot].address, address))
			return slot;
		if (held->slots[slot].expiry < oldest_expiry) {
			oldest = slot;
			oldest_expiry = held->slots[slot].expiry;
		}
	}
	return oldest;
}

/* Whether the guest has an address from the LAN, or can take it. Postpones the address's expiry. */
static __noinline bool use_lease(const struct port *port, __u32 interface, const struct address *address,
				 bool is_ipv6)
{
	struct leases *held = bpf_map_lookup_elem(&leases, &interface);
	struct endpoint_key key = {port->network, *address};
	__u32 tick = current_tick();
	if (!held || is_held_by_other(&key, interface))
		return false;
	if (!is_ipv6) {
		if (!address_equal(&held->slots[0].address, address))
			return false;
		if (held->slots[0].expiry < tick + IPV4_IDLE_TICKS)
			held->slots[0].expiry = tick + IPV4_IDLE_TICKS;
		return true;
	}
	/* This excludes the unspecified address and those that embed an IPv4 address. */
	if (!address->words[0] || is_multicast_or_broadcast(address, true))
		return false;
	__u32 slot = select_slot(held, address);
	if (slot >= LEASE_SLOTS)
		return false;
	struct lease *lease = &held->slots[slot];
	bool is_known = address_equal(&lease->address, address);
	const struct neighbor *user = bpf_map_lookup_elem(&lan_neighbors, &key);
	if (user && tick - user->tick < NEIGHBOR_TICKS && !mac_equal(&user->mac, &port->mac)) {
		if (is_known)
			*lease = (struct lease){};
		return false;
	}
	if (!is_known) {
		/* A guest that keeps changing its address must not evict other neighbours. */
		key.address = lease->address;
		user = bpf_map_lookup_elem(&lan_neighbors, &key);
		if (user && mac_equal(&user->mac, &port->mac))
			bpf_map_delete_elem(&lan_neighbors, &key);
		lease->address = *address;
	}
	lease->expiry = tick + IPV6_IDLE_TICKS;
	note_neighbor(port->network, address, &port->mac);
	return true;
}

/* Whether a guest may use this pair of source MAC and IP address. No port may use one of the cloud's. */
static __noinline bool may_use_on_lan(const struct port *port, __u32 interface, const struct mac *mac,
				      const struct address *address, bool is_ipv6)
{
	if (is_reserved(address))
		return false;
	if (mac_equal(&port->mac, mac) && use_lease(port, interface, address, is_ipv6))
		return true;
	return !has_port_security(port) || may_use(port, interface, mac, address, is_ipv6);
}

/* Whether the DHCP message at `offset` is about the port's own MAC address. */
static __always_inline bool is_own_dhcp(struct __sk_buff *ctx, __u32 offset, const struct port *port)
{
	struct mac client __attribute__((aligned(2)));
	return !bpf_skb_load_bytes(ctx, offset + DHCP_MAC_OFFSET, &client, sizeof(client)) &&
	       mac_equal(&port->mac, &client);
}

/* The state of `read_dhcp_option`. */
struct dhcp_reader {
	struct __sk_buff *ctx;
	__u32 offset;
	__u32 lease_s;
	__u32 type;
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
	reader->offset += head[0] == DHCP_PAD ? 1 : 2 + head[1];
	return 0;
}

/* Gives the port the address in a DHCP acknowledgement that it receives. */
static __noinline void learn_lease(struct __sk_buff *ctx, __u32 offset, const struct port *port)
{
	__u32 interface = ctx->ifindex;
	struct dhcp_reader reader = {.ctx = ctx, .offset = offset + DHCP_OPTIONS_OFFSET};
	struct endpoint_key key = {port->network, from_ipv4(0)};
	struct leases *held = bpf_map_lookup_elem(&leases, &interface);
	if (!held || !is_own_dhcp(ctx, offset, port) ||
	    bpf_skb_load_bytes(ctx, offset + DHCP_ADDRESS_OFFSET, &key.address.words[3], sizeof(__be32)))
		return;
	bpf_loop(DHCP_OPTIONS_MAX, read_dhcp_option, &reader, 0);
	/* The reply to DHCPINFORM has no address. A forged client identifier gets another guest's. */
	if (reader.type != DHCP_ACK || !key.address.words[3] || is_reserved(&key.address) ||
	    is_held_by_other(&key, interface))
		return;
	held->slots[0].address = key.address;
	/* The mask keeps an infinite lease from overflowing. */
	held->slots[0].expiry = current_tick() + (reader.lease_s & 0x3fffffff) + 1;
}
