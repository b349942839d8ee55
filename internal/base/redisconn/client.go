// Package redisconn is a client of Redis whose connections follow the primary.
//
// rueidis replaces a connection only when it breaks, or has been silent for ten seconds. But after
// a failover behind one address, the old primary may stay connected as a replica. And a server or
// a sentinel whose machine stands still closes nothing.
//
// So each server has a probe, with a connection of its own. The probe connects again for as long as
// the server is silent, or is no longer a primary. When it then gets an answer, the address works
// again, and may lead to another server. The client's connections are closed at that moment, and
// rueidis opens new ones. A server that is only slow or away keeps them until then.
package redisconn

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

const (
	// probeInterval is the pause after an answer, and retryInterval that after a failure.
	probeInterval = 500 * time.Millisecond
	retryInterval = 250 * time.Millisecond
	probeTimeout  = time.Second
	// sentinelRounds is how many silent sentinels the client is helped past after a failover, and
	// sentinelTime how long it has for each.
	sentinelRounds = 3
	sentinelTime   = time.Second
	sentinelLook   = 20 * time.Millisecond
)

// Client is a rueidis.Client with probes. Calls other than Do may fail with ErrReconnect.
type Client struct {
	rueidis.Client
	conns   *connections
	stop    context.CancelFunc
	running sync.WaitGroup
}

// New connects like rueidis.NewClient.
func New(option rueidis.ClientOption) (*Client, error) {
	conns := new(connections)
	client, err := rueidis.NewClient(conns.trackedIn(option))
	if err != nil {
		conns.shut()
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	c := &Client{Client: client, conns: conns, stop: stop}
	if client.Mode() == rueidis.ClientModeCluster {
		c.running.Go(func() { c.watchCluster(ctx, option) })
		return c, nil
	}
	option.ForceSingleClient = true // it has no effect with sentinels
	p := &probe{option: option, needsPrimary: true}
	// From now on the probe is with the server that the client has. If it fails, so does the next.
	_ = p.ask(ctx)
	c.running.Go(func() { p.watch(ctx, func() { c.follow(ctx, p) }) })
	return c, nil
}

// Do repeats a command whose connection was closed by Reconnect or Disconnect. Mostly that had
// happened before the call: rueidis notices it only when it uses the connection again. A write that
// a replica has refused is repeated once on a new connection, since the probe may not know yet.
func (c *Client) Do(ctx context.Context, cmd rueidis.Completed) rueidis.RedisResult {
	cmd = cmd.Pin() // otherwise rueidis reuses its memory
	for reconnected := false; ; {
		result := c.Client.Do(ctx, cmd)
		answer, refused := rueidis.IsRedisErr(result.Error())
		switch {
		case errors.Is(result.Error(), ErrReconnect):
		case refused && !reconnected && strings.Contains(answer.Error(), "READONLY"):
			reconnected = true
			c.Reconnect()
		default:
			return result
		}
	}
}

// Close ends all calls in progress, and the probes.
func (c *Client) Close() {
	c.stop()
	c.conns.shut()
	c.Client.Close()
	c.running.Wait()
}

// Reconnect closes all connections, so that the next calls look for the primary again.
func (c *Client) Reconnect() { c.conns.cut(func(string) bool { return true }) }

// Disconnect closes the connections to one server.
func (c *Client) Disconnect(addr string) { c.conns.cut(func(to string) bool { return to == addr }) }

// follow brings the client to the primary that a probe has found. With sentinels, the client has
// to ask one of them. Until then its calls still go to the old address, and must be ended again.
func (c *Client) follow(ctx context.Context, p *probe) {
	hasArrived := func() bool { return slices.Equal(addresses(c), addresses(p.client)) }
	for range sentinelRounds {
		if hasArrived() {
			break
		}
		c.Reconnect()
		for began := time.Now(); !hasArrived() && time.Since(began) < sentinelTime; {
			if !syncx.Sleep(ctx, sentinelLook) {
				return
			}
		}
	}
	c.Reconnect()
}

func addresses(client rueidis.Client) []string { return slices.Sorted(maps.Keys(client.Nodes())) }

// watchCluster keeps a probe for each server of a Redis Cluster, until ctx ends. Their roles do not
// matter, since a replica redirects.
func (c *Client) watchCluster(ctx context.Context, option rueidis.ClientOption) {
	option.ForceSingleClient = true
	option.ReplicaOnly = false
	option.SendToReplicas = nil
	stops := make(map[string]context.CancelFunc)
	for more := true; more; more = syncx.Sleep(ctx, probeInterval) {
		servers := addresses(c)
		for addr, stop := range stops {
			if !slices.Contains(servers, addr) {
				stop()
				delete(stops, addr)
			}
		}
		for _, addr := range servers {
			if stops[addr] != nil {
				continue
			}
			p := &probe{option: option}
			p.option.InitAddress = []string{addr}
			known, stop := context.WithCancel(ctx)
			stops[addr] = stop
			c.running.Go(func() { p.watch(known, func() { c.Disconnect(addr) }) })
		}
	}
}
