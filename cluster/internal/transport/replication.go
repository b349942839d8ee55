package transport

import (
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// follower is what the leader's transport knows of a follower.
type follower struct {
	id   raft.ServerID
	wake chan struct{} // capacity 1

	mu         sync.Mutex
	addr       raft.ServerAddress
	term       uint64    // term to which the following fields belong, except committed
	confirmed  time.Time // when the last request was sent that the follower has answered in term
	sentCommit uint64    // the last commit index that the follower was sent in term
	committed  uint64
	// matched is an empty append after the last entry that the follower has confirmed in term.
	matched raft.AppendEntriesRequest
	// snapshotSize is the size of the last snapshot that the follower was sent.
	snapshotSize uint64
}

func (t *Transport) follower(id raft.ServerID, addr raft.ServerAddress) *follower {
	t.mu.Lock()
	f := t.followers[id]
	if f == nil {
		f = &follower{id: id, wake: make(chan struct{}, 1)}
		t.followers[id] = f
		if !t.closed {
			t.wg.Go(func() { t.sendCommitIndex(f) })
		}
	}
	t.mu.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.addr = addr
	return f
}

// AppendEntries implements raft.Transport.
func (t *Transport) AppendEntries(id raft.ServerID, addr raft.ServerAddress,
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	f := t.follower(id, addr)
	heartbeat := req.PrevLogEntry == 0 && len(req.Entries) == 0 && req.LeaderCommitIndex == 0
	if !heartbeat {
		limitSize(req)
		f.recordSend(req)
	}
	for pause := appendRetryMin; ; pause = min(2*pause, appendRetryMax) {
		sent := time.Now()
		err := t.NetworkTransport.AppendEntries(id, addr, req, resp)
		if err == nil {
			f.recordAnswer(sent, req, resp)
			if !heartbeat {
				f.recordMatch(req, resp)
			}
			return nil
		}
		if heartbeat || !t.isLeader(req.Term, id) {
			return err
		}
		if err.Error() == errNoRoom.Error() { // only the text arrives
			if t.logs.first() > req.PrevLogEntry+1 {
				return err // raft finds that the entries are deleted, and sends its snapshot
			}
			pause = noRoomPause
		}
		select {
		case <-time.After(pause):
		case <-t.ctx.Done():
			return err
		}
		if !t.isLeader(req.Term, id) {
			return err
		}
	}
}

// AppendEntriesPipeline implements raft.Transport.
func (t *Transport) AppendEntriesPipeline(id raft.ServerID,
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
	t.wg.Go(q.relayAnswers)
	return q, nil
}

// recordSend records the commit index in a request.
func (f *follower) recordSend(req *raft.AppendEntriesRequest) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.enterTerm(req.Term)
	index, _ := lastEntry(req)
	f.sentCommit = max(f.sentCommit, min(req.LeaderCommitIndex, index))
}

// enterTerm discards what belongs to an earlier term. The caller holds f.mu.
func (f *follower) enterTerm(term uint64) {
	if f.term < term {
		f.term = term
		f.confirmed = time.Time{}
		f.sentCommit = 0
		f.matched = raft.AppendEntriesRequest{}
	}
}

// lastEntry returns index and term of the last entry to which a request refers.
func lastEntry(req *raft.AppendEntriesRequest) (index, term uint64) {
	if n := len(req.Entries); n > 0 {
		return req.Entries[n-1].Index, req.Entries[n-1].Term
	}
	return req.PrevLogEntry, req.PrevLogTerm
}

// recordMatch records that the follower has the entries of a request.
func (f *follower) recordMatch(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) {
	if !resp.Success || resp.Term != req.Term {
		return
	}
	index, term := lastEntry(req)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.enterTerm(req.Term)
	if f.term != req.Term || index <= f.matched.PrevLogEntry {
		return
	}
	f.matched = raft.AppendEntriesRequest{
		RPCHeader: req.RPCHeader, Term: req.Term, PrevLogEntry: index, PrevLogTerm: term,
	}
	f.notifyIfAdvanced()
}

// nextCommit returns the commit index for the follower, and whether it is greater than the last one
// that was sent. The caller holds f.mu.
func (f *follower) nextCommit() (index uint64, advanced bool) {
	index = min(f.committed, f.matched.PrevLogEntry)
	return index, index > f.sentCommit
}

// notifyIfAdvanced wakes sendCommitIndex if there is a new commit index. The caller holds f.mu.
func (f *follower) notifyIfAdvanced() {
	if _, advanced := f.nextCommit(); advanced {
		syncx.Notify(f.wake)
	}
}

