package nemesis

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// On links without latency, a session moves in no time, so a fault hardly ever happens between two
// steps of a move. With Options.Latency and Options.Roaming, moves take time, and so many sessions
// move that a fault finds some of them at each step.

const (
	roamingPublishers  = 5 // the session of the last one ends with its connection
	roamingSubscribers = 16
	longestLatency     = 60 * time.Millisecond
)

// populateRoaming makes the clients for Options.Roaming.
func (w *workload) populateRoaming() {
	add := func(id string, like profile) {
		like.version = packets.V5
		like.pause = 50 * time.Millisecond
		if !like.clean {
			like.expiry = 3600
		}
		like.think = time.Duration(float64(like.think) * w.pace)
		w.clients = append(w.clients, w.newClient(id, like))
	}
	for i := range roamingPublishers {
		id := fmt.Sprint("pub", i)
		once := topic{name: "p/" + id + "/2", qos: 2}
		add(id, profile{
			topics: []topic{once, once, once, {name: "p/" + id + "/1", qos: 1}},
			think:  300 * time.Millisecond, moves: 0.05, timeout: time.Second, reusesIDs: i%2 == 0,
			clean: i == roamingPublishers-1,
		})
	}
	for i := range roamingSubscribers {
		add(fmt.Sprint("roamer", i), profile{
			subs:  []packets.Subscription{{TopicFilter: "p/#", QoS: 2}},
			think: 200 * time.Millisecond, moves: 0.7,
		})
	}
}

// spreadLatencies gives each direction of each link a random latency. Most of them are short.
func (f *faults) spreadLatencies(seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 0x726f616d))
	for from := range f.c.Nodes() {
		for _, to := range others(f.c.Nodes(), from) {
			f.c.Delay(from, to, between(rng, 0, longestLatency>>rng.IntN(3)))
		}
	}
}

// fade interrupts the link from one node to another one, and then kills the first node.
func (f *faults) fade(ctx context.Context, s Step, from, to int, detail string) {
	f.record(OneWay, detail, from)
	f.c.Cut(from, to)
	sleep(ctx, time.Duration(s.Size)*time.Millisecond)
	f.kill(from, detail)
	f.heal(ctx, s.For)
	f.restart(from)
}
