package wire

import (
	"net"
	"time"
)

// below returns the connection below TLS, WebSocket or the PROXY protocol, or nil.
func below(nc net.Conn) net.Conn {
	switch c := nc.(type) {
	case interface{ NetConn() net.Conn }:
		return c.NetConn()
	case interface{ Raw() net.Conn }:
		return c.Raw()
	}
	return nil
}

// Under returns the connection below all of these.
func Under(nc net.Conn) net.Conn {
	for next := below(nc); next != nil; next = below(nc) {
		nc = next
	}
	return nc
}

// Records is a layer that passes bytes on only when their record is complete, as TLS does.
type Records interface {
	// RecordArriving returns when bytes of an incomplete record have last arrived, or the zero
	// time. Only the reader calls it.
	RecordArriving() time.Time
}

// MaxRecord is how many bytes such a layer may hold back.
const MaxRecord = 16 << 10

// RecordArriving is that of the connection's Records, or the zero time if it has none.
func (r *Reader) RecordArriving() time.Time {
	for nc := r.nc; nc != nil; nc = below(nc) {
		if layer, ok := nc.(Records); ok {
			return layer.RecordArriving()
		}
	}
	return time.Time{}
}

// retransmissionTime is about how long Linux sends data again that is not acknowledged.
const retransmissionTime = 15 * time.Minute

// AllowSilence says that the caller finds out by itself if the peer is silent for longer than d.
// The transport then no longer closes the connection before that. TCP also stops its probes, which
// would wake the radio of a device that sleeps.
func AllowSilence(nc net.Conn, d time.Duration) {
	for ; nc != nil; nc = below(nc) {
		if c, ok := nc.(interface{ SetKeepAlive(bool) error }); ok {
			_ = c.SetKeepAlive(false) // fails if the connection is closed, or has no probes
			if d > retransmissionTime {
				if s := socketOf(nc); s != nil {
					retransmitFor(s, d)
				}
			}
			return
		}
	}
}
