package behaviour_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/sleeptest"
	"github.com/shoalmq/shoal/packets"
)

func (s *installation) table(node int) *shoal.Table { return s.broker(node).Table("things") }

// records returns all records of a table as "key=value", read in pages of two.
func (s *installation) records(node int, name, prefix string) (all []string) {
	s.t.Helper()
	for o := (shoal.TableListOptions{Prefix: prefix, Limit: 2}); ; {
		page, err := s.broker(node).Table(name).List(s.t.Context(), o)
		require.NoError(s.t, err)
		for _, r := range page {
			all = append(all, r.Key+"="+string(r.Value))
			o.After = r.Key
		}
		if len(page) < o.Limit {
			return all
		}
	}
}

// put writes records that are given as "key=value", and returns their version.
func (s *installation) put(node int, name string, pairs ...string) uint64 {
	s.t.Helper()
	var list []shoal.Record
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		list = append(list, shoal.Record{Key: key, Value: []byte(value), Version: shoal.AnyVersion})
	}
	version, err := s.broker(node).Table(name).Put(s.t.Context(), list...)
	require.NoError(s.t, err)
	return version
}

func TestLifeOfATable(t *testing.T) {
	forKinds(t, kinds, func(t *testing.T, kind string) {
		s := newInstallation(t, kind)
		ctx := t.Context()
		require.Empty(t, s.records(0, "things", ""))
		all := []string{"\x00=\xff", "a=1", "a/1=", "a/2=2", "a/3=3", "b=4"}
		first := s.put(0, "things", all...)
		s.put(1, "thing", "s/a=of another table")
		s.put(1, "things2", "a=of another table")
		require.Equal(t, all, s.records(1, "things", ""))
		require.Equal(t, all[2:5], s.records(2, "things", "a/"))
		empty, err := s.table(2).Get(ctx, "a/1")
		require.NoError(t, err)
		require.Equal(t, shoal.Record{Key: "a/1", Value: []byte{}, Version: first}, empty)

		for _, stale := range []shoal.Record{
			{Key: "a", Value: []byte("x")}, {Key: "a", Version: first + 1}, {Key: "c", Version: first},
		} {
			_, err = s.table(1).Put(ctx, shoal.Record{Key: "new", Value: []byte("x")}, stale)
			require.ErrorIs(t, err, shoal.ErrConflict)
		}
		require.Equal(t, all, s.records(0, "things", ""), "a write that fails changes nothing")

		last := s.put(2, "things", "b=5")
		require.NoError(t, s.table(0).Delete(ctx, "b", last))
		s.restart()
		require.Equal(t, all[:5], s.records(1, "things", ""))
		n, err := s.table(0).Len(ctx)
		require.NoError(t, err)
		require.Equal(t, 5, n)
		require.Equal(t, 7, s.broker(0).Metrics().TableRecords)
		require.Greater(t, s.put(0, "things", "b=6"), last, "a version is not given twice")
		require.NoError(t, s.table(1).Delete(ctx, "a", first), "versions survive a restart")
	})
}

func TestEditorsOfATableDoNotOverwriteEachOther(t *testing.T) {
	forKinds(t, kinds[1:], func(t *testing.T, kind string) {
		s := newInstallation(t, kind)
		var editors sync.WaitGroup
		for node := range 3 {
			editors.Go(func() {
				for done := 0; done < 5; {
					r, err := s.table(node).Get(t.Context(), "marks")
					r.Value = append(r.Value, 'x')
					if err == nil {
						_, err = s.table(node).Put(t.Context(), r)
					}
					if err == nil {
						done++
					} else if !errors.Is(err, shoal.ErrConflict) {
						t.Error(err)
						return
					}
				}
			})
		}
		editors.Wait()
		require.Equal(t, []string{"marks=" + strings.Repeat("x", 15)}, s.records(0, "things", ""))
	})
}

