package nemesis

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// The other clients seldom replace a retained message just while a SUBSCRIBE waits for the cluster.
// Here a publisher does so again and again, and no subscriber may get an old value last.

// isSimulated reports whether the target is a simulated cluster. Processes may run an earlier
// release, which does send the old value.
func (w *workload) isSimulated() bool {
	switch w.target.(type) {
	case *simulated, *simulatedShards:
		return true
	}
	return false
}

// replaceDuringSubscribes makes a round every few seconds, until ctx ends.
func (w *workload) replaceDuringSubscribes(ctx context.Context) {
	rng := rand.New(rand.NewPCG(w.seed, 0x7265706c616365))
	for round := 1; ctx.Err() == nil; round++ {
		w.replaceOnce(ctx, round, rng)
		sleep(ctx, between(rng, 2*time.Second, 4*time.Second))
	}
}

// replaceOnce retains a message on each of some topics. It then replaces them twice, one topic
// after another, while two clients subscribe. One of these is on the publisher's node.
func (w *workload) replaceOnce(ctx context.Context, round int, rng *rand.Rand) {
	const topics = 12
	node := rng.IntN(w.target.Nodes())
	began := time.Now()
	var links []*link
	defer func() {
		for _, l := range slices.Backward(links) {
			l.leave(packets.Success)
		}
	}()
	for i, at := range []int{node, node, rng.IntN(w.target.Nodes())} {
		c := w.newClient(fmt.Sprintf("passer%d-%d", round, i),
			profile{version: packets.V5, clean: true, size: 32})
		l, err := c.openAt(ctx, at)
		if err != nil {
			return
		}
		links = append(links, l)
	}
	// The replacements span the time of a SUBSCRIBE, which is about that of three CONNECTs.
	pause := min(time.Since(began), time.Second) / topics
	retain := func(topic int) {
		l := links[0]
		l.c.mu.Lock()
		defer l.c.mu.Unlock()
		l.send(&packets.Publish{
			TopicName: fmt.Sprint("v/", topic), Payload: l.c.payload(0), Retain: true,
		})
	}
	for topic := range topics {
		retain(topic)
	}
	sleep(ctx, 10*time.Millisecond) // so that no subscriber gets these as ordinary messages
	for _, l := range links[1:] {
		l.c.mu.Lock()
		l.send(&packets.Subscribe{
			PacketID: 1, Subscriptions: []packets.Subscription{{TopicFilter: "v/#"}},
		})
		l.c.mu.Unlock()
	}
	for topic := range topics {
		sleep(ctx, pause)
		retain(topic)
		retain(topic)
	}
	sleep(ctx, 500*time.Millisecond)
}
