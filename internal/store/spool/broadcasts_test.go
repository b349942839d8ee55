package spool

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// fleet does with Broadcasts what the engine does, and keeps each queue in memory too.
type fleet struct {
	*Broadcasts
	t       *testing.T
	store   *lateFailure
	pending []kv.Op
	devices []*device
}

type device struct {
	Summary
	space string
	last  uint64
	queue []session.Entry
}

// lateFailure is a store whose next Commit can fail after it was applied.
type lateFailure struct {
	mapStore
	fails bool
}

func (s *lateFailure) Commit(ctx context.Context, ops []kv.Op) error {
	err := s.mapStore.Commit(ctx, ops)
	if s.fails {
		s.fails = false
		return errors.New("no answer")
	}
	return err
}

func newFleet(t *testing.T, devices int) *fleet {
	f := &fleet{t: t, store: new(lateFailure)}
	f.store.spaces = make(map[string]map[string][]byte)
	for i := range devices {
		f.devices = append(f.devices, &device{space: kv.SessionPrefix + strconv.Itoa(i)})
	}
	f.restart()
	return f
}

func (f *fleet) write(ops ...kv.Op) { f.pending = append(f.pending, ops...) }

func (f *fleet) flush() {
	for len(f.pending) > 0 {
		ops := f.pending
		f.pending = nil
		for f.Commit(f.t.Context(), ops) != nil {
		}
	}
}

func (f *fleet) restart() {
	f.flush()
	f.Broadcasts = NewBroadcasts(f.store, NewBodies(f.write))
	for _, d := range f.devices {
		d.Summary = Summary{}
		d.last = 0
		reader := QueueReader{
			Entry: func(e session.Entry) { d.last = e.Seq },
			List:  func(key, value []byte) error { return f.Restore(&d.Summary, key, value) },
		}
		require.NoError(f.t, f.Scan(f.t.Context(), d.space, nil, reader.Read))
	}
	noFlush := func(context.Context) error { return nil }
	require.NoError(f.t, f.bodies.Sweep(f.t.Context(), f.store, noFlush))
}

func (f *fleet) push(d *device, e session.Entry) {
	d.last++
	e.Seq = d.last
	if IsShareable(&e) {
		f.write(f.Add(d.space, &d.Summary, &e))
	} else {
		f.write(EntryOp(d.space, &e))
	}
	e.Broadcast = false
	d.queue = append(d.queue, e)
}

func (f *fleet) end(d *device, i int) {
	f.write(d.AppendEndOps(nil, d.space, &d.queue[i])...)
	d.queue = slices.Delete(d.queue, i, i+1)
}

func (f *fleet) forget(d *device) {
	f.write(d.DeleteSpace(d.space)...)
	d.queue = nil
	d.last = 0
}

// check reads a queue in pages.
func (f *fleet) check(store kv.Storage, d *device, pageLen int) {
	f.flush()
	var got []session.Entry
	page := Page{Space: d.space, From: 1, Through: d.last}
	page.Limit = session.Size{Len: pageLen, Bytes: 1 << 20}
	for page.From <= page.Through {
		entries, through, err := Read(f.t.Context(), store, page)
		require.NoError(f.t, err)
		got = append(got, entries...)
		page.From = through + 1
	}
	require.Len(f.t, got, len(d.queue))
	for i := range got {
		require.Equal(f.t, appendEntry(nil, &d.queue[i]), appendEntry(nil, &got[i]))
	}
}

func (f *fleet) storedBytes() (n int) {
	f.flush()
	for _, space := range f.store.spaces {
		for key, value := range space {
			n += len(key) + len(value)
		}
	}
	return n
}

func broadcastEntry(number int) session.Entry {
	return session.Entry{QoS: 1, Broadcast: true, Msg: &session.Message{
		ID: session.ID{Origin: 7, Number: uint64(number)}, TopicName: "t", QoS: 1,
		Payload: []byte(strconv.Itoa(number)),
	}}
}