func TestWriteWaitsForTheWatchersOfAllNodes(t *testing.T) {
	forKinds(t, kinds[1:], func(t *testing.T, kind string) {
		s := newInstallation(t, kind)
		ctx, cancel := context.WithCancel(t.Context())
		var delay atomic.Int64
		calls := make(chan []string, 10)
		ended := make(chan error)
		go func() {
			ended <- s.table(1).Watch(ctx, func(ctx context.Context, keys []string) {
				time.Sleep(time.Duration(delay.Load()))
				if len(keys) == 1 && keys[0] == "ask" {
					_, err := s.table(1).Put(ctx, shoal.Record{Key: "answer", Value: []byte{}})
					assert.NoError(t, err)
				}
				calls <- keys
			})
		}()
		require.Nil(t, <-calls)
		delay.Store(int64(time.Second))
		s.put(0, "others", "c=")
		s.put(0, "things", "b=", "a=")
		require.Len(t, calls, 1)
		require.Equal(t, []string{"a", "b"}, <-calls)

		began := time.Now()
		s.put(2, "things", "ask=")
		require.Less(t, time.Since(began), 3*time.Second, "a watcher does not wait for itself")
		require.Equal(t, [][]string{{"ask"}, {"answer"}}, [][]string{<-calls, <-calls})

		delay.Store(int64(20 * time.Second))
		s.put(0, "things", "late=")
		require.Empty(t, calls, "a write does not wait for ever")
		cancel()
		require.ErrorIs(t, <-ended, context.Canceled)
	})
}

func TestLimitsOfTables(t *testing.T) {
	forKinds(t, kinds[1:3], func(t *testing.T, kind string) {
		s := newInstallation(t, kind, shoal.WithTableLimit(2*int64(65+len("things")+1+100)))
		ctx := t.Context()
		value := strings.Repeat("v", 100)
		s.put(0, "things", "a="+value, "b="+value)
		_, err := s.table(1).Put(ctx, shoal.Record{Key: "c", Value: []byte{}})
		require.Equal(t, packets.QuotaExceeded, shoal.ReasonCodeOf(err, 0))
		require.ErrorContains(t, err, "raise WithTableLimit")
		s.put(1, "things", "a=shorter", "c=")

		many := make([]shoal.Record, 10_001)
		for i := range many {
			many[i].Key = fmt.Sprint(i)
		}
		for want, records := range map[string][]shoal.Record{
			"a key needs":    {{Key: strings.Repeat("k", 1025)}},
			"1 to 1024":      {{}},
			"the value has":  {{Key: "k", Value: make([]byte, 1<<20+1)}},
			"write twice":    {{Key: "k"}, {Key: "k"}},
			"bytes; split i": many,
		} {
			_, err = s.table(0).Put(ctx, records...)
			require.ErrorContains(t, err, want)
		}
		for _, name := range []string{"", "a/b", "Users", "a b c", strings.Repeat("n", 65)} {
			_, err = s.broker(0).Table(name).Get(ctx, "k")
			require.ErrorContains(t, err, "cannot have the name")
		}
	})
}

// The broker stores its time in a table. That record needs no space, and takes none from the users.
func TestStoredTimeIsOutsideTheLimitOfTables(t *testing.T) {
	forKinds(t, kinds[1:], func(t *testing.T, kind string) {
		s := newInstallation(t, kind, shoal.WithTableLimit(int64(65+len("things")+1)))
		time.Sleep(time.Second)
		require.Len(t, s.records(0, clock.Table, ""), 1)
		s.put(0, "things", "a=")
		_, err := s.table(1).Put(t.Context(), shoal.Record{Key: "a", Value: []byte("v"), Version: shoal.AnyVersion})
		require.ErrorContains(t, err, "raise WithTableLimit")
	})
}

func TestTableBeforeStartAndAfterShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := shoal.New(shoal.WithAnonymous())
		require.NoError(t, err)
		things := b.Table("things")
		ctx := t.Context()
		_, err = things.Get(ctx, "k")
		require.ErrorIs(t, err, shoal.ErrNotStarted)
		require.ErrorIs(t, things.Delete(ctx, "k", 0), shoal.ErrNotStarted)
		calls := make(chan []string, 1)
		ended := make(chan error)
		go func() { ended <- things.Watch(ctx, func(_ context.Context, k []string) { calls <- k }) }()
		synctest.Wait()
		require.Empty(t, calls)
		require.NoError(t, b.Start(ctx))
		require.Nil(t, <-calls)
		require.NoError(t, b.Shutdown(ctx))
		require.ErrorIs(t, <-ended, shoal.ErrClosed)
		require.ErrorIs(t, things.Delete(ctx, "k", 0), shoal.ErrClosed)

		b, err = shoal.New(shoal.WithAnonymous())
		require.NoError(t, err)
		require.NoError(t, b.Shutdown(ctx))
		require.ErrorIs(t, b.Table("things").Watch(ctx, func(context.Context, []string) {}), shoal.ErrClosed)
	})
}

