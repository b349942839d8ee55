package clustertest

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/shards"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// SharedStorage is a storage in memory that all nodes of a cluster share, like a Redis server,
// and that can fail on demand. Its data survives the nodes and the [Cluster]. Create one with
// [NewSharedStorage] and pass it to [WithSharedStorage]. All methods may be called
// concurrently.
type SharedStorage struct {
	mu      sync.Mutex
	primary *server
	// During a Split, the nodes in apart still use former.
	former *server
	apart  []string
	opened uint64      // number of handles so far
	runs   int         // number of restarts and failovers
	away   error       // the result of every call, unless it is nil
	full   error       // the result of every write, unless it is nil
	paged  bool        // see Page
	filled bool        // see Fill
	memory int64       // see LimitMemory
	passed int         // see Scanned
	lost   func() bool // decides whether a blocked write is lost; see Crash
	// gate blocks all calls until it is closed. It is nil if calls are not blocked.
	gate  chan struct{}
	gates map[string]chan struct{} // the same for the writes of one node
}

// server has the data of one run of a primary.
type server struct {
	spaces map[string]map[string][]byte // the values are never changed in place
	marks  map[string]mark
	run    int
	// isolatedAt is when it has lost its replicas; zero if it has not.
	isolatedAt time.Time
}

// copy returns a server with the same data.
func (v *server) copy(run int) *server {
	spaces := make(map[string]map[string][]byte, len(v.spaces))
	for name, entries := range v.spaces {
		spaces[name] = maps.Clone(entries)
	}
	marks := make(map[string]mark, len(v.marks))
	maps.Copy(marks, v.marks)
	return &server{spaces: spaces, marks: marks, run: run}
}

// serverOf returns the primary that a node reaches. The caller holds s.mu.
func (s *SharedStorage) serverOf(node string) *server {
	if slices.Contains(s.apart, node) {
		return s.former
	}
	return s.primary
}

// mark is the Fence and the number of the call that last wrote to a Space.
type mark struct {
	fence shoal.Fence
	call  uint64
}

// NewSharedStorage returns an empty store.
func NewSharedStorage() *SharedStorage {
	return &SharedStorage{
		primary: new(server).copy(0),
		gates:   make(map[string]chan struct{}),
	}
}

// WithSharedStorage gives all nodes the same storage.
func WithSharedStorage(s *SharedStorage) Option { return func(o *options) { o.shared = s } }

// Page makes the store a [shoal.PagedFencedStorage] for the nodes that start from now on. Empty and
// Backup then lose the backlogs.
func (s *SharedStorage) Page() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.paged = true
}

// Fill makes the store report that it is full, or that it has space again; see
// [shoal.FullTeller].
func (s *SharedStorage) Fill(full bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.filled = full
}

// LimitMemory gives the storage a size, as maxmemory does in Redis. The nodes are told how much of
// it the keys and values leave free. Writes beyond it still succeed; see [SharedStorage.Fill].
func (s *SharedStorage) LimitMemory(bytes int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.memory = bytes
}

// Scanned returns how many entries of sessions all calls of Scan have passed so far.
func (s *SharedStorage) Scanned() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.passed
}

// Fail makes all further calls return err, like a server that is not running. Fail(nil) ends
// this.
func (s *SharedStorage) Fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.away = err
	s.lost = nil
}

// FailWrites makes all further writes return err, like a server without memory. Reads still
// work. FailWrites(nil) ends this.
func (s *SharedStorage) FailWrites(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.full = err
}

// Crash simulates a server that crashes during its work. Calls that are blocked by Hang or Hold
// return err at once. For each blocked write, lost decides whether it is lost or was carried
// out before the crash; the caller cannot tell the difference. All further calls return err
// until Fail(nil).
func (s *SharedStorage) Crash(err error, lost func() bool) {
	s.mu.Lock()
	s.away, s.lost = err, lost
	s.mu.Unlock()
	s.Resume()
}

// Empty deletes all data, like FLUSHALL, or like the restart of a server that had stored
// nothing.
func (s *SharedStorage) Empty() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.primary.spaces)
	clear(s.primary.marks)
}

// Backup copies all data. The function that it returns replaces the data by this copy,
// like the restart of a server that has stored nothing since.
func (s *SharedStorage) Backup() (restore func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	backup := s.primary.copy(0)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.runs++
		s.primary = backup.copy(s.runs)
	}
}

// Split gives the store two primaries, as a partition does to Redis with Sentinel. The given nodes
// stay with the old primary, which has lost its replicas. All others use a replica that has taken
// over. The function that Split returns ends this, and discards what the old primary has received
// since. There can be only one Split at a time.
func (s *SharedStorage) Split(nodes ...string) (join func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.apart = slices.Clone(nodes)
	s.former = s.primary
	s.former.isolatedAt = time.Now()
	s.runs++
	s.primary = s.former.copy(s.runs)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.apart = nil
		s.former = nil
	}
}

// Hang blocks all further calls until Resume, or until their context ends. Writes whose context
// has ended are carried out after Resume, like those that are in the buffers of a server.
func (s *SharedStorage) Hang() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.gate == nil {
		s.gate = make(chan struct{})
	}
}