func TestQueuesWithBroadcastsAgainstAModel(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 0))
			f := newFleet(t, 4)
			failures := seed%2 == 1
			for n := range 2500 {
				d := f.devices[r.IntN(len(f.devices))]
				switch step := r.IntN(1000); {
				case step < 650:
					e := broadcastEntry(n)
					e.Broadcast = r.IntN(10) > 0
					for _, d := range f.devices {
						e.SubIDs = []uint32{300, 2}[:r.IntN(22)/10]
						if r.IntN(4) > 0 {
							f.push(d, e)
						}
					}
				case step < 900 && len(d.queue) > 0:
					f.end(d, r.IntN(2)*r.IntN(len(d.queue)))
				case step < 900+int(seed):
					f.forget(d)
				case step < 990:
					f.store.fails = failures && r.IntN(3) == 0
					f.flush()
				case step < 997:
					f.check(f, d, 1+r.IntN(400))
				default:
					f.restart()
				}
			}
			for _, d := range f.devices[:2] {
				f.check(f, d, 1000)
				for len(d.queue) > 0 {
					f.end(d, len(d.queue)-1)
				}
			}
			for _, d := range f.devices[2:] {
				f.check(f, d, 1000)
				f.forget(d)
			}
			if failures {
				f.restart()
			}
			require.Zero(t, f.storedBytes())
			require.Empty(t, f.numbers)
		})
	}
}

func TestReferencesTakeLittleSpace(t *testing.T) {
	const devices, messages = 20, 2000
	r := rand.New(rand.NewPCG(1, 2))
	for name, c := range map[string]struct {
		gets     func(device, message int) bool
		perEntry float64
	}{
		"all":     {func(_, _ int) bool { return true }, 0.1},
		"in turn": {func(device, message int) bool { return device%2 == message%2 }, 0.1},
		"random":  {func(_, _ int) bool { return r.IntN(2) == 0 }, 1.5},
	} {
		f := newFleet(t, devices)
		entries := 0
		for n := range messages {
			for i, d := range f.devices {
				if c.gets(i, n) {
					f.push(d, broadcastEntry(n))
					entries++
				}
			}
		}
		f.flush()
		require.Len(t, f.store.spaces[kv.SpaceBodies], messages, name)
		delete(f.store.spaces, kv.SpaceBodies)
		require.Less(t, float64(f.storedBytes())/float64(entries), c.perEntry, name)
	}
}

// The repeated Commit finds the list of the next session, which it must not count as ended.
func TestRepeatedCommitKeepsTheBroadcastsOfTheNextSession(t *testing.T) {
	f := newFleet(t, 2)
	d, other := f.devices[0], f.devices[1]
	f.push(d, broadcastEntry(1))
	f.flush()
	f.forget(d)
	f.push(d, broadcastEntry(2))
	f.push(other, broadcastEntry(2))
	f.store.fails = true
	f.flush()
	f.forget(other)
	f.check(f, d, 10)
}

func TestCopiesNeedNoBroadcasts(t *testing.T) {
	f := newFleet(t, 1)
	d := f.devices[0]
	for n := range 300 {
		e := broadcastEntry(n)
		e.Broadcast = n%7 > 0
		f.push(d, e)
	}
	f.flush()
	copies, err := f.Copies(t.Context(), d.space)
	require.NoError(t, err)
	f.write(copies...)
	f.check(f.store, d, 50)
	require.Len(t, slices.Collect(maps.Keys(f.store.spaces[d.space])), 300)
}

func TestDamagedListIsAnError(t *testing.T) {
	for _, value := range []string{"", "\x06\x08", "\x05\x80", "\x05\x0a\x00", "\x05\x0a\xff\x7f"} {
		f := newFleet(t, 1)
		d := f.devices[0]
		f.push(d, broadcastEntry(1))
		f.flush()
		f.store.spaces[d.space][string(listKey(1))] = []byte(value)
		require.Error(t, f.Scan(t.Context(), d.space, nil, nil), "%q", value)
		require.Error(t, f.Scan(t.Context(), d.space, EntryKey(1), nil), "%q", value)
		f.forget(d)
		f.restart()
		require.Zero(t, f.storedBytes())
	}
}
