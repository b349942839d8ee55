package clustertest

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"
)

// WithLoopback gives each node a free port on 127.0.0.1, for clients that open their own
// connections; see [Cluster.URL]. With [WithWebSocket], it gets a second one. The cluster then runs
// in real time, so do not use testing/synctest.
//
// The ports lead into the simulated network, so all faults work as without them, and the nodes see
// the address of the host "client". A node keeps its ports until the test ends. While it is down,
// each new connection is reset at once.
func WithLoopback() Option { return func(o *options) { o.loopback = true } }

// Addr returns the address of a node for MQTT over TCP, such as "127.0.0.1:40123". The cluster
// needs [WithLoopback].
func (c *Cluster) Addr(i int) string {
	c.t.Helper()
	if !c.opts.loopback {
		c.t.Fatal("clustertest: the nodes have no real ports; add WithLoopback, or use Dial")
	}
	return c.Node(i).loopback[mqttPort]
}

// URL is [Cluster.Addr] as a URL, such as "tcp://127.0.0.1:40123".
func (c *Cluster) URL(i int) string {
	c.t.Helper()
	return "tcp://" + c.Addr(i)
}

// openLoopback opens the real ports of a node, if the cluster has any.
func (c *Cluster) openLoopback(n *Node) {
	c.t.Helper()
	if !c.opts.loopback {
		return
	}
	if inBubble() {
		c.t.Fatal("clustertest: virtual time stands still while a goroutine waits for a real " +
			"socket; remove synctest.Test, or WithLoopback")
	}
	ports := []string{mqttPort}
	if c.opts.ws {
		ports = append(ports, webSocketPort)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var relays sync.WaitGroup
	c.t.Cleanup(func() {
		cancel()
		relays.Wait()
	})
	n.loopback = make(map[string]string)
	for _, port := range ports {
		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			c.t.Fatalf("clustertest: node %s cannot listen: %v", n.Name, err)
		}
		context.AfterFunc(ctx, func() { _ = l.Close() })
		n.loopback[port] = l.Addr().String()
		relays.Go(func() {
			for {
				client, err := l.AcceptTCP()
				if errors.Is(err, net.ErrClosed) {
					return
				}
				if err != nil { // for example, the process has too many open files
					time.Sleep(100 * time.Millisecond)
					continue
				}
				relays.Go(func() { c.relay(ctx, client, net.JoinHostPort(n.Host(), port)) })
			}
		})
	}
}

// relay connects a real socket with an address on the simulated network, until either ends.
func (c *Cluster) relay(ctx context.Context, client *net.TCPConn, address string) {
	node, err := c.net.Host("client").Dial(ctx, address)
	if err != nil {
		_ = client.SetLinger(0)
		_ = client.Close()
		return
	}
	closeBoth := func() {
		_ = client.Close()
		_ = node.Close()
	}
	defer context.AfterFunc(ctx, closeBoth)()
	var toNode sync.WaitGroup
	toNode.Go(func() {
		// The node reads what is left, and then closes its end, which ends the other direction.
		_, _ = io.Copy(node, client)
		_ = node.(interface{ CloseWrite() error }).CloseWrite()
	})
	if _, err := io.Copy(client, node); err != nil {
		_ = client.SetLinger(0) // a node that was killed resets its connections
	}
	closeBoth()
	toNode.Wait()
}
