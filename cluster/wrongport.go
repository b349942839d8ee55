package cluster

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/raftlog"
	"github.com/shoalmq/shoal/internal/base/setting"
)

// wrongPortTimeout limits how long wrongPort waits for an answer.
const wrongPortTimeout = 500 * time.Millisecond

// wrongPort checks whether an unreached address in the configuration is the wrong port of a running
// node, for example its RaftPort in Join. It returns a hint with the right address, or "". It
// assumes the default distances between the ports.
func (c *Cluster) wrongPort(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, wrongPortTimeout)
	defer cancel()
	unreached := finderOf(c).unreached()
	hints := make([]string, len(unreached))
	var wg sync.WaitGroup
	for i, addr := range unreached {
		host, p, _ := net.SplitHostPort(addr)
		port, err := strconv.Atoi(p)
		if err != nil { // it is not an address; see roster.Prober.Unreached
			continue
		}
		peerPorts := []int{port, port + peerAboveGossip - raftAboveGossip}
		if finderOf(c).probe != nil {
			peerPorts[0] = port + peerAboveGossip
		}
		for _, peerPort := range peerPorts {
			wg.Go(func() {
				if hint := c.hintFor(ctx, addr, host, peerPort); hint != "" {
					hints[i] = hint
				}
			})
		}
	}
	wg.Wait()
	for _, hint := range hints {
		if hint != "" {
			return hint
		}
	}
	return ""
}

// hintFor returns the result of wrongPort for one configured address, if a node answers at a port.
func (c *Cluster) hintFor(ctx context.Context, configured, host string, peerPort int) string {
	addr := net.JoinHostPort(host, strconv.Itoa(peerPort))
	node, join, err := c.describe(ctx, addr)
	runningOf(c).mesh.Forget(addr)
	switch {
	case err != nil || node.Name == c.cfg.Name:
		return ""
	case finderOf(c).probe != nil:
		return fmt.Sprintf("Config.Discovery lists %s, but the address of node %s is that of its PeerPort, %s",
			configured, node.Name, addr)
	case join == "" || join == configured:
		return ""
	}
	return setting.Sprintf(c.cfg.Logger,
		"{Join} has %s, but the address of node %s is that of its {GossipPort}, %s",
		configured, node.Name, join)
}

// describe asks the node at an address for its description, and for the address with which others
// join it.
func (c *Cluster) describe(ctx context.Context, addr string) (
	n shoal.Node, join string, err error,
) {
	return raftlog.Describe(ctx, func(ctx context.Context, request []byte) ([]byte, error) {
		return runningOf(c).mesh.Ask(ctx, addr, request)
	})
}
