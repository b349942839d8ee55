package raftlog

import (
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// raft sends a request to a follower each time it is notified, but it is notified only once for all
// entries that arrive in the meantime. One request has at most maxAppend entries. So a follower
// that is further behind after a burst of entries would remain behind, and would get only one
// request for each CommitTimeout. To avoid this, the transport adds more entries to a request that
// is full. raft then continues after the last entry that was sent.
const (
	catchUpEntries = 4096
	catchUpBytes   = 4 << 20
)

// limitSize removes entries from the end of a request that is larger than one with entries of the
// usual size. The first entry remains. raft continues after the last entry that was sent.
func limitSize(req *raft.AppendEntriesRequest) {
	size := 0
	for i, e := range req.Entries {
		if size += len(e.Data); size > (maxAppend+1)*batchBytes && i > 0 {
			req.Entries = req.Entries[:i]
			return
		}
	}
}

// takeAlong adds to a full request the entries that follow in the log.
func takeAlong(logs raft.LogStore, req *raft.AppendEntriesRequest) {
	n := len(req.Entries)
	if n < maxAppend {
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
		if size += len(e.Data); size > catchUpBytes {
			return
		}
		req.Entries = append(req.Entries, e)
	}
}

// InstallSnapshot implements raft.Transport. It records the size of the snapshot; see isAwaited.
func (t *transport) InstallSnapshot(id raft.ServerID, addr raft.ServerAddress,
	req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	f := t.follower(id, addr)
	f.mu.Lock()
	f.restoring = uint64(req.Size)
	f.mu.Unlock()
	return t.NetworkTransport.InstallSnapshot(id, addr, req, resp, data)
}

// A follower that gets a snapshot starts again and disconnects its clients. That must not happen
// because a few entries are still on their way, however small SnapshotBytes is. So the log may grow
// by burstBytes while the leader waits for a follower that has answered within promptAnswer.
const (
	burstBytes   = 32 << 20
	promptAnswer = time.Second
)

// isAwaited reports whether a follower that answers heartbeats still needs entries up to an index.
// The leader must not delete them: the follower would need the next snapshot too, and while it
// restored that one, the leader would delete the entries after it.
//
// grown is by how many bytes the log has grown since the last snapshot. A follower that can keep up
// with the load receives and restores a snapshot while the log grows by at most twice its size.
// room is added for small snapshots. If the log has grown by more, the follower is too slow, and
// the leader does not wait for it.
func (t *transport) isAwaited(index, grown, room uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, f := range t.followers {
		f.mu.Lock()
		silent, limit := time.Since(f.confirmed), 2*(f.restoring+room)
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
