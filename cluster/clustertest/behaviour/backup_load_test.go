package behaviour_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
)

// roam connects a client to one node after another until ctx ends. It acknowledges nothing.
func roam(ctx context.Context, s *installation, id string, node int) {
	p := connectOf(id, day)
	p.ProtocolVersion = packets.V5
	p.Properties.ReceiveMaximum = packets.Some(uint16(2))
	connect, _ := packets.Append(nil, p, packets.V5)
	for ; ctx.Err() == nil; node++ {
		conn, err := s.broker(node).Dial(ctx)
		if err != nil {
			return
		}
		_, _ = conn.Write(connect)
		_, _ = packets.Read(conn, packets.V5, 1<<20)
		_ = conn.SetReadDeadline(time.Now().Add(time.Duration(node%7) * 5 * time.Millisecond))
		_, _ = io.Copy(io.Discard, conn)
		_ = conn.Close()
	}
}

// Half of the clients have a subscription of their own, and the others are a shared group.
func TestBackupsUnderLoadLackNothing(t *testing.T) {
	const clients = 8
	rounds := longtest.Or(t, 3, 25)
	forKinds(t, kinds[1:], func(t *testing.T, kind string) {
		s := newInstallation(t, kind)
		for i := 0; s.cluster != nil && i < 9; i++ {
			s.cluster.Network().SetDelay(s.cluster.Node(i/3).Host(), s.cluster.Node(i%3).Host(), time.Millisecond)
		}
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop()
		for i := range clients {
			s.absent(i, fmt.Sprint("c", i), []string{"t", "$share/g/t"}[i%2])
			wg.Go(func() { roam(ctx, s, fmt.Sprint("c", i), i) })
		}
		var acknowledged atomic.Int64
		wg.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				m := shoal.Message{TopicName: "t", Payload: []byte(strconv.Itoa(n)), QoS: 1}
				if err := s.broker(n).Publish(t.Context(), m); err != nil {
					t.Error(err)
					return
				}
				acknowledged.Add(1)
				time.Sleep(3 * time.Millisecond)
			}
		})
		for round := range rounds {
			time.Sleep(137 * time.Millisecond)
			before := int(acknowledged.Load())
			var file bytes.Buffer
			_, err := s.broker(round).Backup(t.Context(), &file, shoal.BackupOptions{})
			require.NoError(t, err)
			expectAll(restored(t, "memory", file.Bytes()), clients, before)
		}
		require.Greater(t, int(acknowledged.Load()), rounds)
	})
}

// expectAll checks that each subscriber, and the group, has the first messages.
func expectAll(s *installation, clients, count int) {
	group := make(map[string]int)
	for i := range clients {
		c := s.resume(0, fmt.Sprint("c", i))
		var got []string
		for seen := -1; seen < len(got); {
			seen = len(got)
			synctest.Wait()
			c.Quiesce()
			for _, p := range c.Stashed() {
				got = append(got, string(p.Payload))
			}
		}
		for n, payload := range got {
			if i%2 == 1 {
				group[payload]++
			} else if n < count {
				require.Equal(s.t, strconv.Itoa(n), payload, "client %d", i)
			}
		}
		require.True(s.t, i%2 == 1 || len(got) >= count, "client %d has %d of %d", i, len(got), count)
	}
	for n := range count {
		require.Equal(s.t, 1, group[strconv.Itoa(n)], "message %d of the group", n)
	}
}
