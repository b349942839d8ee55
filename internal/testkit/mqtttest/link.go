package mqtttest

import (
	"net"
	"sync"
)

// Link is a connection below TLS and WebSocket, with which a test decides how their bytes arrive:
// all at once, or in parts.
type Link struct {
	net.Conn

	mu      sync.Mutex
	holding bool
	held    []byte
}

// Write implements net.Conn.
func (l *Link) Write(b []byte) (int, error) {
	l.mu.Lock()
	if l.holding {
		defer l.mu.Unlock()
		l.held = append(l.held, b...)
		return len(b), nil
	}
	l.mu.Unlock()
	return l.Conn.Write(b)
}

// Collect returns the bytes that are written during write, instead of sending them. The caller
// writes them to Conn.
func (l *Link) Collect(write func()) []byte {
	l.mu.Lock()
	l.holding = true
	l.held = nil
	l.mu.Unlock()
	write()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holding = false
	return l.held
}

// CloseFrame is the close frame of a WebSocket client, with the status 1000.
const CloseFrame = "\x88\x82\x00\x00\x00\x00\x03\xe8"
