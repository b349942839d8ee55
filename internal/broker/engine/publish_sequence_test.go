package engine

import (
	"net"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// withUnfinishedMessage returns a connection whose first message waits for first.finish.
func withUnfinishedMessage(t *testing.T, version packets.Version) (c *Conn, batch *Batch,
	first *ack.Pending,
) {
	t.Helper()
	b := New(Config{})
	s := b.newSession("client")
	_, server := net.Pipe()
	c = NewConn(b, server, InProcess)
	c.s, c.version, s.conn = s, version, c
	batch = b.NewBatch()
	batch.conn = c
	first = new(Routed).Pending()
	first.Add()
	c.ackPublish(batch, AckSlot{ID: 1, Type: packets.TypePubAck}, first)
	return c, batch, first
}

// Guarantee 8: a message is refused, and the client gets no answer because an earlier message is
// not acknowledged yet. If the client loses its connection now, it sends the refused message again.
// So the connection accepts no later ones until the client has the answer. Otherwise subscribers
// would get those first.
func TestNothingIsAcceptedBehindAMessageThatComesAgain(t *testing.T) {
	const v3, v5, puback, rec = packets.V311, packets.V5, packets.TypePubAck, packets.TypePubRec
	unstored := errCannotStore.ReasonCode
	full := packets.QuotaExceeded
	for name, tc := range map[string]struct {
		version    packets.Version
		answer     packets.Type
		code       packets.ReasonCode
		unfinished bool // another recipient has not accepted or refused the message yet
		comesAgain bool // the connection ends without an answer
		waits      bool // the next message waits until the first one is acknowledged
		early      bool // the message is refused before it is routed
	}{
		"MQTT 3 cannot refuse":        {v3, puback, full, false, true, false, false},
		"MQTT 3, in part":             {v3, puback, full, true, true, false, false},
		"MQTT 5 refuses at once":      {v5, puback, unstored, false, false, true, true},
		"QoS 2, some may have it":     {v5, rec, unstored, false, true, false, false},
		"QoS 2, in part":              {v5, rec, unstored, true, true, false, false},
		"MQTT 3, but it was accepted": {v3, puback, packets.Success, false, false, false, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, batch, first := withUnfinishedMessage(t, tc.version)
				second := new(Routed).Pending()
				if tc.early {
					p := &packets.Publish{QoS: 1, PacketID: 2}
					require.Nil(t, c.answerRefused(batch, p, &refusal{code: tc.code}))
				} else {
					second.Add()
					second.Finish(tc.code)
					if tc.unfinished {
						second.Add()
					}
					c.ackPublish(batch, AckSlot{ID: 2, Type: tc.answer}, second)
				}
				var end *connEnd
				accepted := make(chan bool, 1)
				go func() {
					end = c.receivePublish(batch,
						&packets.Publish{QoS: 1, PacketID: 3, TopicName: "t"}, 0)
					accepted <- end == nil
				}()
				synctest.Wait()
				require.Equal(t, tc.waits, len(accepted) == 0)
				require.Equal(t, !tc.comesAgain, c.checkFence() == nil, "for messages with QoS 0")
				require.Nil(t, c.closing.Load(), "the first message can still be acknowledged")
				first.Finish(packets.Success)
				require.Equal(t, !tc.comesAgain, <-accepted)
				if tc.comesAgain {
					require.Equal(t, tc.code, end.code)
				}
				require.NotZero(t, c.out.Len())
				require.Equal(t, tc.comesAgain && !tc.unfinished, c.closing.Load() != nil)
			})
		})
	}
}

// A message that was sent before the client could know of a temporary refusal ends the connection.
// A client that has waited for the answer may go on.
func TestMessageBehindATemporaryRefusal(t *testing.T) {
	for name, waits := range map[string]bool{"the client waits": true, "it does not": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, batch, first := withUnfinishedMessage(t, packets.V5)
				c.b.cfg.Compatibility.RefusalCodes = true
				first.Finish(errCannotStore.ReasonCode)
				require.False(t, c.hasOutput())
				if waits {
					synctest.Sleep(refusalDelay)
					require.True(t, c.hasOutput())
				}
				end := c.receivePublish(batch, &packets.Publish{QoS: 1, PacketID: 2, TopicName: "t"}, 0)
				require.Equal(t, waits, end == nil)
			})
		})
	}
}

// A client whose refused message cannot be answered, because an earlier one is not finished, does
// not wait forever: its connection ends.
func TestNoMessageWaitsLongForTheAnswerToARefusedOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, batch, _ := withUnfinishedMessage(t, packets.V5)
		publish := func(id uint16, code packets.ReasonCode) *connEnd {
			p := &packets.Publish{QoS: 1, PacketID: id, TopicName: "t"}
			if code.IsError() {
				return c.answerRefused(batch, p, &refusal{code: code})
			}
			return c.receivePublish(batch, p, 0)
		}
		require.Nil(t, publish(2, packets.NotAuthorized))
		began := time.Now()
		end := publish(3, packets.Success)
		require.NotNil(t, end)
		require.Equal(t, packets.ServerBusy, end.code)
		require.Equal(t, membership.LeaseWait, time.Since(began))
	})
}

// TestMembersLeaveWhileTheStoreIsAskedFor checks that a member can leave a shared group while a
// publisher looks for members whose messages must be stored.
func TestMembersLeaveWhileTheStoreIsAskedFor(t *testing.T) {
	b := New(Config{})
	b.journal = b.newLocalJournal(kv.NewWriter(nil, b.log))
	var members []*Subscription
	for _, id := range []string{"one", "two"} {
		sub := newSubscription("$share/g/t", 1, nil)
		sub.s = b.newSession(id)
		members = append(members, sub)
		b.join(sub, nil)
	}
	first := members[0].s
	first.mu.Lock()
	lasts := make(chan any, 1)
	go func() {
		defer func() { lasts <- recover() }()
		r := &Routed{packet: new(packets.Publish)}
		r.cannotBeStoredFor(b.groups.Get("$share/g/t"))
	}()
	for range 1000 { // until it waits for the session
		runtime.Gosched()
	}
	b.leave(members[1])
	first.mu.Unlock()
	require.Nil(t, <-lasts, "a panic")
}