// Hold blocks the writes of one node, like a slow connection. They are carried out after
// Resume, even if the node was killed in the meantime.
func (s *SharedStorage) Hold(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.gates[node] == nil {
		s.gates[node] = make(chan struct{})
	}
}

// Resume ends Hang and all Holds.
func (s *SharedStorage) Resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.gate != nil {
		close(s.gate)
		s.gate = nil
	}
	for _, gate := range s.gates {
		close(gate)
	}
	clear(s.gates)
}

// Storage returns the storage for the node with the given name, for brokers that were not
// created by [New]. Closing it does not delete the data.
func (s *SharedStorage) Storage(node string) shoal.FencedStorage { return s.handle(node) }

func (s *SharedStorage) handle(node string) *sharedHandle {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened++
	return &sharedHandle{s: s, node: node, calls: s.opened * callsOfOne, Layout: shards.Of(s)}
}

// callsOfOne is more than the number of calls of one process. The calls of each process have
// greater numbers than those of all processes that were started earlier, as they have for a real
// server. If two processes write with the same Fence, which the contract forbids, the store refuses
// the one that was started earlier.
const callsOfOne = 1 << 40

// sharedHandle is the store for one run of a node.
type sharedHandle struct {
	*shards.Layout // nil unless the store has shards

	s         *SharedStorage
	node      string
	freeSpace int64  // see WithFreeSpace
	calls     uint64 // protected by s.mu, like closed
	closed    bool
}

var _ shoal.PagedFencedStorage = (*sharedHandle)(nil)

// Shared implements shoal.SharedStorage.
func (h *sharedHandle) Shared() bool { return true }

// Paged implements shoal.PagedStorage.
func (h *sharedHandle) Paged(used shoal.Storage) bool {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	return used == h && h.s.paged
}

// Full implements shoal.FullTeller.
func (h *sharedHandle) Full(context.Context) bool {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	return h.s.filled
}

// FreeMemory implements shoal.MemoryTeller.
func (h *sharedHandle) FreeMemory() int64 {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	if h.s.memory == 0 {
		return cmp.Or(h.freeSpace, math.MaxInt64)
	}
	free := h.s.memory
	for _, space := range h.s.serverOf(h.node).spaces {
		for key, value := range space {
			free -= int64(len(key) + len(value))
		}
	}
	return max(0, free)
}

// Runs implements shoal.RunTeller.
func (h *sharedHandle) Runs(ctx context.Context) (runs []string, err error) {
	err = h.read(ctx, func() { runs = []string{strconv.Itoa(h.s.serverOf(h.node).run)} })
	return runs, err
}

// Close implements shoal.Storage.
func (h *sharedHandle) Close() error {
	h.pull()
	return nil
}

// pull ends all calls of the node, like kill -9.
func (h *sharedHandle) pull() {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.closed = true
}

// begin returns the gates for which a call must wait, and the number of the call.
func (h *sharedHandle) begin(ctx context.Context,
	write bool,
) (gates []chan struct{}, call uint64, err error) {
	if err := ctx.Err(); err != nil {
		return nil, 0, err
	}
	s := h.s
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case h.closed:
		return nil, 0, shoal.ErrStorageClosed
	case s.away != nil:
		return nil, 0, s.away
	case write && s.full != nil:
		return nil, 0, s.full
	case kv.RefusesIsolated(ctx) && time.Since(s.serverOf(h.node).isolatedAt) < kv.IsolationLimit:
		return nil, 0, kv.ErrIsolated
	}
	if s.gate != nil {
		gates = append(gates, s.gate)
	}
	if gate := s.gates[h.node]; gate != nil && write {
		gates = append(gates, gate)
	}
	h.calls++
	return gates, h.calls, nil
}

// Commit implements shoal.Storage.
func (h *sharedHandle) Commit(ctx context.Context, ops []shoal.Op) error {
	_, err := h.CommitFenced(ctx, ops, nil)
	return err
}

// CommitFenced implements shoal.FencedStorage.
func (h *sharedHandle) CommitFenced(ctx context.Context, ops []shoal.Op,
	fences map[string]shoal.Fence,
) ([]string, error) {
	return h.CommitPaged(ctx, shoal.PagedOps(ops), fences)
}

