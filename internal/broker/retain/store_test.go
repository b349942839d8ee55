package retain_test

import (
	"bytes"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/retain"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

type fixture struct {
	retain.Store
	totals     limits.Accounts
	unreliable atomic.Bool
}

func newFixture() *fixture {
	f := new(fixture)
	f.totals.Init()
	f.Init(&f.totals, now, func() bool { return !f.unreliable.Load() })
	return f
}

func now() int64 { return time.Now().UnixNano() }

func (f *fixture) set(topic, payload string) {
	f.Set(&core.Message{TopicName: topic, Payload: []byte(payload)})
}

func rest(c *retain.Cursor) (names []string) {
	for m := c.Peek(); m != nil; m = c.Next() {
		names = append(names, m.TopicName)
	}
	return names
}

func TestMatchesAsNamesDoes(t *testing.T) {
	levels := []string{"", "a", "a!", "a.", "a0", "b", "$", "$s", "%", "\x01", "*", "\"", "é"}
	path := func(t *rapid.T, levels []string) string {
		return strings.Join(rapid.SliceOfN(rapid.SampledFrom(levels), 1, 4).Draw(t, "levels"), "/")
	}
	rapid.Check(t, func(t *rapid.T) {
		f := newFixture()
		var model topics.Names[bool]
		for range rapid.IntRange(0, 40).Draw(t, "topics") {
			prefix := path(t, levels)
			for i := range rapid.SampledFrom([]int{1, 1, 1, 2, 30}).Draw(t, "below") {
				topic := prefix
				if i > 0 || topic == "" {
					topic = fmt.Sprintf("%s/%d/%s", prefix, i, levels[i%len(levels)])
				}
				f.set(topic, strings.Repeat("x", 100))
				model.Set(topic, true)
			}
		}
		for range 30 {
			filter := path(t, append([]string{"+", "+", "+", "+", "+", "+"}, levels...))
			filter += rapid.SampledFrom([]string{"", "/#"}).Draw(t, "end")
			if filter == "" {
				filter = "#"
			}
			first := path(t, levels) + rapid.SampledFrom([]string{"", "\x00"}).Draw(t, "behind")
			var all, want, got []string
			for name := range model.All {
				if topics.Match(filter, name) {
					all = append(all, name)
				}
			}
			require.Equal(t, all, rest(f.Cursor(filter, f.LastNumber(), nil)), filter)
			require.Equal(t, all != nil, f.Any(filter, func(uint64, core.ID) bool { return true }))
			model.MatchFrom(filter, first, func(name string, _ bool) bool {
				want = append(want, name)
				return true
			})
			f.From(filter, first, func(name string, _ *core.Message) bool {
				got = append(got, name)
				return true
			})
			require.Equal(t, want, got, "%q from %q", filter, first)
		}
	})
}

func TestMessageComesBackWhole(t *testing.T) {
	for _, size := range []int{1, 5000} {
		for _, publisher := range []string{"", "lamp", "elsewhere"} {
			for _, timed := range []bool{false, true} {
				f := newFixture()
				m := &core.Message{
					ID: core.ID{Origin: 7, Number: 8}, TopicName: "room/lamp/on",
					Payload: bytes.Repeat([]byte("x"), size), QoS: 2, Retain: true,
					Publisher:  publisher,
					Properties: &packets.Properties{ContentType: packets.Some("text")},
					Origin:     &core.Origin{PacketID: 3, At: 4}, Expires: now() + int64(time.Hour),
				}
				m.SetArrivedAt(now())
				m.SetTimed(timed)
				m.SetDurability(2)
				f.Set(m)
				snapshot := f.Snapshot(9)
				got, _ := f.Get(m.TopicName)
				m.Retained = f.LastNumber()
				require.Equal(t, m, got)
				require.True(t, f.Has(got))

				f.set(m.TopicName, "later")
				require.False(t, f.Has(got))
				encoded := record.AppendMessage([]byte{9}, m)
				require.Equal(t, [][]byte{encoded}, slices.Collect(snapshot))
				f.Stop()
			}
		}
	}
}

func TestCursorLeavesOutWhatHasChanged(t *testing.T) {
	f := newFixture()
	for _, topic := range []string{"a", "b", "c", "d", "e/x", "f"} {
		f.set(topic, "old")
	}
	c := f.Cursor("#", f.LastNumber(), []*core.Message{{TopicName: "last"}})
	c.Skips = func(topic string) bool { return topic == "e/x" }
	first := c.Peek()
	require.Equal(t, "a", first.TopicName)
	require.True(t, c.IsCurrent(first))
	f.set("a", "new")
	require.False(t, c.IsCurrent(first))
	f.set("c", "")
	f.set("cc", "new")
	require.Equal(t, []string{"b", "d", "f", "last"}, rest(c))
}

func TestSubscribersShareALargeMessage(t *testing.T) {
	f := newFixture()
	f.set("firmware", strings.Repeat("x", 1<<20))
	first := f.Cursor("#", f.LastNumber(), nil).Peek()
	runtime.GC()
	require.Same(t, first, f.Cursor("firmware", f.LastNumber(), nil).Peek())

	payload := weak.Make(&first.Payload[0])
	f.OnChange(func(_, _ *core.Message) {}) // which decodes the old message again
	f.set("firmware", "")
	runtime.GC()
	require.Nil(t, payload.Value(), "the store keeps a message that is no longer retained")
	runtime.KeepAlive(f)
}

func TestExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		expired := make(chan string, 10)
		f.OnExpired(func(topic string) { expired <- topic })
		set := func(topic string, d time.Duration) {
			expires := now() + int64(d)
			f.Set(&core.Message{TopicName: topic, Payload: []byte("x"), Expires: expires})
		}
		after := func(d time.Duration) (list []string) {
			synctest.Sleep(d)
			for len(expired) > 0 {
				list = append(list, <-expired)
			}
			return list
		}
		set("late", 9*time.Second)
		set("a/2", 2*time.Second)
		set("a/1", 2*time.Second)
		set("stays", time.Second)
		f.set("stays", "without expiry")
		set("longer", time.Second)
		set("longer", 5*time.Second)
		require.Empty(t, after(2*time.Second-1))
		require.Equal(t, []string{"a/1", "a/2"}, after(1))

		f.unreliable.Store(true)
		require.Empty(t, after(4*time.Second))
		f.unreliable.Store(false)
		require.Equal(t, []string{"longer"}, after(retain.ClockRetryInterval))
		require.Equal(t, []string{"late"}, after(2*time.Second))
		require.Equal(t, 1, f.Len())
		require.Zero(t, f.totals.Parts())

		set("stopped", time.Second)
		f.Stop()
		require.Empty(t, after(time.Minute))
	})
}

