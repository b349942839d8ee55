package transport

import (
	"errors"
	"io"

	"github.com/hashicorp/raft"
)

// snapshotLog is the log as raft sees it. It handles the border between a snapshot and the entries
// after it, where hashicorp/raft differs from section 7 of the paper on raft in three ways:
//
//   - A follower refuses entries if it has their predecessor only in a snapshot, unless that is its
//     very last entry. The leader then sends the snapshot again. See trimRequest.
//   - A follower installs a snapshot although it has all of its entries, and so deletes later ones
//     that it has acknowledged. See has.
//   - After a snapshot has replaced a longer log, a follower assumes that it still has the end of
//     that log, and refuses the entries for these indexes. See GetLog.
type snapshotLog struct {
	raft.LogStore
	// applied returns the last index that raft has applied or restored. All entries up to it are
	// committed, so every later leader has the same ones.
	applied func() uint64
}

var _ raft.MonotonicLogStore = (*snapshotLog)(nil)

// IsMonotonic implements raft.MonotonicLogStore. It makes raft empty the log when it installs a
// snapshot. Otherwise entries would remain that were never committed.
func (*snapshotLog) IsMonotonic() bool { return true }

// GetLog implements raft.LogStore. If raft asks an empty log for an entry after the snapshot, it
// means one that the snapshot has deleted. It gets an entry with the term 0, which conflicts with
// that of any leader. So raft stores the entry of the leader.
func (l *snapshotLog) GetLog(index uint64, out *raft.Log) error {
	err := l.LogStore.GetLog(index, out)
	if errors.Is(err, raft.ErrLogNotFound) && l.first() == 0 && index > l.applied() {
		*out = raft.Log{Index: index, Type: raft.LogNoop}
		return nil
	}
	return err
}

// DeleteRange implements raft.LogStore. raft deletes from the index 0 if it compacts an empty log,
// and its store in memory would then have a wrong last index forever.
func (l *snapshotLog) DeleteRange(from, to uint64) error {
	if from == 0 {
		return nil
	}
	return l.LogStore.DeleteRange(from, to)
}

// first returns the index of the first entry, 0 if the log is empty.
func (l *snapshotLog) first() uint64 {
	first, _ := l.FirstIndex() // both stores have it in memory
	return first
}

// compacted returns the index up to which only the snapshot has the entries.
func (l *snapshotLog) compacted() uint64 {
	applied := l.applied()
	if first := l.first(); first != 0 {
		return min(applied, first-1)
	}
	return applied
}

// has reports whether this node has an entry of the leader, and thus all entries before it.
func (l *snapshotLog) has(index, term uint64) bool {
	var e raft.Log
	if l.LogStore.GetLog(index, &e) == nil {
		return e.Term == term
	}
	return index <= l.compacted()
}

// trimRequest removes from a request what this node has in its snapshot. It also limits the commit
// index to the entries of the request, because later entries of this node may differ from the
// leader's.
func (l *snapshotLog) trimRequest(req *raft.AppendEntriesRequest) {
	last, _ := lastEntry(req)
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, last)
	compacted := l.compacted()
	if req.PrevLogEntry > compacted {
		return
	}
	req.PrevLogEntry, req.PrevLogTerm = 0, 0 // raft does not look for the predecessor
	for len(req.Entries) > 0 && req.Entries[0].Index <= compacted {
		req.Entries = req.Entries[1:]
	}
}

// errNoRoom is the answer of a node that awaits a snapshot; see IsolateUntilSnapshot.
var errNoRoom = errors.New("raftlog: this node's disk is full, and it takes only a snapshot")

func (t *Transport) hasNoRoom() bool { return t.layer.awaitsSnapshot.Load() }

// admitSnapshot reports whether the disk has space for a snapshot. Otherwise it answers the
// request.
func (t *Transport) admitSnapshot(rpc raft.RPC, req *raft.InstallSnapshotRequest) bool {
	if t.makeRoom == nil {
		return true
	}
	if !t.hasNoRoom() { // otherwise raft gets no entries, and may be waiting for the disk
		t.awaitEarlierRequests(req.RPCHeader)
	}
	var err error
	switch has := t.logs.has(req.LastLogIndex, req.LastLogTerm); {
	case has && t.hasNoRoom():
		err = errNoRoom
	case !has && req.Term >= t.local.term():
		err = t.makeRoom(req.Size)
	}
	if err == nil {
		return true
	}
	t.installErr.Store(&err)
	t.wg.Go(func() {
		_, _ = io.Copy(io.Discard, rpc.Reader) // raft would read the data as the next request
		rpc.Respond(nil, err)
	})
	return false
}

// prepareInstall prepares a request with a snapshot for raft. If this node has all entries of the
// snapshot, it confirms the snapshot without installing it; see snapshotLog.
func (t *Transport) prepareInstall(rpc *raft.RPC, req *raft.InstallSnapshotRequest) {
	t.installErr.Store(nil)
	t.awaitEarlierRequests(req.RPCHeader)
	if !t.logs.has(req.LastLogIndex, req.LastLogTerm) {
		t.beforeAnswer(rpc, func(r raft.RPCResponse) {
			if r.Error != nil { // raft tells only the leader, for example that the disk is full
				t.installErr.Store(&r.Error)
			}
		})
		return
	}
	term := req.Term
	req.Term = 0 // raft discards the data of an old term, and answers with its own term
	t.beforeAnswer(rpc, func(r raft.RPCResponse) {
		if resp, ok := r.Response.(*raft.InstallSnapshotResponse); ok {
			resp.Success = resp.Term == term
		}
	})
}

// awaitEarlierRequests returns when raft has handled all requests that it was given. raft takes one
// request at a time, so it is enough that raft takes one more, which changes nothing.
func (t *Transport) awaitEarlierRequests(header raft.RPCHeader) {
	select {
	case t.consumer <- raft.RPC{
		Command:  &raft.RequestPreVoteRequest{RPCHeader: header},
		RespChan: make(chan raft.RPCResponse, 1),
	}:
	case <-t.ctx.Done():
	}
}

// beforeAnswer calls fn with the answer of raft to a request, before the answer is sent.
func (t *Transport) beforeAnswer(rpc *raft.RPC, fn func(raft.RPCResponse)) {
	answer := make(chan raft.RPCResponse, 1)
	to := rpc.RespChan
	rpc.RespChan = answer
	t.wg.Go(func() {
		select {
		case r := <-answer:
			fn(r)
			to <- r
		case <-t.ctx.Done():
		}
	})
}

// InstallError returns why the last snapshot of the leader could not be installed, or nil.
func (t *Transport) InstallError() error {
	if err := t.installErr.Load(); err != nil {
		return *err
	}
	return nil
}

// ClearInstallError makes InstallError return nil, for a node that has caught up since.
func (t *Transport) ClearInstallError() { t.installErr.Store(nil) }
