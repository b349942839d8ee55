package clustertest

// Partition interrupts all links between nodes of different groups. Clients can still reach all
// nodes.
func (c *Cluster) Partition(groups ...[]int) {
	named := make([][]string, len(groups))
	for i, g := range groups {
		named[i] = c.hosts(g)
	}
	c.net.Partition(named...)
}

// Cut cuts the link from one node to another, in that direction only.
func (c *Cluster) Cut(from, to int) { c.net.Cut(c.nodes[from].Host(), c.nodes[to].Host()) }

// Heal repairs all links between nodes.
func (c *Cluster) Heal() { c.net.Heal() }

// Pause suspends a node like SIGSTOP, until Resume. See [memnet.Network.Pause] for the
// differences.
func (c *Cluster) Pause(i int) { c.net.Pause(c.nodes[i].Host()) }

// Resume ends a Pause.
func (c *Cluster) Resume(i int) { c.net.Resume(c.nodes[i].Host()) }

// Kill stops a node like kill -9: the node sends and stores nothing more, and calls no hook, not
// even for the end of its connections. The context of its [Application] ends.
func (c *Cluster) Kill(i int) {
	c.t.Helper()
	n := c.nodes[i]
	n.mu.Lock()
	b, d := n.broker, n.disk
	n.broker = nil
	n.cluster = nil
	n.disk = nil
	n.mu.Unlock()
	if b == nil {
		c.t.Fatalf("clustertest: node %s is down already", n.Name)
	}
	// These come first: a killed process cannot tell anybody that its connections or its storage
	// are gone.
	killProcess(b)
	c.net.Kill(n.Host())
	if d != nil {
		d.pull()
	}
	n.plate.pull()
	// The broker cannot reach anything any more, but its goroutines must end.
	n.wasKilled = true
	c.dying.Go(func() { reap(b) })
	n.app.stop()
}

// Stop ends a node gracefully.
func (c *Cluster) Stop(i int) {
	c.t.Helper()
	if err := c.shutDown(i); err != nil {
		c.t.Errorf("clustertest: node %s did not stop cleanly: %v", c.nodes[i].Name, err)
	}
}

// Leave ends a node gracefully and permanently. If the node cannot tell the others, because there
// is no majority at that moment, another node removes it later, as for [Cluster.Remove].
func (c *Cluster) Leave(i int) {
	c.t.Helper()
	c.nodes[i].Cluster().LeaveOnClose()
	if c.shutDown(i) != nil {
		c.Remove(i)
	}
}

func (c *Cluster) shutDown(i int) error {
	n := c.nodes[i]
	n.mu.Lock()
	b := n.broker
	n.broker = nil
	n.cluster = nil
	n.disk = nil
	n.mu.Unlock()
	err := endProcess(b)
	c.net.Kill(n.Host())
	n.app.stop()
	return err
}
