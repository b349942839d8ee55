package engine

import (
	"slices"
	"time"

	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// scratch is the working memory for one batch of packets. It avoids allocations while messages
// are routed, and collects the connections and nodes that have got something to send.
type scratch struct {
	b    *Broker
	own  *conn // the connection that the batch came from, or nil
	now  time.Time
	nano int64
	// served: this node could accept messages at now; see serving.
	served bool

	pub packets.Publish // the decoded PUBLISH

	reason string // Reason String, if pub is refused
	size   int    // size of the packet in bytes

	drain   time.Duration // how long full queues need to deliver the messages; see awaitDrain
	far     bool          // these queues are far over their limits
	gives   bool          // the batch has packets for which awaitRoom must wait
	r       routing
	matches []target // of the message in r; see match
	recent  topics.Recent[target]

	overlap []*subscription
	leaving bool // a member is moving to another node; see deliverShared
	// crowd lets a member of a shared group take the message although its queue is full.
	crowd bool
	// full is why members of a shared group did not take the message, "" if none was asked.
	full   DropReason
	locals []*Subscription
	soiled []*conn
	peers  []peer    // queues to other nodes that have got messages
	ext    extension // nil until extend is called
	run    ackRun
	// forsaken: this node may have lost its lease while it routed messages of own, which therefore
	// gets no more answers.
	forsaken bool
}

// scratch returns working memory with the present time.
func (b *Broker) scratch() *scratch {
	sc, ok := b.scratches.Get().(*scratch)
	if !ok {
		sc = &scratch{b: b}
	}
	sc.lookAtClock()
	return sc
}

// publisher returns the number of the session whose packets these are. For messages from another
// node, it returns the number of their batch, as if each batch had its own publisher. It is 0 if no
// client has sent the packets.
func (sc *scratch) publisher() uint64 {
	switch {
	case sc.own != nil:
		return sc.own.s.number
	case sc.r.step != 0:
		return sc.r.id.Number
	}
	return 0
}

// lookAtClock updates the time.
func (sc *scratch) lookAtClock() { sc.now, sc.nano, sc.served = time.Now(), sc.b.nano(), false }

// serving reports whether this node may accept messages. It asks once for all packets that arrived
// together. If the lease ends meanwhile, Broker.route notices it.
func (sc *scratch) serving() bool {
	sc.served = sc.served || sc.b.serving()
	return sc.served
}

// match finds the subscribers and shared groups on this node for the message in sc.r.
func (sc *scratch) match() {
	if cl := sc.b.cluster; cl != nil && sc.r.p.Retain {
		cl.rounds.needRound()
	}
	sc.matches = sc.recent.Matches(sc.b.index, sc.r.p.TopicName)
}

// release flushes what is left and returns the memory to the pool.
func (sc *scratch) release() {
	sc.flush()
	sc.own, sc.reason, sc.drain, sc.gives = nil, "", 0, false
	sc.forsaken = false
	sc.r.reset()
	sc.matches = nil
	sc.recent.Forget()
	if sc.ext != nil {
		sc.ext.reset()
	}
	clear(sc.overlap[:cap(sc.overlap)])
	clear(sc.locals[:cap(sc.locals)])
	if cap(sc.overlap) > 4096 {
		sc.overlap = nil
	}
	sc.b.scratches.Put(sc)
}

// soil records that c has something to write.
func (sc *scratch) soil(c *conn) {
	c.mu.Lock()
	first := c.soil()
	c.mu.Unlock()
	if first {
		sc.soiled = append(sc.soiled, c)
	}
}

// flush sends everything that has gathered for connections and other nodes. The caller holds no
// lock.
func (sc *scratch) flush() {
	sc.endRun() // before the batches leave, so that their acceptance completes it
	for i, p := range sc.peers {
		p.flush()
		sc.peers[i] = nil
	}
	sc.peers = sc.peers[:0]
	for i, c := range sc.soiled {
		c.flushFor(sc)
		sc.soiled[i] = nil
	}
	sc.soiled = sc.soiled[:0]
}

// peer is a queue to another node.
type peer interface {
	// flush sends what has gathered.
	flush()
}

// extension is working memory of another package. It stays with its scratch in the pool, so that
// nothing is allocated for a message.
type extension interface {
	// reset is called before the scratch goes back to the pool.
	reset()
}

// extend adds working memory of another package.
func (sc *scratch) extend(ext extension) { sc.ext = ext }

// flushLater makes the next flush include a queue to another node. isNew says that the queue
// cannot have been added already, which saves the search.
func (sc *scratch) flushLater(p peer, isNew bool) {
	if isNew || !slices.Contains(sc.peers, p) {
		sc.peers = append(sc.peers, p)
	}
}

// appendGroups appends the names of the shared groups on this node that match the message in sc.r,
// unless names has them already. It needs an earlier call of match.
func (sc *scratch) appendGroups(names []string) []string { return appendGroups(names, sc.matches) }

func appendGroups(names []string, targets []target) []string {
	for _, t := range targets {
		if g, ok := t.(*group); ok && !slices.Contains(names, g.name) {
			names = append(names, g.name)
		}
	}
	return names
}

// appendGroupsOf is scratch.appendGroups for any topic.
func (b *Broker) appendGroupsOf(names []string, topic string) []string {
	return appendGroups(names, b.index.AppendMatches(nil, topic))
}
