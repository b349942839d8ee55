package network

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
)

// A disposable replica keeps its name and its address when it enters another cluster, and nodes of
// the earlier one may still call it. So each connection between replicas starts with the ID of
// their cluster, in eight bytes. The ID is no secret.

var errOtherCluster = errors.New("the connection is for another cluster")

// ListenInCluster returns a listener for the connections of l that start with id.
func ListenInCluster(l net.Listener, id uint64) net.Listener {
	return newListener(l, func(ctx context.Context, raw net.Conn) (net.Conn, error) {
		defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
		var got [8]byte
		if _, err := io.ReadFull(raw, got[:]); err != nil {
			return nil, err
		}
		if binary.BigEndian.Uint64(got[:]) != id {
			return nil, errOtherCluster
		}
		return raw, nil
	})
}

// DialInCluster returns a function that connects with next, and sends id.
func DialInCluster(next func(context.Context, string) (net.Conn, error), id uint64,
) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) {
		raw, err := next(ctx, addr)
		if err != nil {
			return nil, err
		}
		defer context.AfterFunc(ctx, func() { _ = raw.Close() })()
		if _, err := raw.Write(binary.BigEndian.AppendUint64(nil, id)); err != nil {
			return nil, errors.Join(err, raw.Close())
		}
		return raw, nil
	}
}
