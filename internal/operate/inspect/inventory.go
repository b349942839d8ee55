package inspect

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/transport/listen"
)

// describers has the functions that describe what this package does not know.
type describers struct {
	bridges   func() []inventory.Bridge
	wiring    func() Wiring
	consumers func() []string
	// tableLimit is that of shoal.WithTableLimit, or 0 if it is not known.
	tableLimit int64
	common     sync.Map // the digests of SetCommon, by setting
	settings   atomic.Pointer[func() []inventory.Setting]
	warnings   atomic.Pointer[func() []string]
}

// SetBridges must be called before the broker starts.
func (in *Inspector) SetBridges(describe func() []inventory.Bridge) {
	in.describers.bridges = describe
}

// SetTableLimit must be called before the broker starts.
func (in *Inspector) SetTableLimit(bytes int64) { in.describers.tableLimit = bytes }

// SetSettings may be called at any time.
func (in *Inspector) SetSettings(describe func() []inventory.Setting) {
	in.describers.settings.Store(&describe)
}

// SetWarnings may be called at any time.
func (in *Inspector) SetWarnings(describe func() []string) {
	in.describers.warnings.Store(&describe)
}

// Stopped returns a channel that is closed when the broker has stopped.
func (in *Inspector) Stopped() <-chan struct{} { return in.b.Stopped() }

// Settings returns the settings of a node; "" is this one.
func (in *Inspector) Settings(ctx context.Context, node string) ([]inventory.Setting, error) {
	node = cmp.Or(node, in.b.NodeName())
	if err := cmp.Or(in.beginLocal(ctx), in.checkNode(node)); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	return askNode(ctx, in, node, in.settings, none{})
}

func (in *Inspector) serveSettings(context.Context, none) ([]inventory.Setting, error) {
	return (*in.describers.settings.Load())(), nil
}

// Inventories describes all nodes, sorted by their names.
func (in *Inspector) Inventories(ctx context.Context,
) (nodes []inventory.Node, silent []inventory.Unanswered, _ error) {
	if err := in.beginLocal(ctx); err != nil {
		return nil, nil, err
	}
	for _, r := range askAll(ctx, in.members(), in.inventory, none{}) {
		if r.err != nil {
			silent = append(silent, unanswered(r.node, r.err))
		} else {
			nodes = append(nodes, r.answer)
		}
	}
	return nodes, silent, ctx.Err()
}

func (in *Inspector) serveInventory(context.Context, none) (inventory.Node, error) {
	return in.Inventory(), nil
}

// Inventory describes this node.
func (in *Inspector) Inventory() inventory.Node {
	own := inventory.Node{
		Name: in.b.NodeName(), Time: time.Now().Round(0), Topics: in.b.TopicCounts().Counts(),
		Bridges: in.describers.bridges(),
	}
	in.b.Listeners().Each(func(l listen.Managed, accepting bool) {
		d := inventory.Listener{
			URL: l.URL, Address: l.Addr().String(), TLS: l.TLS != nil, Accepting: accepting,
		}
		if d.TLS {
			in.b.Guard().Call(func() { d.Certificates = certificatesOf(l.TLS, l.Addr()) })
		}
		own.Listeners = append(own.Listeners, d)
	})
	return own
}

// addressOnly is the connection of a ClientHello that no client has sent.
type addressOnly struct {
	net.Conn
	addr net.Addr
}

func (a addressOnly) LocalAddr() net.Addr  { return a.addr }
func (a addressOnly) RemoteAddr() net.Addr { return a.addr }

// certificatesOf returns the certificates of a configuration. It calls its functions as for a
// client that names no server, so that it gets the ones that were loaded last.
func certificatesOf(c *tls.Config, addr net.Addr) (list []inventory.Certificate) {
	hello := &tls.ClientHelloInfo{Conn: addressOnly{addr: addr}}
	if c.GetConfigForClient != nil {
		if own, err := c.GetConfigForClient(hello); err == nil && own != nil {
			c = own
		}
	}
	pairs := c.Certificates
	if len(pairs) == 0 && c.GetCertificate != nil {
		if pair, err := c.GetCertificate(hello); err == nil && pair != nil {
			pairs = []tls.Certificate{*pair}
		}
	}
	for i := range pairs {
		chain, err := x509.ParseCertificates(slices.Concat(pairs[i].Certificate...))
		if err != nil || len(chain) == 0 {
			continue
		}
		leaf := chain[0]
		d := inventory.Certificate{
			Subject: leaf.Subject.String(), Issuer: leaf.Issuer.String(), Names: leaf.DNSNames,
			ExpiresAt: leaf.NotAfter,
		}
		for _, ip := range leaf.IPAddresses {
			d.Names = append(d.Names, ip.String())
		}
		for _, issuer := range chain[1:] {
			if issuer.NotAfter.Before(d.ExpiresAt) {
				d.ExpiresAt = issuer.NotAfter
			}
		}
		list = append(list, d)
	}
	return list
}
