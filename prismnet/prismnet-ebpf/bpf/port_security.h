/* SPDX-License-Identifier: Apache-2.0 */
/* Anti-spoofing: the source addresses that a port may use in packets, and claim in ARP and NDP. */
#pragma once

#include "maps.h"
#include "packet.h"
#include "routes.h"
#include "rules.h"

static __always_inline bool has_port_security(const struct port *port)
{
	return !is_none(&port->set);
}

/* Whether one of the port's additional addresses or allowed address pairs covers `mac` and `address`. */
static __always_inline bool is_allowed_source(__u32 interface, const struct mac *mac,
					      const struct address *address, bool is_ipv6)
{
	struct source_key key = {
		.prefix_bits = 8 * (sizeof(key) - sizeof(key.prefix_bits)),
		.interface = interface,
		.mac = *mac,
		.is_ipv6 = is_ipv6,
		.address = *address,
	};
	return bpf_map_lookup_elem(&sources, &key);
}

/* Whether port security allows this pair of source MAC and IP address. */
static __noinline bool may_use(const struct port *port, __u32 interface, const struct mac *mac,
			       const struct address *address, bool is_ipv6)
{
	/* In `sources`, zero stands for the port's own MAC address. */
	const struct mac own_mac = {};
	if (mac_equal(&port->mac, mac) && (address_equal(address, is_ipv6 ? &port->ipv6 : &port->ipv4) ||
					   is_allowed_source(interface, &own_mac, address, is_ipv6)))
		return true;
	return is_allowed_source(interface, mac, address, is_ipv6);
}

/*
 * Whether the port may use this source IP address. IPv6 link-local addresses are always allowed: guests
 * assign them themselves, and such packets never reach another port.
 */
static __always_inline bool may_send(const struct port *port, __u32 interface, const struct mac *mac,
				     const struct address *address, bool is_ipv6)
{
	return !has_port_security(port) || (is_ipv6 && is_link_local(address, true)) ||
	       may_use(port, interface, mac, address, is_ipv6);
}

/* Whether the port may use this source MAC address: its own, or one that is paired with `address`. */
static __always_inline bool may_use_mac(const struct port *port, __u32 interface, const struct mac *mac,
					const struct address *address, bool is_ipv6)
{
	return !has_port_security(port) || mac_equal(&port->mac, mac) ||
	       may_use(port, interface, mac, address, is_ipv6);
}

/*
 * Whether the port may claim `address` at `claimed_mac` in ARP or NDP, in a frame whose source is `mac`. A
 * guest that has no address yet uses the unspecified one.
 */
static __always_inline bool may_claim(const struct port *port, __u32 interface, const struct mac *mac,
				      const struct mac *claimed_mac, const struct address *address,
				      bool is_ipv6)
{
	bool is_unspecified = is_ipv6 ? is_zero(address) : !address->words[3];
	return !has_port_security(port) ||
	       (mac_equal(claimed_mac, mac) &&
		(is_unspecified || may_send(port, interface, mac, address, is_ipv6)));
}