// CommitPaged implements shoal.PagedFencedStorage.
func (h *sharedHandle) CommitPaged(ctx context.Context, ops []shoal.PagedOp,
	fences map[string]shoal.Fence,
) ([]string, error) {
	bySpace := make(map[string][]shoal.PagedOp)
	for i := range ops {
		op := &ops[i]
		if err := op.Check(); err != nil {
			return nil, fmt.Errorf("clustertest: commit: space %q: %w", op.Space, err)
		}
		own := shoal.PagedOp{
			Space: op.Space, Key: slices.Clone(op.Key), End: slices.Clone(op.End),
			Value: append(slices.Clone(op.Value), op.Body...),
		}
		bySpace[op.Space] = append(bySpace[op.Space], own)
	}
	for space := range fences {
		if bySpace[space] == nil {
			bySpace[space] = []shoal.PagedOp{}
		}
	}
	fences = maps.Clone(fences)
	if err := h.Reach(ctx, slices.Collect(maps.Keys(bySpace))...); err != nil {
		return nil, fmt.Errorf("clustertest: commit: %w", err)
	}
	gates, call, err := h.begin(ctx, true)
	if err != nil {
		return nil, fmt.Errorf("clustertest: commit: %w", err)
	}
	if len(gates) == 0 {
		return h.s.apply(h.node, bySpace, fences, call)
	}
	type outcome struct {
		stale []string
		err   error
	}
	done := make(chan outcome, 1)
	go func() {
		for _, gate := range gates {
			<-gate
		}
		stale, err := h.s.applyLate(h.node, bySpace, fences, call)
		done <- outcome{stale, err}
	}()
	select {
	case o := <-done:
		return o.stale, o.err
	case <-ctx.Done():
		return nil, fmt.Errorf("clustertest: commit: %w", ctx.Err())
	}
}

// applyLate is apply for a write that was blocked. The server may have crashed meanwhile.
func (s *SharedStorage) applyLate(node string, bySpace map[string][]shoal.PagedOp,
	fences map[string]shoal.Fence, call uint64,
) (stale []string, err error) {
	s.mu.Lock()
	away, lost := s.away, s.lost != nil && s.away != nil && s.lost()
	s.mu.Unlock()
	if lost {
		return nil, fmt.Errorf("clustertest: commit: %w", away)
	}
	stale, err = s.apply(node, bySpace, fences, call)
	if away != nil {
		return nil, fmt.Errorf("clustertest: commit: %w", away)
	}
	return stale, err
}

func (s *SharedStorage) apply(node string, bySpace map[string][]shoal.PagedOp,
	fences map[string]shoal.Fence, call uint64,
) (stale []string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	v := s.serverOf(node)
	for space, ops := range bySpace {
		if f, fenced := fences[space]; fenced {
			last := v.marks[space]
			switch c := f.Compare(last.fence); {
			case c < 0:
				stale = append(stale, space)
				continue
			case c == 0 && call < last.call:
				err = fmt.Errorf("clustertest: commit: space %q: overtaken by a later call", space)
				continue
			}
			v.marks[space] = mark{f, call}
		}
		for i := range ops {
			v.applyOne(&ops[i])
		}
	}
	return stale, err
}

func (v *server) applyOne(op *shoal.PagedOp) {
	entries := v.spaces[op.Space]
	switch {
	case op.Key == nil:
		delete(v.spaces, op.Space)
		return
	case op.Value == nil:
		if op.End == nil {
			delete(entries, string(op.Key))
		} else {
			maps.DeleteFunc(entries, func(key string, _ []byte) bool {
				return string(op.Key) <= key && key < string(op.End)
			})
		}
		if len(entries) == 0 {
			delete(v.spaces, op.Space)
		}
		return
	case entries == nil:
		entries = make(map[string][]byte)
		v.spaces[op.Space] = entries
	}
	entries[string(op.Key)] = op.Value
}

// read waits until the store is not blocked, and then calls fn with the store locked.
func (h *sharedHandle) read(ctx context.Context, fn func()) error {
	gates, _, err := h.begin(ctx, false)
	if err != nil {
		return err
	}
	for _, gate := range gates {
		select {
		case <-gate:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	if len(gates) > 0 && h.s.away != nil {
		return h.s.away
	}
	fn()
	return nil
}

// Scan implements shoal.Storage. It passes the entries as they were when it was called.
func (h *sharedHandle) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	if err := h.Reach(ctx, space); err != nil {
		return fmt.Errorf("clustertest: scan %q: %w", space, err)
	}
	var entries map[string][]byte
	err := h.read(ctx, func() { entries = maps.Clone(h.s.serverOf(h.node).spaces[space]) })
	if err != nil {
		return fmt.Errorf("clustertest: scan %q: %w", space, err)
	}
	for _, key := range slices.Sorted(maps.Keys(entries)) {
		if key < string(from) {
			continue
		}
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("clustertest: scan %q: %w", space, err)
		}
		if strings.HasPrefix(space, kv.SessionPrefix) {
			h.s.mu.Lock()
			h.s.passed++
			h.s.mu.Unlock()
		}
		if err := fn([]byte(key), slices.Clone(entries[key])); err != nil {
			return err
		}
	}
	return nil
}

// Spaces implements shoal.FencedStorage.
func (h *sharedHandle) Spaces(ctx context.Context, prefix string,
	fn func(space string) error,
) error {
	var names []string
	err := h.read(ctx, func() { names = slices.Sorted(maps.Keys(h.s.serverOf(h.node).spaces)) })
	if err != nil {
		return fmt.Errorf("clustertest: spaces: %w", err)
	}
	for _, name := range names {
		if strings.HasPrefix(name, prefix) {
			if err := fn(name); err != nil {
				return err
			}
		}
	}
	return nil
}