func TestTablesInBackups(t *testing.T) {
	longtest.SingleIfQuick(t)
	next := map[string]string{
		"storage": "shared store", "shared store": "replicated log", "replicated log": "storage",
	}
	forKinds(t, kinds[1:], func(t *testing.T, kind string) {
		from := newInstallation(t, kind)
		ctx := t.Context()
		large := strings.Repeat("v", 900_000)
		from.put(0, "things", "a=1", "b=")
		for i := range 6 {
			from.put(1, "large", fmt.Sprint(i, "=", large))
		}
		var file bytes.Buffer
		summary, err := from.broker(2).Backup(ctx, &file, shoal.BackupOptions{})
		require.NoError(t, err)
		require.Equal(t, 8, summary.Records)

		small := newInstallation(t, "memory", shoal.WithTableLimit(1<<20))
		_, err = small.broker(0).Restore(ctx, bytes.NewReader(file.Bytes()), shoal.BackupOptions{})
		require.ErrorContains(t, err, "nothing was restored")
		require.Empty(t, small.records(0, "things", ""))

		to := newInstallation(t, next[kind])
		to.put(0, "things", "a=from the first start", "c=3")
		_, err = to.broker(0).Restore(ctx, bytes.NewReader(file.Bytes()), shoal.BackupOptions{})
		require.NoError(t, err)
		to.restart()
		require.Equal(t, []string{"a=1", "b=", "c=3"}, to.records(1, "things", ""))
		require.Len(t, to.records(2, "large", ""), 6)
	})
}

func TestRestoreReplacesWhatTheBackupLacks(t *testing.T) {
	forKinds(t, kinds, func(t *testing.T, kind string) {
		s := newInstallation(t, kind)
		ctx := t.Context()
		fill := func(name string) {
			s.put(0, "things", name+"=1", "both="+name)
			s.put(0, "others", name+"=1")
			for _, id := range []string{name, "both"} {
				c := s.connect(1, id)
				c.PublishRetained(1, "state/"+id, name)
				c.Subscribe(1, name)
				c.Disconnect()
			}
			require.NoError(t, s.broker(0).Publish(ctx, shoal.Message{TopicName: name, QoS: 1}))
			require.NoError(t, s.broker(0).Ban(ctx, shoal.Ban{ClientID: "banned by " + name}))
		}
		fill("right")
		var file bytes.Buffer
		_, err := s.broker(0).Backup(ctx, &file, shoal.BackupOptions{})
		require.NoError(t, err)
		fill("wrong")
		restore := func(o shoal.BackupOptions) string {
			summary, err := s.broker(2).Restore(ctx, bytes.NewReader(file.Bytes()), o)
			require.NoError(t, err)
			return summary.Others
		}
		require.Equal(t, "1 other record", restore(shoal.BackupOptions{Tables: []string{"things"}}))
		require.Equal(t, []string{"both=right", "right=1", "wrong=1"}, s.records(1, "things", ""))
		restore(shoal.BackupOptions{Tables: []string{"things"}, Replace: true})
		require.Equal(t, []string{"both=right", "right=1"}, s.records(1, "things", ""))
		require.Len(t, s.records(1, "others", ""), 2)

		require.Equal(t, `1 session ("wrong"); 1 retained message ("state/wrong"); 1 ban; 1 other record`,
			restore(shoal.BackupOptions{Replace: true}))
		s.restart()
		require.Equal(t, []string{"right=1"}, s.records(1, "others", ""))
		require.Len(t, s.broker(1).Bans(), 1)
		c := s.resume(0, "both")
		c.ExpectPublish("right", "")
		c.Subscribe(1, "state/both", "state/wrong")
		c.ExpectPublish("state/both", "right")
		c.ExpectQuiet()
	})
}

