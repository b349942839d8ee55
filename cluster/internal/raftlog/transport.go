package raftlog

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// rpcTimeout limits the duration of one request of raft. For a snapshot, it grows with the
	// size.
	rpcTimeout = 5 * time.Second
	// appendRetryMin and appendRetryMax are the shortest and the longest pause between attempts to
	// reach a follower.
	appendRetryMin = 20 * time.Millisecond
	appendRetryMax = 500 * time.Millisecond
	dialTimeout    = time.Second
)

var errNoVote = errors.New("this node has restarted without its log, or with less than it had, and does not vote before it has caught up")

// transport is raft's network transport with these additions:
//
//   - It records when a quorum has last answered, which determines the leader's own lease.
//   - It tells followers early what is committed.
//   - It tries to reach a lost follower all the time. After a long absence, raft alone would pause
//     for up to 10 s, and a node that returns would have to wait for that.
//   - It prevents that a node which has lost its votes votes or becomes a candidate.
//   - It handles requests that overlap the snapshot of this node; see snapshotLog.
type transport struct {
	*raft.NetworkTransport
	layer    *streamLayer
	logs     *snapshotLog
	consumer chan raft.RPC
	ctx      context.Context
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	suffrage atomic.Uint32 // a votingRight
	consents consents
	// founds reports whether this node has promised to begin its cluster. It cannot have voted in a
	// cluster that did not exist when the node started, so it votes regardless of suffrage.
	founds func() bool
	// leads reports whether this node is the leader in term, and id is one of its servers.
	leads func(term uint64, id raft.ServerID) bool
	// follows reports whether this node is a follower in term.
	follows func(term uint64) bool
	// voters returns the voters of raft's configuration.
	voters func() []raft.ServerID
	// notInstalled is why the last snapshot of the leader could not be installed.
	notInstalled atomic.Pointer[error]

	mu        sync.Mutex
	closed    bool
	followers map[raft.ServerID]*follower
}

// follower is what the leader's transport knows of a follower.
type follower struct {
	id   raft.ServerID
	wake chan struct{} // capacity 1

	mu        sync.Mutex
	addr      raft.ServerAddress
	term      uint64    // term to which the following fields belong, except committed
	confirmed time.Time // when the last request was sent that the follower has answered in term
	told      uint64    // the last commit index that the follower was sent in term
	committed uint64
	// matched is an empty append after the last entry that the follower has confirmed in term.
	matched raft.AppendEntriesRequest
	// restoring is the size of the last snapshot that the follower was sent.
	restoring uint64
}

func newTransport(nt *raft.NetworkTransport, layer *streamLayer, logs *snapshotLog,
	leads func(uint64, raft.ServerID) bool, follows func(uint64) bool,
	voters func() []raft.ServerID,
) *transport {
	ctx, cancel := context.WithCancel(context.Background())
	return &transport{
		NetworkTransport: nt, layer: layer, logs: logs, consumer: make(chan raft.RPC), ctx: ctx,
		cancel: cancel,
		founds: layer.id.founds, leads: leads, follows: follows, voters: voters,
		followers: make(map[raft.ServerID]*follower),
	}
}

// start begins to pass requests on to raft, which must have restored its snapshot.
func (t *transport) start() { t.wg.Go(t.consume) }

// Consumer implements raft.Transport.
func (t *transport) Consumer() <-chan raft.RPC { return t.consumer }

// consume passes requests on to raft, except for votes that this node must not cast.
func (t *transport) consume() {
	var seen candidates
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			if !t.admits(rpc.Command, &seen) {
				rpc.Respond(nil, errNoVote)
				continue
			}
			switch req := rpc.Command.(type) {
			case *raft.AppendEntriesRequest:
				t.logs.fit(req)
			case *raft.InstallSnapshotRequest:
				t.prepareInstall(&rpc, req)
			}
			select {
			case t.consumer <- rpc:
			case <-t.ctx.Done():
				rpc.Respond(nil, raft.ErrTransportShutdown)
				return
			}
		case <-t.ctx.Done():
			return
		}
	}
}

// stop ends all calls that wait for other nodes, so that raft can stop.
func (t *transport) stop() {
	t.mu.Lock()
	t.closed = true
	t.mu.Unlock()
	t.cancel()
	t.layer.hangUp()
}

// Close implements raft.WithClose. raft calls it after it has stopped.
func (t *transport) Close() error {
	t.stop()
	err := t.NetworkTransport.Close()
	t.NetworkTransport.CloseStreams()
	t.wg.Wait()
	return err
}

func (t *transport) follower(id raft.ServerID, addr raft.ServerAddress) *follower {
	t.mu.Lock()
	f := t.followers[id]
	if f == nil {
		f = &follower{id: id, wake: make(chan struct{}, 1)}
		t.followers[id] = f
		if !t.closed {
			t.wg.Go(func() { t.tellCommitted(f) })
		}
	}
	t.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.addr = addr
	return f
}

