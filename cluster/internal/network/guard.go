package network

import (
	"context"
	"log/slog"
	"net"

	"github.com/shoalmq/shoal/internal/base/guard"
)

// Guard returns a Network whose Dial returns an error if that of n panics. The other methods are
// called during Start, which the broker guards.
func Guard(n Network, log *slog.Logger) Network {
	return guarded{n, &guard.Driver{Name: "Network", Log: log}}
}

type guarded struct {
	Network
	panics *guard.Driver
}

func (g guarded) Dial(ctx context.Context, addr string) (_ net.Conn, err error) {
	defer g.panics.Recover(&err)
	return g.Network.Dial(ctx, addr)
}
