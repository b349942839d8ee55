package clustertest

import (
	"context"
	"errors"
	"time"
)

// Leader returns the number of the node that leads the cluster, or -1 if there is none. If the
// nodes disagree, a node that considers itself the leader is preferred, and then the opinion of
// most nodes.
func (c *Cluster) Leader() int {
	votes := make(map[string]int)
	for i, n := range c.nodes {
		leader := n.Status().Leader
		if leader == n.memberName() {
			return i
		}
		votes[leader]++
	}
	best := -1
	for i, n := range c.nodes {
		if votes[n.memberName()] > 0 && (best < 0 || votes[n.memberName()] > votes[c.nodes[best].memberName()]) {
			best = i
		}
	}
	return best
}

// Remove removes a node that was stopped from the cluster permanently, by calling
// [cluster.Cluster.Remove] on another node. It waits for one that serves for up to a minute.
func (c *Cluster) Remove(i int) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for {
		err := c.remove(ctx, c.nodes[i].memberName())
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			c.t.Fatalf("clustertest: no node removes %s: %v", c.nodes[i].Name, err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// remove has the first node that can do so remove a node.
func (c *Cluster) remove(ctx context.Context, name string) error {
	err := errors.New("no node serves")
	for _, n := range c.nodes {
		if cl := n.Cluster(); cl != nil && n.Status().Serving {
			err = cl.Remove(ctx, name)
			if err == nil {
				return nil
			}
		}
	}
	return err
}
