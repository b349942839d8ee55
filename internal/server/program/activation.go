package program

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"

	"github.com/coreos/go-systemd/v22/activation"

	"github.com/shoalmq/shoal/internal/server/config"
)

// systemdSockets has the sockets that systemd has opened for the program.
type systemdSockets struct {
	// listed has those whose address a listener of the configuration has. That listener uses the
	// socket instead of opening one, and keeps all its settings.
	listed []net.Listener
	// others are listeners for plain MQTT, which ask the sources in mqtt.sources.
	others []net.Listener
}

// inheritSockets takes the sockets of systemd. It returns an error if one of them would keep a
// listener of the configuration from opening.
func inheritSockets(l *config.Loaded) (s systemdSockets, err error) {
	sockets, err := activation.Listeners()
	if err != nil {
		return s, err
	}
	// A socket for datagrams is nil.
	sockets = slices.DeleteFunc(sockets, func(l net.Listener) bool { return l == nil })
	all, err := places(l, len(sockets) > 0)
	if err != nil {
		return s, err
	}
	for _, socket := range sockets {
		if slices.ContainsFunc(all, func(p place) bool { return p.hasAddressOf(socket) }) {
			s.listed = append(s.listed, socket)
			continue
		}
		for _, p := range all {
			if p.port().collides(portOf(socket)) {
				return s, config.Usagef("%s has %s, which collides with the socket %s of systemd; "+
					"write the same address in ListenStream, or choose another port",
					p.givenBy, p.port().Address, socket.Addr())
			}
		}
		s.others = append(s.others, socket)
	}
	return s, nil
}

// exist reports whether systemd has opened any socket. The default listeners then stay closed.
func (s systemdSockets) exist() bool { return len(s.listed)+len(s.others) > 0 }

// of returns the socket for a listener, or nil.
func (s systemdSockets) of(p place) net.Listener {
	if i := slices.IndexFunc(s.listed, p.hasAddressOf); i >= 0 {
		return s.listed[i]
	}
	return nil
}

func (p place) hasAddressOf(socket net.Listener) bool {
	own, other := p.port(), portOf(socket)
	if own.Network == "unix" || other.Network == "unix" {
		return own.Network == other.Network && filepath.Clean(own.Address) == other.Address
	}
	a, b := bindingOf(own.Network, own.Address), bindingOf(other.Network, other.Address)
	return own.isTCP() && a.host == b.host && a.port == b.port
}

func portOf(socket net.Listener) Port {
	return Port{Network: socket.Addr().Network(), Address: socket.Addr().String()}
}

// duplicate returns a second listener on the same socket. A reload may close that one, and a later
// reload still finds the socket.
func duplicate(socket net.Listener) (net.Listener, error) {
	withFile, ok := socket.(interface{ File() (*os.File, error) })
	if !ok {
		return nil, errors.New("the socket of systemd is neither a TCP nor a Unix socket")
	}
	file, err := withFile.File()
	if err != nil {
		return nil, err
	}
	l, err := net.FileListener(file)
	return l, errors.Join(err, file.Close())
}
