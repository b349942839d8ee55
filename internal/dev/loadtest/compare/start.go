//go:build linux

package compare

import (
	"context"
	"io"
	"net"
	"time"

	"github.com/shoalmq/shoal/internal/testkit/wire"
)

// A Start says which start of a broker is timed.
type Start int

// The broker has either no data, or that of a run before.
const (
	NewStart Start = iota + 1
	Restart
)

// timeStart starts Shoal, and records how long it takes to accept a CONNECT.
func (d *deployment) timeStart(ctx context.Context, program string, cell Cell) error {
	if cell.Start == Restart {
		ports := d.ports
		if err := d.startShoal(ctx, program, cell); err != nil {
			return err
		}
		d.stop()
		d.ports, d.addrs, d.processes = ports, nil, nil
	}
	began := time.Now()
	if _, err := d.runShoal(program, cell); err != nil {
		return err
	}
	err := d.await(ctx, func() bool { return acceptsConnect(ctx, d.addrs[0]) })
	d.startTime = time.Since(began)
	return err
}

func acceptsConnect(ctx context.Context, addr string) bool {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(startTimeout)) // if this fails, the write fails as well
	connect := wire.AppendConnect(nil, &wire.Connect{Version: 4, ClientID: "first"})
	if _, err := c.Write(connect); err != nil {
		return false
	}
	var answer [4]byte
	_, err = io.ReadFull(c, answer[:])
	return err == nil && answer[0] == wire.CONNACK && answer[3] == 0
}