func TestMessagesCountForTheirTenants(t *testing.T) {
	f := newFixture()
	own := naming.TenantRoot + "acme/state"
	for _, topic := range []string{own, naming.TenantRoot + "acme2/state", "shared/a"} {
		f.set(topic, "x")
	}
	require.EqualValues(t, len(own)+1, f.totals.Find("acme").Used(limits.RetainedBytes))
	f.Clear()
	require.Zero(t, f.totals.Parts())
	require.Zero(t, f.totals.Whole.Used(limits.RetainedBytes))
}

// status returns the retained message of a device of a fleet.
func status(i int) *core.Message {
	id := fmt.Sprintf("device-%08x", uint32(i)*2654435761)
	m := &core.Message{
		ID: core.ID{Origin: uint64(now()), Number: uint64(i)}, TopicName: "dev/" + id + "/status",
		Publisher: id, Payload: make([]byte, 60), QoS: 1, Retain: true,
	}
	m.SetArrivedAt(now())
	m.SetTimed(true)
	return m
}

func fleet(devices int) *fixture {
	f := newFixture()
	for i := range devices {
		f.Set(status(i))
	}
	return f
}

func TestHeapOfAMessage(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	const devices = 50_000
	before := alone.Heap(t)
	f := fleet(devices)
	each := (alone.Heap(t) - before) / devices
	t.Log(each)
	require.Less(t, int(each), 145)
	runtime.KeepAlive(f)
}

func BenchmarkStore(b *testing.B) {
	const devices = 200_000
	f := fleet(devices)
	b.Run("Set", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			f.Set(status(i % devices))
		}
	})
	for _, filter := range []string{"dev/+/status", "dev/+/other", "+/device-9e3779b1/#"} {
		b.Run("Subscribe/"+strings.ReplaceAll(filter, "/", "."), func(b *testing.B) {
			for b.Loop() {
				c := f.Cursor(filter, f.LastNumber(), nil)
				for m := c.Peek(); m != nil; m = c.Next() {
					c.IsCurrent(m)
				}
			}
		})
	}
	b.Run("Snapshot", func(b *testing.B) {
		for b.Loop() {
			for range f.Snapshot() {
			}
		}
	})
	b.Run("Restore", func(b *testing.B) {
		var list []*core.Message
		for _, m := range f.All {
			list = append(list, m)
		}
		for b.Loop() {
			restored := newFixture()
			for _, m := range list {
				restored.Restore(m)
			}
		}
	})
}

// BenchmarkManyFilters has a subscription for each hundred messages, which finds a hundred of them
// in as many sites. The time includes the building of the index.
func BenchmarkManyFilters(b *testing.B) {
	for _, n := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				f := newFixture()
				for i := range n {
					f.set(fmt.Sprintf("site/%d/dev%d/state", i/20, i%(n/100)), `{"value": 21.5}`)
				}
				b.StartTimer()
				for i := range n / 100 {
					rest(f.Cursor(fmt.Sprintf("site/+/dev%d/state", i), f.LastNumber(), nil))
				}
				f.Stop()
			}
		})
	}
}