// AppendEntries implements raft.Transport.
func (t *transport) AppendEntries(id raft.ServerID, addr raft.ServerAddress,
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	f := t.follower(id, addr)
	heartbeat := req.PrevLogEntry == 0 && len(req.Entries) == 0 && req.LeaderCommitIndex == 0
	if !heartbeat {
		limitSize(req)
		f.sending(req)
	}
	for pause := appendRetryMin; ; pause = min(2*pause, appendRetryMax) {
		sent := time.Now()
		err := t.NetworkTransport.AppendEntries(id, addr, req, resp)
		if err == nil {
			f.answered(sent, req, resp)
			if !heartbeat {
				f.matches(req, resp)
			}
			return nil
		}
		if heartbeat || !t.leads(req.Term, id) {
			return err
		}
		select {
		case <-time.After(pause):
		case <-t.ctx.Done():
			return err
		}
		if !t.leads(req.Term, id) {
			return err
		}
	}
}

// AppendEntriesPipeline implements raft.Transport.
func (t *transport) AppendEntriesPipeline(id raft.ServerID,
	addr raft.ServerAddress,
) (raft.AppendPipeline, error) {
	p, err := t.NetworkTransport.AppendEntriesPipeline(id, addr)
	if err != nil {
		return nil, err
	}
	q := &pipeline{
		AppendPipeline: p, logs: t.logs, follower: t.follower(id, addr),
		answers: make(chan raft.AppendFuture), closed: make(chan struct{}),
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, errors.Join(raft.ErrTransportShutdown, p.Close())
	}
	t.wg.Go(q.passOn)
	return q, nil
}

// sending records the commit index in a request.
func (f *follower) sending(req *raft.AppendEntriesRequest) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.enter(req.Term)
	index, _ := lastEntry(req)
	f.told = max(f.told, min(req.LeaderCommitIndex, index))
}

// enter discards what belongs to an earlier term. The caller holds f.mu.
func (f *follower) enter(term uint64) {
	if f.term < term {
		f.term, f.confirmed, f.told, f.matched = term, time.Time{}, 0, raft.AppendEntriesRequest{}
	}
}

// lastEntry returns index and term of the last entry to which a request refers.
func lastEntry(req *raft.AppendEntriesRequest) (index, term uint64) {
	if n := len(req.Entries); n > 0 {
		return req.Entries[n-1].Index, req.Entries[n-1].Term
	}
	return req.PrevLogEntry, req.PrevLogTerm
}

// matches records that the follower has the entries of a request.
func (f *follower) matches(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	if !resp.Success || resp.Term != req.Term {
		return
	}
	index, term := lastEntry(req)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.enter(req.Term)
	if f.term != req.Term || index <= f.matched.PrevLogEntry {
		return
	}
	f.matched = raft.AppendEntriesRequest{
		RPCHeader: req.RPCHeader, Term: req.Term, PrevLogEntry: index, PrevLogTerm: term,
	}
	f.pokeIfNews()
}

// news returns the commit index for the follower, and whether it is necessary to send it. The
// caller holds f.mu.
func (f *follower) news() (index uint64, worth bool) {
	index = min(f.committed, f.matched.PrevLogEntry)
	return index, index > f.told
}

// pokeIfNews wakes tellCommitted if there is a new commit index. The caller holds f.mu.
func (f *follower) pokeIfNews() {
	if _, worth := f.news(); worth {
		select {
		case f.wake <- struct{}{}:
		default:
		}
	}
}

func (f *follower) answered(sent time.Time, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) {
	if !resp.Success || resp.Term != req.Term {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.enter(req.Term)
	if f.term == req.Term && sent.After(f.confirmed) {
		f.confirmed = sent
	}
}

// confirmed returns a time after which a quorum of voters has confirmed the leader of the term. ok
// is false if there is none yet.
func (t *transport) confirmed(term uint64, self raft.ServerID,
	servers []raft.Server,
) (at time.Time, ok bool) {
	var times []time.Time
	voters := 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if s.ID == self {
			times = append(times, time.Now())
			continue
		}
		t.mu.Lock()
		f := t.followers[s.ID]
		t.mu.Unlock()
		if f == nil {
			continue
		}
		f.mu.Lock()
		if f.term == term && !f.confirmed.IsZero() {
			times = append(times, f.confirmed)
		}
		f.mu.Unlock()
	}
	quorum := voters/2 + 1
	if voters == 0 || len(times) < quorum {
		return time.Time{}, false
	}
	slices.SortFunc(times, func(a, b time.Time) int { return b.Compare(a) })
	return times[quorum-1], true
}

// committed is called on the leader when it has applied an entry.
func (t *transport) committed(index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, f := range t.followers {
		f.mu.Lock()
		f.committed = index
		f.pokeIfNews()
		f.mu.Unlock()
	}
}

// tellCommitted sends empty appends with the commit index to one follower, up to the last entry
// that the follower has confirmed.
func (t *transport) tellCommitted(f *follower) {
	for {
		select {
		case <-f.wake:
		case <-t.ctx.Done():
			return
		}
		f.mu.Lock()
		req, addr := f.matched, f.addr
		index, worth := f.news()
		if worth {
			f.told = index
		}
		f.mu.Unlock()
		req.LeaderCommitIndex = index
		if !worth || !t.leads(req.Term, f.id) {
			continue
		}
		sent := time.Now()
		var resp raft.AppendEntriesResponse
		if t.NetworkTransport.AppendEntries(f.id, addr, &req, &resp) == nil {
			f.answered(sent, &req, &resp)
		}
	}
}
