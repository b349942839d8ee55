package stream

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/topics"
)

// A stream keeps what any node asks for that now runs: the messages of all their filters, up to the
// greater limits. So the nodes tell each other their settings, first when they start, and each node
// applies the sum to the histories that it owns. It adds a filter before it answers. It removes one
// only when it knows the settings of all nodes.

// settingsRequest has the streams of a node, and is answered with those of the other node.
const settingsRequest = "stream/settings"

// settings has what the nodes ask for. Store.mu guards it.
type settings struct {
	peers   map[string]peer   // by the name of the node
	sum     map[string]Stream // by the name of the stream; it never changes
	isHeard bool              // all nodes have answered
}

// peer is the last answer of another node.
type peer struct {
	streams map[string]Stream // nil if it does not know settingsRequest
	at      time.Time
}

// plus returns a stream that keeps what both keep.
func (s Stream) plus(other Stream) Stream {
	s.Filters = slices.Concat(s.Filters, other.Filters)
	slices.Sort(s.Filters)
	s.Filters = slices.Compact(s.Filters)
	s.Bytes = max(s.Bytes, other.Bytes)
	if s.Age != 0 && (other.Age == 0 || other.Age > s.Age) {
		s.Age = other.Age
	}
	return s
}

// Wanted returns what the nodes together ask of a stream. It returns false if none has it.
func (st *Store) Wanted(name string) (_ Stream, ok bool) {
	st.mu.Lock()
	defer st.mu.Unlock()
	s, ok := st.settings.sum[name]
	return s, ok
}

// Agree exchanges the settings with the other nodes, and applies them to the histories of this one.
func (st *Store) Agree(ctx context.Context) error {
	var asking sync.WaitGroup
	for _, node := range st.otherNodes() {
		asking.Go(func() { st.exchange(ctx, node) })
	}
	asking.Wait()
	st.addUp()
	return st.applyFilters(ctx)
}

func (st *Store) otherNodes() []string {
	if cl := st.b.Cluster(); cl != nil {
		return cl.OtherMembers()
	}
	return nil
}

// exchangeTimeout is how long exchange waits for the peer to apply our filters.
const exchangeTimeout = 15 * time.Second

// exchange leaves a node that does not answer to the next call of Agree.
func (st *Store) exchange(ctx context.Context, node string) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	asked := time.Now()
	answer, err := st.b.Cluster().Ask(ctx, node, settingsRequest, encodeSettings(st.cfg.Streams))
	var streams map[string]Stream
	if err == nil {
		streams, err = decodeSettings(answer)
	}
	if err == nil || membership.IsUnknownRequest(err) {
		st.hear(node, peer{streams, asked})
	}
}

// hear records the settings of a node, and reports whether they are new.
func (st *Store) hear(node string, p peer) (isNew bool) {
	st.mu.Lock()
	defer st.mu.Unlock()
	old, known := st.settings.peers[node]
	if p.at.Before(old.at) { // the node has restarted since it was asked
		return false
	}
	st.settings.peers[node] = p
	return !known || !bytes.Equal(encodeSettings(old.streams), encodeSettings(p.streams))
}

func (st *Store) serveSettings(ctx context.Context, from string, request []byte) ([]byte, error) {
	streams, err := decodeSettings(request)
	if err == nil && st.hear(from, peer{streams, time.Now()}) {
		st.addUp()
		err = st.applyFilters(ctx)
	}
	return encodeSettings(st.cfg.Streams), err
}

// joinTime is how long the settings of a node count before this one knows it as a member.
const joinTime = 10 * time.Second

// addUp brings settings.sum up to date.
func (st *Store) addUp() {
	members := st.otherNodes()
	sum := maps.Clone(st.cfg.Streams)
	st.adding.Lock()
	defer st.adding.Unlock()
	st.mu.Lock()
	s := &st.settings
	maps.DeleteFunc(s.peers, func(node string, p peer) bool {
		return !slices.Contains(members, node) && time.Since(p.at) > joinTime
	})
	for _, p := range s.peers {
		for name, asked := range p.streams {
			if other, ok := sum[name]; ok {
				asked = asked.plus(other)
			}
			sum[name] = asked
		}
	}
	isSilent := func(node string) bool { return s.peers[node].at.IsZero() }
	s.isHeard = !slices.ContainsFunc(members, isSilent)
	hasChanged := !bytes.Equal(encodeSettings(s.sum), encodeSettings(sum))
	s.sum = sum
	st.mu.Unlock()
	if hasChanged {
		st.indexFilters(sum)
		st.b.SetStreams(roomOf(sum))
		for _, h := range st.allHistories() {
			syncx.Notify(h.wake)
		}
	}
}

// indexFilters sets Store.byFilter.
func (st *Store) indexFilters(sum map[string]Stream) {
	index := topics.NewIndex[string]()
	for _, name := range st.names {
		for _, filter := range sum[name].Filters {
			index.Add(filter, name)
		}
	}
	st.byFilter.Store(index)
}

func roomOf(streams map[string]Stream) map[string]int {
	room := make(map[string]int)
	for name, s := range streams {
		room[name] = s.room()
	}
	return room
}

// memoryShare is the memory limit divided by what all histories together may have in memory.
const memoryShare = 8

// limitsOf returns the limits of a history of a stream. It returns false while they are not known.
func (st *Store) limitsOf(name string) (_ Limits, known bool) {
	most := st.MemoryCap()
	st.mu.Lock()
	defer st.mu.Unlock()
	s, wanted := st.settings.sum[name]
	if most > 0 {
		s.Bytes = min(s.Bytes, most)
	}
	return s.Limits, wanted && st.settings.isHeard
}

// MemoryCap returns the size to which the memory limit holds each history, or 0 if it does not.
func (st *Store) MemoryCap() int64 {
	limit := st.b.MemoryLimit()
	if limit == 0 || st.b.HasPagedStore() {
		return 0
	}
	return max(1, limit/memoryShare/max(1, st.filled.Load()))
}

func encodeSettings(streams map[string]Stream) []byte {
	b := record.New()
	for _, name := range slices.Sorted(maps.Keys(streams)) {
		s := streams[name]
		b = codec.AppendString(b, name)
		b = codec.AppendUint(b, uint64(s.Age))
		b = codec.AppendUint(b, uint64(s.Bytes))
		b = codec.AppendUint(b, uint64(len(s.Filters)))
		for _, f := range s.Filters {
			b = codec.AppendString(b, f)
		}
	}
	return b
}

func decodeSettings(data []byte) (map[string]Stream, error) {
	in, err := record.Open(data)
	if err != nil {
		return nil, err
	}
	streams := make(map[string]Stream)
	for in.More() {
		name := in.String()
		s := Stream{Limits: Limits{Age: time.Duration(in.Uint()), Bytes: int64(in.Uint())}}
		for range in.Count() {
			s.Filters = append(s.Filters, in.String())
		}
		streams[name] = s
	}
	return streams, in.Err()
}
