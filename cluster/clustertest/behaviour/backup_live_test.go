package behaviour_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// keepReconnecting connects a device to one node after another, and acknowledges nothing. Some
// connections are given up before their CONNACK.
func (s *installation) keepReconnecting(ctx context.Context, number int) {
	random := rand.New(rand.NewPCG(uint64(number), 0))
	connect := connectOf(fmt.Sprint("device", number), day)
	connect.ProtocolVersion = packets.V5
	encoded, _ := connect.Append(nil, packets.V5)
	for syncx.Sleep(ctx, time.Duration(random.IntN(50))*time.Millisecond) {
		conn, err := s.broker(random.IntN(3)).Dial(ctx)
		if err != nil {
			continue
		}
		_ = conn.SetDeadline(time.Now().Add(time.Duration(random.IntN(600)) * time.Millisecond))
		_, _ = conn.Write(encoded)
		_, _ = io.Copy(io.Discard, conn)
		_ = conn.Close()
	}
}

func TestRestoreKeepsReconnectingClientsAway(t *testing.T) {
	longtest.SingleIfQuick(t)
	forKinds(t, kinds[1:], func(t *testing.T, kind string) {
		const devices = 20
		s := newInstallation(t, kind)
		for i := range devices {
			s.absent(i, fmt.Sprint("device", i), "t")
		}
		s.publish("t", "right")
		file, _ := s.backup(0)
		s.publish("t", "wrong")
		if c := s.cluster; c != nil {
			for i := range 9 {
				c.Network().SetDelay(c.Node(i/3).Host(), c.Node(i%3).Host(), 10*time.Millisecond)
			}
		}
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for i := range devices {
			wg.Go(func() { s.keepReconnecting(ctx, i) })
		}
		time.Sleep(2 * time.Second)
		_, err := s.broker(1).Restore(t.Context(), bytes.NewReader(file), shoal.BackupOptions{Replace: true})
		stop()
		wg.Wait()
		require.NoError(t, err)
		time.Sleep(time.Minute) // the last moves have ended
		for i := range devices {
			c := s.resume(i, fmt.Sprint("device", i))
			c.ExpectPublish("t", "right")
			c.ExpectQuiet()
		}
	})
}

// The CONNECTs time out at different steps of their moves. After the last step but one, the old node
// keeps the session unchanged for 30 seconds.
func TestRestoreWaitsForAnAbandonedMove(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	synctest.Test(t, func(t *testing.T) {
		const devices, hop = 50, 20 * time.Millisecond
		s := newInstallation(t, "replicated log")
		for i := range devices {
			s.absent(1, fmt.Sprint("device", i), "t")
		}
		file, _ := s.backup(0)
		for i := range 9 {
			s.cluster.Network().SetDelay(s.cluster.Node(i/3).Host(), s.cluster.Node(i%3).Host(), hop)
		}
		for i := range devices {
			require.NoError(t, s.broker(2).SetLimits(shoal.Limits{ConnectTimeout: time.Duration(i+1) * hop}))
			connect := connectOf(fmt.Sprint("device", i), day)
			connect.ProtocolVersion = packets.V5
			s.dial(2).Send(connect)
			synctest.Wait()
		}
		time.Sleep(time.Second)
		began := time.Now()
		_, err := s.broker(0).Restore(t.Context(), bytes.NewReader(file), shoal.BackupOptions{Replace: true})
		require.NoError(t, err)
		require.Greater(t, time.Since(began), 20*time.Second, "no move was abandoned")
		for i := range devices {
			s.resume(0, fmt.Sprint("device", i))
		}
	})
}

// stalledFile is a file whose second reading waits until resume is closed.
type stalledFile struct {
	*bytes.Reader
	resume chan struct{}
}

func (f stalledFile) ReadAt(p []byte, at int64) (int, error) {
	<-f.resume
	return f.Reader.ReadAt(p, at)
}

func TestClientsWaitAsLongAsTheNodeThatRestoresLives(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	synctest.Test(t, func(t *testing.T) {
		s := newInstallation(t, "replicated log")
		s.absent(0, "device", "t")
		s.publish("t", "m")
		data, _ := s.backup(0)
		file := stalledFile{bytes.NewReader(data), make(chan struct{})}
		var wg sync.WaitGroup
		defer wg.Wait()
		defer close(file.resume)
		wg.Go(func() { _, _ = s.broker(2).Restore(t.Context(), file, shoal.BackupOptions{Replace: true}) })
		time.Sleep(time.Minute)
		early := s.dial(0)
		early.Timeout = time.Minute
		require.Equal(t, packets.ServerUnavailable, early.TryConnect(connectOf("new", 0)).ReasonCode)

		s.cluster.Partition([]int{0, 1}, []int{2})
		time.Sleep(20 * time.Second)
		s.connect(0, "new")
		s.cluster.Heal()
	})
}

