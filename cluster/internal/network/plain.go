package network

import (
	"context"
	"net"

	"github.com/shoalmq/shoal/internal/transport/listen"
)

// ListenPlain is ListenTLS without TLS. It accepts the connections that have sent anything, so that
// silent ones are limited in number and time as well.
func ListenPlain(l net.Listener) net.Listener {
	if _, hasDescriptors := l.(*net.TCPListener); !hasDescriptors {
		return l
	}
	return newListener(l, awaitData)
}

func awaitData(ctx context.Context, raw net.Conn) (net.Conn, error) {
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	defer stop()
	if socket, ok := raw.(*net.TCPConn); ok {
		return raw, listen.AwaitData(socket)
	}
	return raw, nil
}
