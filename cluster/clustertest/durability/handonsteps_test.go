package durability_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// handing is a cluster in which one node hands on messages to another. Neither is the leader.
type handing struct {
	*clustertest.Cluster
	stores                  []*farStore // nil with the replicated log
	giver, receiver, leader int
}

func (h *handing) kill(node int) {
	h.Kill(node)
	if h.stores != nil {
		_ = h.stores[node].Close() // the writes that are on their way are lost
	}
}

// cut interrupts the link between the two nodes for a while.
func (h *handing) cut() {
	h.Cut(h.giver, h.receiver)
	h.Cut(h.receiver, h.giver)
	h.Network().ResetStreams(h.Node(h.giver).Host(), h.Node(h.receiver).Host())
	time.Sleep(time.Second)
	h.Heal()
}

// Guarantee 7, "Give before you withdraw": a member of a shared group leaves with messages of QoS 1
// and 2, both sent and queued. Whichever step of handing them on a fault interrupts, each message
// reaches a member, those of QoS 2 exactly once. The QoS 2 message that was sent stays with its
// member [MQTT-4.8.2-5].
func TestHandOnLosesNothingAtAnyStep(t *testing.T) {
	faults := map[string]func(h *handing){
		"giver is killed":    func(h *handing) { h.kill(h.giver) },
		"receiver is killed": func(h *handing) { h.kill(h.receiver) },
		"link is cut":        (*handing).cut,
	}
	for where, shared := range map[string]bool{"agreed order": false, "shared store": true} {
		for name, fault := range faults {
			t.Run(where+"/"+name, func(t *testing.T) {
				atEveryStep(t, func(t *testing.T, step int) bool {
					return breakHandOn(t, newHanding(t, shared), step, fault)
				})
			})
		}
	}
}

func newHanding(t *testing.T, shared bool) *handing {
	t.Helper()
	h := new(handing)
	if shared {
		h.Cluster, h.stores = withFarStore(t)
	} else {
		h.Cluster = clustertest.New(t, 3)
	}
	r := bubble.RolesOf(t, h.Cluster)
	h.giver, h.receiver, h.leader = r.Publisher, r.Other, r.Leader
	return h
}

// breakHandOn reports whether the messages had been handed on and delivered before the fault.
func breakHandOn(t *testing.T, h *handing, step int, fault func(*handing)) (ended bool) {
	leaver := mqtt.Connect(t, h.Cluster, h.giver, "first", mqtt.Expiry(3600),
		func(p *packets.Connect) { p.Properties.ReceiveMaximum = packets.Some(uint16(2)) })
	leaver.Subscribe(2, "$share/g/t")
	pub := mqtt.Connect(t, h.Cluster, h.leader, "pub", mqtt.Clean)
	for i, payload := range []string{"sent 1", "sent 2", "queued 1", "queued 2"} {
		require.Equal(t, packets.Success, pub.Post("t", payload, packets.QoS(1+i%2), false))
	}
	require.Equal(t, "sent 1", string(leaver.Next().Payload))
	require.Equal(t, "sent 2", string(leaver.Next().Payload))
	second := startDevice(t, "second", packets.V5, firstOf(h.Cluster, h.receiver, h.leader))
	second.subscribe("$share/g/t")
	// The way of the messages is the longest, so that a withdrawal that did not wait for them would
	// be stored before they arrive.
	bubble.DelayAll(h.Cluster, hop)
	h.Network().SetDelay(h.Node(h.giver).Host(), h.Node(h.receiver).Host(), 3*hop)

	leaver.Drop()
	awaitStep(step)
	got, idle := second.state()
	ended = len(got) == 3 && idle
	fault(h)

	bubble.DelayAll(h.Cluster, 0)
	time.Sleep(5 * time.Second) // until a node that was killed has an heir
	first := startDevice(t, "first", packets.V5, firstOf(h.Cluster, h.giver, h.leader))
	time.Sleep(3 * time.Second)
	a, firstIdle := first.state()
	b, secondIdle := second.state()
	require.Positive(t, a["sent 1"]+b["sent 1"], "first %v, second %v", a, b)
	require.Positive(t, a["queued 1"]+b["queued 1"], "first %v, second %v", a, b)
	require.Equal(t, 1, a["queued 2"]+b["queued 2"], "first %v, second %v", a, b)
	require.Equal(t, []int{1, 0}, []int{a["sent 2"], b["sent 2"]}, "first %v, second %v", a, b)
	require.True(t, firstIdle && secondIdle, "a session is gone, or an exchange is not complete")
	return ended
}

// Guarantee 7, "Give before you withdraw": the session of a member ends while its node cannot reach
// the other member, and its client connects again. Then its node is killed. The new session must
// not have replaced the stored one, which has the only copy of its messages.
func TestReturningMemberDoesNotEraseWhatItHasLeft(t *testing.T) {
	for where, shared := range map[string]bool{"agreed order": false, "shared store": true} {
		for to, same := range map[string]bool{"same node": true, "other node": false} {
			t.Run(where+"/"+to, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					returnWhileHandingOn(t, newHanding(t, shared), same)
				})
			})
		}
	}
}

func returnWhileHandingOn(t *testing.T, h *handing, toSameNode bool) {
	leaver := mqtt.Connect(t, h.Cluster, h.giver, "first", mqtt.Clean,
		func(p *packets.Connect) { p.Properties.ReceiveMaximum = packets.Some(uint16(1)) })
	leaver.Subscribe(2, "$share/g/t")
	pub := mqtt.Connect(t, h.Cluster, h.leader, "pub", mqtt.Clean)
	require.Equal(t, packets.Success, pub.Post("t", "sent", 1, false))
	require.Equal(t, packets.Success, pub.Post("t", "queued", 2, false))
	leaver.Next()
	second := mqtt.Connect(t, h.Cluster, h.receiver, "second", mqtt.Expiry(3600))
	second.Subscribe(2, "$share/g/t")
	time.Sleep(time.Second) // who is connected is told in the background

	h.Cut(h.giver, h.receiver)
	h.Cut(h.receiver, h.giver)
	leaver.Drop()
	time.Sleep(time.Second)
	node := h.leader
	if toSameNode {
		node = h.giver
	}
	mqtt.Dial(t, h.Cluster, node).SendConnect("first", mqtt.Clean)
	time.Sleep(11 * time.Second) // less than it takes until the leader relays the connection
	second.Silent(time.Second)
	h.kill(h.giver)
	h.Network().ResetStreams(h.Node(h.giver).Host(), h.Node(h.receiver).Host())
	h.Heal()

	got := []string{string(second.Receive().Payload), string(second.Receive().Payload)}
	require.ElementsMatch(t, []string{"sent", "queued"}, got)
	mqtt.Connect(t, h.Cluster, h.leader, "first", mqtt.Clean)
}
