package clustertest

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal"
)

// runningApplication is a call of Application.Run.
type runningApplication struct {
	cancel context.CancelFunc
	ended  chan struct{}
}

// startApplication calls Application.Run for a node whose broker has started.
func (c *Cluster) startApplication(n *Node, app Application, b *shoal.Broker) {
	if app.Run == nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		err := app.Run(ctx, b)
		if err != nil && ctx.Err() == nil && n.Broker() == b && !errors.Is(err, shoal.ErrClosed) {
			c.t.Errorf("clustertest: the application on node %s has failed: %v", n.Name, err)
		}
	}()
	n.app = &runningApplication{cancel: cancel, ended: ended}
}

// stopApplication returns when Application.Run has returned.
func (n *Node) stopApplication() {
	if app := n.app; app != nil {
		n.app = nil
		app.cancel()
		<-app.ended
	}
}