func savedBackup(t *testing.T) (path string) {
	from := newInstallation(t, "memory")
	from.absent(0, "device", "t")
	from.publish("t", "old")
	file, _ := from.backup(0)
	path = filepath.Join(t.TempDir(), "backup")
	require.NoError(t, os.WriteFile(path, file, 0o600))
	return path
}

func TestProgramRestoresOnceWhenItStarts(t *testing.T) {
	longtest.SingleIfQuick(t)
	forKinds(t, kinds[1:], func(t *testing.T, kind string) {
		publishAtOnce := func(ctx context.Context, b *shoal.Broker, _ func(error)) error {
			return b.Publish(ctx, shoal.Message{TopicName: "early", Payload: []byte("m"), QoS: 1, Retain: true})
		}
		s := newInstallation(t, kind, shoal.WithRestore(savedBackup(t)),
			shoal.WithService(shoal.Service{Name: "early", Run: publishAtOnce}))
		c := s.resume(1, "device")
		c.ExpectPublish("t", "old")
		c.ExpectQuiet()
		c.Disconnect()
		s.publish("t", "new")
		time.Sleep(time.Minute)
		status, err := s.broker(2).ClusterStatus(t.Context())
		require.NoError(t, err)
		require.Empty(t, status.Problems)
		require.NotContains(t, fmt.Sprint(status.Warnings), "restore")

		s.restart()
		c = s.resume(2, "device")
		c.ExpectPublish("t", "new")
		c.ExpectQuiet()
	})
}

func TestStartFailsIfItCannotRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New()
		start := func(opts ...shoal.Option) (*shoal.Broker, error) {
			b, err := shoal.New(append(opts, shoal.WithAnonymous(), shoal.WithStorage(store))...)
			require.NoError(t, err)
			return b, b.Start(t.Context())
		}
		b, err := start(shoal.WithRestore(filepath.Join(t.TempDir(), "missing")))
		require.ErrorIs(t, err, os.ErrNotExist)
		require.ErrorIs(t, b.Ready(t.Context()), shoal.ErrClosed)

		b, err = start()
		require.NoError(t, err)
		(&installation{t: t, single: b}).absent(0, "other", "t")
		require.NoError(t, b.Shutdown(t.Context()))
		_, err = start(shoal.WithRestore(savedBackup(t)))
		require.ErrorIs(t, err, shoal.ErrNotEmpty)
	})
}

// The file comes when all nodes run, so that they compete for it.
func TestProgramRestoresOnOneNodeOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := savedBackup(t)
		late := path + ".late"
		var log logBuffer
		s := &installation{t: t}
		time.AfterFunc(10*time.Second, func() { assert.NoError(t, os.Rename(path, late)) })
		s.startCluster("replicated log", []shoal.Option{
			shoal.WithAuthenticator(named{}), shoal.WithRestore(late),
			shoal.WithLogger(slog.New(slog.NewTextHandler(&log, nil))),
		})
		c := s.resume(2, "device")
		c.ExpectPublish("t", "old")
		c.ExpectQuiet()
		require.Contains(t, log.String(), "WithRestore "+late)
		require.Equal(t, 1, strings.Count(log.String(), "a backup was restored"))
	})
}

func TestHandlerWaitsWhileAllNodesAreDrained(t *testing.T) {
	forKinds(t, kinds[1:3], func(t *testing.T, kind string) {
		var log logBuffer
		logger := slog.New(slog.NewTextHandler(&log, nil))
		handled := make(chan string, 10)
		s := newInstallation(t, kind, shoal.WithLogger(logger),
			shoal.WithSubscription("readings", []string{"t"}, func(_ context.Context, m shoal.Message) error {
				handled <- string(m.Payload)
				return nil
			}))
		require.NoError(t, s.broker(0).Ready(t.Context()))
		nodes, _ := s.broker(0).Members()
		for i := range max(len(nodes), 1) {
			require.NoError(t, s.broker(i).Drain(t.Context(), shoal.DrainOptions{}))
		}
		s.publish("t", "m")
		time.Sleep(time.Minute)
		require.NotContains(t, log.String(), "closed pipe")
		_, self := s.broker(0).Members()
		require.NoError(t, s.broker(0).UndrainNode(t.Context(), self))
		require.Equal(t, "m", <-handled)
	})
}
