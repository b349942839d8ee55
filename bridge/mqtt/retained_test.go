package mqtt_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// lossy is a connection that loses what is written to it while the line is down.
type lossy struct {
	net.Conn
	down *atomic.Bool
}

func (l lossy) Write(b []byte) (int, error) {
	if l.down.Load() {
		return len(b), nil
	}
	return l.Conn.Write(b)
}

func retain(t *testing.T, b *shoal.Broker, qos packets.QoS, topic, payload string) {
	t.Helper()
	require.NoError(t, b.Publish(t.Context(),
		shoal.Message{TopicName: topic, Payload: []byte(payload), QoS: qos, Retain: true}))
}

// seen subscribes to a topic. The function returns the payloads that have come since its last call.
// It needs virtual time.
func seen(t *testing.T, b *shoal.Broker, topic string) func() []string {
	t.Helper()
	sub, err := b.Subscribe(t.Context(), []string{topic}, shoal.SubscribeOptions{QoS: 1})
	require.NoError(t, err)
	return func() (payloads []string) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		for {
			m, err := sub.Next(ctx)
			if err != nil {
				return payloads
			}
			payloads = append(payloads, string(m.Payload))
		}
	}
}

// What is retained on one side during an outage is retained on both sides afterwards.
func TestRetainedMessagesAfterAnOutage(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		version       packets.Version
		rule, message packets.QoS
		unnoticed     bool // the bridge still writes to the dead connection
		cleanStart    bool
		backlog       int
	}{
		{version: packets.V311},
		{version: packets.V311, rule: 2},
		{version: packets.V311, message: 1},
		{version: packets.V311, unnoticed: true},
		{version: packets.V311, rule: 2, message: 2},
		{version: packets.V311, rule: 1, message: 1, backlog: 50},
		{version: packets.V311, rule: 1, backlog: 50},
		{version: packets.V5},
		{version: packets.V5, cleanStart: true, unnoticed: true},
	} {
		t.Run(fmt.Sprintf("%+v", tc), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				far, err := shoal.New(shoal.WithAnonymous())
				require.NoError(t, err)
				require.NoError(t, far.Start(t.Context()))
				defer bridgetest.Stop(t, far)
				var down atomic.Bool
				l := new(line)
				all := []mqtt.Rule{{Filter: "#", QoS: tc.rule, QoS0: tc.rule == 0}}
				near := bridgetest.Start(t, mqtt.New(mqtt.Config{
					Addresses: []string{"far"}, ClientID: "bridge", Version: tc.version,
					TryPrivate: true, CleanStart: tc.cleanStart, Out: all, In: all, Buffer: 8,
					Dial: func(ctx context.Context, _ string) (net.Conn, error) {
						if down.Load() {
							return nil, errors.New("the line is down")
						}
						nc, err := far.Dial(ctx)
						l.mu.Lock()
						defer l.mu.Unlock()
						l.nc = nc
						return lossy{nc, &down}, err
					},
				}))
				time.Sleep(time.Second)
				for _, topic := range []string{"here", "deleted", "there"} {
					retain(t, near, tc.message, topic, "old")
				}
				time.Sleep(time.Second)
				down.Store(true)
				if !tc.unnoticed {
					l.cut()
				}
				time.Sleep(time.Second)
				for range tc.backlog {
					require.NoError(t, near.Publish(t.Context(), shoal.Message{TopicName: "x", QoS: 1}))
				}
				time.Sleep(time.Second)
				retain(t, near, tc.message, "here", "between")
				retain(t, near, tc.message, "here", "new")
				retain(t, near, tc.message, "deleted", "")
				since := seen(t, near, "here")
				time.Sleep(time.Second)
				l.cut()
				time.Sleep(time.Second)
				retain(t, far, tc.message, "there", "new")
				down.Store(false)
				time.Sleep(time.Minute)
				require.NotContains(t, since(), "old")
				for side, b := range map[string]*shoal.Broker{"near": near, "far": far} {
					require.Equal(t, []string{"new"}, seen(t, b, "here")(), side)
					require.Equal(t, []string{"new"}, seen(t, b, "there")(), side)
					require.Empty(t, seen(t, b, "deleted")(), side)
				}
			})
		})
	}
}
