package program

import (
	"net"
	"net/netip"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/server/config"
)

// checkSockets returns an error if the program would need one socket twice. It opens none.
func checkSockets(l *config.Loaded, all []place) error {
	var ports []Port
	for _, p := range all {
		port := p.port()
		if p.optional && collision(ports, port) != nil {
			continue // the program starts without it
		}
		ports = append(ports, port)
	}
	if l.Given("mqtt.http") && l.MQTT.HTTP != "" {
		ports = append(ports, Port{Flag: l.GivenBy("mqtt.http"), Address: l.MQTT.HTTP})
	}
	if l.IsNode {
		ports = append(ports, nodePorts(&l.Cluster)...)
	}
	return checkCollisions(ports)
}

// checkCollisions returns an error for the first port that collides with an earlier one. It
// compares only ports that have the same number, and the same host or one for all addresses.
func checkCollisions(ports []Port) error {
	byNumber, byHost := make(map[string][]Port), make(map[[2]string][]Port)
	for _, p := range ports {
		b := bindingOf(p.Network, p.Address)
		if p.Network == "unix" {
			b = binding{port: filepath.Clean(p.Address)}
		}
		if b.port == "" {
			continue
		}
		at := [2]string{b.port, b.host}
		others := byNumber[b.port]
		if b.host != "" {
			others = slices.Concat(byHost[[2]string{b.port, ""}], byHost[at])
		}
		if err := collision(others, p); err != nil {
			return err
		}
		byNumber[b.port] = append(byNumber[b.port], p)
		byHost[at] = append(byHost[at], p)
	}
	return nil
}

// collision returns an error if p cannot be opened while the others are open.
func collision(others []Port, p Port) error {
	for _, other := range others {
		switch {
		case !p.collides(other):
		case other.Address == p.Address:
			return config.Usagef("%s and %s are both %s; give each an address of its own",
				other.Flag, p.Flag, p.Address)
		default:
			return config.Usagef("%s has %s, which collides with %s of %s; give each an address "+
				"of its own", other.Flag, other.Address, p.Address, p.Flag)
		}
	}
	return nil
}

func (p Port) isTCP() bool { return p.Network != "udp" && p.Network != "unix" }
func (p Port) isUDP() bool { return p.Network == "udp" || p.UDP }

func (p Port) collides(other Port) bool {
	if p.Network == "unix" || other.Network == "unix" {
		return p.Network == other.Network &&
			filepath.Clean(p.Address) == filepath.Clean(other.Address)
	}
	a, b := bindingOf(p.Network, p.Address), bindingOf(other.Network, other.Address)
	switch {
	case a.port == "" || a.port != b.port:
	case p.isTCP() && other.isTCP(), p.isUDP() && other.isUDP():
		// Other systems allow a single address beside all addresses.
		return (a.v4 && b.v4 || a.v6 && b.v6) &&
			(a.host == b.host || runtime.GOOS == "linux" && (a.host == "" || b.host == ""))
	}
	return false
}

// binding says which addresses a socket listens on.
type binding struct {
	host   string // "" for all addresses
	port   string // "" for any free port
	v4, v6 bool
}

// bindingOf does not look up names, other than localhost.
func bindingOf(network, address string) binding {
	host, port, _ := net.SplitHostPort(address)
	b := binding{
		host: strings.ToLower(host), port: strings.TrimLeft(port, "0"),
		v4: network != "tcp6", v6: network != "tcp4",
	}
	switch {
	case b.host == "localhost" && b.v4:
		b.host = Loopback
	case b.host == "localhost":
		b.host = "::1"
	}
	switch ip, err := netip.ParseAddr(b.host); {
	case err != nil:
	case ip.IsUnspecified(): // Go opens both families for it
		b.host = ""
	default:
		ip = ip.Unmap()
		b.host = ip.String()
		b.v4 = ip.Is4()
		b.v6 = ip.Is6()
	}
	return b
}
