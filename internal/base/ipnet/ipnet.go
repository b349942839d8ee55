// Package ipnet brings the addresses of clients, and the networks that operators write, into one
// form, in which they can be compared. In that form an IPv4 address is never mapped to IPv6, and no
// address has a zone. All networks are parsed and matched here.
package ipnet

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// OutsideError is the cause of a refused login, for the log. The client gets the same answer as for
// a wrong password, so that nobody can try passwords from another network.
type OutsideError struct{ User string }

func (e *OutsideError) Error() string {
	return fmt.Sprintf("its address is in none of the networks of its user %.256q", e.User)
}

// Of returns the IP address of a connection's end, or an invalid Addr if it has none.
func Of(a net.Addr) netip.Addr {
	if a == nil {
		return netip.Addr{}
	}
	if t, ok := a.(*net.TCPAddr); ok {
		return t.AddrPort().Addr().Unmap().WithZone("")
	}
	return OfText(a.String())
}

// OfText is Of for an address such as "192.0.2.7:1883".
func OfText(address string) netip.Addr {
	p, err := netip.ParseAddrPort(address)
	if err != nil {
		return netip.Addr{}
	}
	return p.Addr().Unmap().WithZone("")
}

// Normal clears the bits after the prefix, and converts an IPv4-mapped IPv6 prefix to IPv4.
func Normal(p netip.Prefix) netip.Prefix {
	if p.Addr().Is4In6() && p.Bits() >= 96 {
		p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
	}
	return p.Masked()
}

// Parse parses a network, or a single address.
func Parse(text string) (netip.Prefix, error) {
	if ip, err := netip.ParseAddr(text); err == nil {
		ip = ip.Unmap().WithZone("")
		return netip.PrefixFrom(ip, ip.BitLen()), nil
	}
	prefix, err := netip.ParsePrefix(text)
	if err != nil {
		return prefix, fmt.Errorf("%.100q is neither an IP address, without a port, nor a network "+
			"such as 192.0.2.0/24", text)
	}
	return Normal(prefix), nil
}

// Set is a list of networks.
type Set []netip.Prefix

// ParseSet parses networks and single addresses.
func ParseSet(texts []string) (Set, error) {
	var set Set
	for _, text := range texts {
		network, err := Parse(text)
		if err != nil {
			return nil, err
		}
		set = append(set, network)
	}
	return set, nil
}

// Contains reports whether one of the networks contains an address.
func (s Set) Contains(ip netip.Addr) bool {
	return slices.ContainsFunc(s, func(network netip.Prefix) bool { return Contains(network, ip) })
}

// Contains reports whether a network contains an address. Both may have any form.
func Contains(network netip.Prefix, ip netip.Addr) bool {
	return Normal(network).Contains(ip.Unmap().WithZone(""))
}

// IsLoopback reports whether a host, with or without a port, is localhost or a loopback address.
func IsLoopback(address string) bool {
	if host, _, err := net.SplitHostPort(address); err == nil {
		address = host
	}
	ip, err := netip.ParseAddr(strings.Trim(address, "[]"))
	return address == "localhost" || err == nil && ip.IsLoopback()
}

// IsProxied reports whether a request has a header that HTTP proxies add.
func IsProxied(h http.Header) bool {
	return h.Get("Forwarded")+h.Get("X-Forwarded-For")+h.Get("X-Real-Ip") != ""
}