func (f *follower) recordAnswer(sent time.Time, req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) {
	if !resp.Success || resp.Term != req.Term {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.enterTerm(req.Term)
	if f.term == req.Term && sent.After(f.confirmed) {
		f.confirmed = sent
	}
}

// QuorumConfirmed returns a time after which a quorum of voters has confirmed the leader of the
// term. ok is false if there is none yet.
func (t *Transport) QuorumConfirmed(term uint64, self raft.ServerID,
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

// Committed makes the leader send a new commit index to the followers. Call it for each applied
// entry.
func (t *Transport) Committed(index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, f := range t.followers {
		f.mu.Lock()
		f.committed = index
		f.notifyIfAdvanced()
		f.mu.Unlock()
	}
}

// sendCommitIndex sends empty appends with the commit index to one follower, up to the last entry
// that the follower has confirmed.
func (t *Transport) sendCommitIndex(f *follower) {
	for syncx.Await(t.ctx, f.wake) == nil {
		f.mu.Lock()
		req, addr := f.matched, f.addr
		index, advanced := f.nextCommit()
		if advanced {
			f.sentCommit = index
		}
		f.mu.Unlock()
		req.LeaderCommitIndex = index
		if !advanced || !t.isLeader(req.Term, f.id) {
			continue
		}
		sent := time.Now()
		var resp raft.AppendEntriesResponse
		if t.NetworkTransport.AppendEntries(f.id, addr, &req, &resp) == nil {
			f.recordAnswer(sent, &req, &resp)
		}
	}
}

// pipeline receives all answers from raft's pipeline, even if raft does not read them any more.
// raft stops reading when it is no longer the leader, while it may still be sending a request.
// Without this, both sides would block forever, and so would raft's shutdown. The number of stored
// answers is limited by the requests in flight, because raft sends no more after it has stopped
// reading.
type pipeline struct {
	raft.AppendPipeline
	logs     raft.LogStore
	follower *follower
	answers  chan raft.AppendFuture
	closed   chan struct{}
	once     sync.Once
}

// relayAnswers passes answers on until Close.
func (p *pipeline) relayAnswers() {
	var waiting []raft.AppendFuture
	for {
		var out chan raft.AppendFuture
		var next raft.AppendFuture
		if len(waiting) > 0 {
			out = p.answers
			next = waiting[0]
		}
		select {
		case f := <-p.AppendPipeline.Consumer():
			if f.Error() == nil {
				p.follower.recordMatch(f.Request(), f.Response())
			}
			waiting = append(waiting, f)
		case out <- next:
			waiting = waiting[1:]
		case <-p.closed:
			return
		}
	}
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.answers }

// Close implements raft.AppendPipeline.
func (p *pipeline) Close() error {
	p.once.Do(func() { close(p.closed) })
	return p.AppendPipeline.Close()
}

func (p *pipeline) AppendEntries(req *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	limitSize(req)
	extendRequest(p.logs, req)
	future, err := p.AppendPipeline.AppendEntries(req, resp)
	if err == nil {
		p.follower.recordSend(req)
	}
	return future, err
}

// raft sends a request to a follower each time it is notified, but it is notified only once for all
// entries that arrive in the meantime. One request has at most MaxAppendEntries entries. So a
// follower that is further behind after a burst of entries would remain behind, and would get only
// one request for each CommitTimeout. To avoid this, the transport adds more entries to a request
// that is full. raft then continues after the last entry that was sent.
const (
	catchUpEntries = 4096
	catchUpBytes   = 4 << 20
)

// limitSize removes entries from the end of a request that is larger than one with entries of the
// usual size. The first entry remains. raft continues after the last entry that was sent.
func limitSize(req *raft.AppendEntriesRequest) {
	size := 0
	for i, e := range req.Entries {
		size += len(e.Data)
		if size > (MaxAppendEntries+1)*EntryBytes && i > 0 {
			req.Entries = req.Entries[:i]
			return
		}
	}
}

// extendRequest adds to a full request the entries that follow in the log.
func extendRequest(logs raft.LogStore, req *raft.AppendEntriesRequest) {
	n := len(req.Entries)
	if n < MaxAppendEntries {
		return
	}
	size := 0
	for _, e := range req.Entries {
		size += len(e.Data)
	}
	last, err := logs.LastIndex()
	if err != nil {
		return
	}
	for i := req.Entries[n-1].Index + 1; i <= last && len(req.Entries) < catchUpEntries; i++ {
		e := new(raft.Log)
		// An entry of a later term belongs to the next leader, which has replaced this one.
		if logs.GetLog(i, e) != nil || e.Index != i || e.Term > req.Term {
			return
		}
		size += len(e.Data)
		if size > catchUpBytes {
			return
		}
		req.Entries = append(req.Entries, e)
	}
}

// InstallSnapshot implements raft.Transport. It sends the result of Config.Expand, and records its
// size; see FollowerNeeds.
func (t *Transport) InstallSnapshot(id raft.ServerID, addr raft.ServerAddress,
	req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	send := func(data io.Reader, growth int64) error {
		whole := *req
		f := t.follower(id, addr)
		whole.Size += growth
		f.mu.Lock()
		f.snapshotSize = uint64(whole.Size)
		f.mu.Unlock()
		return t.NetworkTransport.InstallSnapshot(id, addr, &whole, resp, data)
	}
	if t.expand == nil {
		return send(data, 0)
	}
	return t.expand(data, send)
}

// A follower that gets a snapshot starts again and disconnects its clients. That must not happen
// because a few entries are still on their way, however small SnapshotBytes is. So the log may grow
// by burstBytes while the leader waits for a follower that has answered within promptAnswer.
const (
	burstBytes   = 32 << 20
	promptAnswer = time.Second
)

// FollowerNeeds reports whether a follower that answers heartbeats still needs entries up to an
// index. The leader must not delete them: the follower would need the next snapshot too, and while
// it restored that one, the leader would delete the entries after it.
//
// grown is by how many bytes the log has grown since the last snapshot. A follower that can keep up
// with the load receives and restores a snapshot while the log grows by at most twice its size.
// room is added for small snapshots. If the log has grown by more, the follower is too slow, and
// the leader does not wait for it.
func (t *Transport) FollowerNeeds(index, grown, room uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, f := range t.followers {
		f.mu.Lock()
		silent := time.Since(f.confirmed)
		limit := 2 * (f.snapshotSize + room)
		if silent < promptAnswer {
			limit = max(limit, burstBytes)
		}
		is := f.matched.PrevLogEntry < index && silent < rpcTimeout && grown < limit
		f.mu.Unlock()
		if is {
			return true
		}
	}
	return false
}
