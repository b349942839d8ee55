package program

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
)

// Loopback is the address at which programs on this machine reach each other.
const Loopback = "127.0.0.1"

// Port is an address on which the program will listen.
type Port struct {
	Flag    string // the flag that sets the address, such as "-tcp", or another hint for messages
	Address string
	Network string // as for net.Listen, or udp; default tcp
	UDP     bool   // the program listens on UDP as well as on TCP
}

// checkPorts returns an error if the program cannot listen on one of the ports, or if two of them
// are the same. It is called before anything is started or written, and its errors name the flag to
// change.
func checkPorts(ctx context.Context, ports []Port) error {
	if err := checkCollisions(ports); err != nil {
		return err
	}
	for _, p := range ports {
		if err := tryListen(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

func tryListen(ctx context.Context, p Port) error {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, cmp.Or(p.Network, "tcp"), p.Address)
	if err == nil {
		err = l.Close()
	}
	if err == nil && p.UDP {
		var pc net.PacketConn
		pc, err = lc.ListenPacket(ctx, "udp", p.Address)
		if err == nil {
			err = pc.Close()
		}
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%s is already in use by another program: stop it, or choose another "+
			"address (%s)", p.Address, p.Flag)
	}
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		err = op.Err
	}
	return fmt.Errorf("cannot listen on %s (%s): %w", p.Address, p.Flag, err)
}