// failingAgain is a file that can be checked, and not read a second time.
type failingAgain struct{ *bytes.Reader }

func (failingAgain) ReadAt([]byte, int64) (int, error) { return 0, io.ErrClosedPipe }

func TestStatusShowsARestoreThatHasFailed(t *testing.T) {
	forKinds(t, kinds, func(t *testing.T, kind string) {
		s := newInstallation(t, kind)
		ctx := t.Context()
		c := s.connect(0, "c")
		c.Subscribe(1, "t")
		c.Disconnect()
		require.NoError(t, s.broker(0).Publish(ctx, shoal.Message{TopicName: "t", QoS: 1}))
		var file bytes.Buffer
		_, err := s.broker(0).Backup(ctx, &file, shoal.BackupOptions{})
		require.NoError(t, err)
		problems := func() string {
			status, err := s.broker(1).ClusterStatus(ctx)
			require.NoError(t, err)
			return strings.Join(status.Problems, "\n")
		}
		replace := shoal.BackupOptions{Replace: true}
		_, err = s.broker(0).Restore(ctx, failingAgain{bytes.NewReader(file.Bytes())}, replace)
		require.ErrorContains(t, err, "only a part")
		s.restart()
		require.Contains(t, problems(), "has not finished")

		_, err = s.broker(2).Restore(ctx, &file, replace)
		require.NoError(t, err)
		require.NotContains(t, problems(), "has not finished")
		c = s.resume(1, "c")
		c.ExpectPublish("t", "")
		c.ExpectQuiet()
	})
}

// The nodes need an entry in each queue where the single broker has stored a broadcast once.
func TestClusterAdoptsTheBroadcastsOfASingleBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := clustertest.NewSharedStorage()
		store.Page()
		s := newInstallation(t, "memory", shoal.WithStorage(store.Storage("single")),
			sleeptest.Extremes(1)) // every message is a broadcast
		s.absent(0, "one", "t")
		s.absent(0, "two", "t")
		synctest.Wait()
		s.publish("t", "before")
		require.NoError(t, s.single.Shutdown(t.Context()))

		s.cluster = clustertest.New(t, 3, clustertest.WithSharedStorage(store),
			clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{shoal.WithAuthenticator(named{})}
			}))
		s.resume(1, "one").ExpectPublish("t", "before")
		s.resume(2, "two").ExpectPublish("t", "before")
	})
}

// A store that the nodes share needs no backup on the way from a single broker to a cluster.
func TestClusterAdoptsTheSessionsOfASingleBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := clustertest.NewSharedStorage()
		s := newInstallation(t, "memory", shoal.WithStorage(store.Storage("single")))
		s.absent(0, "away", "t")
		s.publish("t", "before")
		require.NoError(t, s.single.Shutdown(t.Context()))

		store.Page()
		s.cluster = clustertest.New(t, 3, clustertest.WithSharedStorage(store),
			clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{shoal.WithAuthenticator(named{})}
			}))
		s.publish("t", "after")
		c := s.resume(1, "away")
		c.ExpectPublish("t", "before")
		c.ExpectPublish("t", "after")
	})
}

func TestClusterAdoptsTheBodiesThatASingleBrokerHasShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := clustertest.NewSharedStorage()
		store.Page()
		s := newInstallation(t, "memory", shoal.WithStorage(store.Storage("single")))
		s.absent(0, "one", "t")
		s.absent(0, "two", "t")
		payloads := kilobytes(300)
		for _, payload := range payloads {
			s.publish("t", payload)
		}
		require.NoError(t, s.single.Shutdown(t.Context()))

		s.cluster = clustertest.New(t, 3, clustertest.WithSharedStorage(store),
			clustertest.WithBroker(func(int) []shoal.Option {
				return []shoal.Option{shoal.WithAuthenticator(named{})}
			}))
		for _, id := range []string{"one", "two"} {
			c := s.resume(1, id)
			for _, payload := range payloads {
				c.ExpectPublish("t", payload)
			}
		}
	})
}
