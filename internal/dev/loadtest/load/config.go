//go:build linux

// Package load runs the load scenarios.
package load

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/netip"
	"os"
	"time"
)

// Config is everything a scenario can be told.
type Config struct {
	Scenario string
	Pub      []netip.AddrPort // where publishers connect, round robin
	Sub      []netip.AddrPort // where subscribers connect, round robin

	Transport string // tcp (or empty), tls, ws or wss
	Path      string // of the WebSocket listener
	CA        string // file with the certificates to trust; empty: those of the system

	Version  byte
	QoS      byte
	Size     int // payload bytes
	Username string
	Password string

	Persistent bool // sessions outlive their connections
	Will       bool // each client has one, with a topic of its own

	Publishers  int
	Subscribers int
	Share       string // shared subscription group
	Topic       string // topic prefix

	Messages uint32        // per publisher; 0: run for Duration
	Duration time.Duration // measured time
	Rate     float64       // messages per second of all publishers; 0: flat out
	Window   int           // unacknowledged messages per publisher, and SUBSCRIBEs per client
	E2E      int           // undelivered messages per publisher; 0: no limit
	Batch    int           // messages per write of a publisher

	Filters   int    // per subscriber
	PerPacket int    // filters per SUBSCRIBE
	Wildcard  string // none, plus, hash or mix
	Count     int    // retained messages

	ConnectRate float64 // connections per second; 0: flat out
	Concurrency int     // handshakes in progress
	KeepAlive   uint16
	Hold        time.Duration // how long idle connections stay
	Subscribe   bool          // idle connections subscribe to a topic each
	Procs       int           // processes to spread idle connections over; 0: as many as needed
	FirstSource int           // number of the first loopback source address

	Bystander bool // another pair exchanges small messages meanwhile
	Probe     bool
	Warmup    time.Duration
	Settle    time.Duration
	Drain     time.Duration // silence after which missing messages are lost
	Linger    time.Duration // wait for duplicates after the last message
	Timeout   time.Duration // of the whole run

	PIDs []int // broker processes to sample
}

func (c *Config) websocket() bool { return c.Transport == "ws" || c.Transport == "wss" }

// tlsConfig returns nil for a transport without TLS. Every connection makes a full handshake, with
// a key exchange that all brokers have, so that they do the same work.
func (c *Config) tlsConfig() (*tls.Config, error) {
	if c.Transport != "tls" && c.Transport != "wss" {
		return nil, nil
	}
	config := &tls.Config{
		ServerName:       c.Pub[0].Addr().String(),
		CurvePreferences: []tls.CurveID{tls.X25519},
	}
	if c.CA == "" {
		return config, nil
	}
	pem, err := os.ReadFile(c.CA)
	if err != nil {
		return nil, fmt.Errorf("--ca: %w", err)
	}
	config.RootCAs = x509.NewCertPool()
	if !config.RootCAs.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("--ca: %s has no certificate in PEM format", c.CA)
	}
	return config, nil
}

// perSource is how many connections share one source address: few enough of the
// ephemeral ports that the kernel finds a free one at once.
const perSource = 10_000

// source returns the i-th client's source address, or none when the target is
// not in 127.0.0.0/8.
func source(i int, to netip.Addr) netip.Addr {
	if !to.Is4() || !to.IsLoopback() {
		return netip.Addr{}
	}
	n := 1 + i/perSource // 127.1.0.1 and up
	return netip.AddrFrom4([4]byte{127, byte(1 + n>>16), byte(n >> 8), byte(n)})
}
