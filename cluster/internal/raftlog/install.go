package raftlog

import "github.com/hashicorp/raft"

// prepareInstall prepares a request with a snapshot for raft. If this node has all entries of the
// snapshot, it confirms the snapshot without installing it; see snapshotLog.
func (t *transport) prepareInstall(rpc *raft.RPC, req *raft.InstallSnapshotRequest) {
	t.notInstalled.Store(nil)
	t.awaitEarlierRequests(req.RPCHeader)
	if !t.logs.has(req.LastLogIndex, req.LastLogTerm) {
		t.beforeAnswer(rpc, func(r raft.RPCResponse) {
			if r.Error != nil { // raft tells only the leader, for example that the disk is full
				t.notInstalled.Store(&r.Error)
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
func (t *transport) awaitEarlierRequests(header raft.RPCHeader) {
	select {
	case t.consumer <- raft.RPC{
		Command:  &raft.RequestPreVoteRequest{RPCHeader: header},
		RespChan: make(chan raft.RPCResponse, 1),
	}:
	case <-t.ctx.Done():
	}
}

// beforeAnswer calls fn with the answer of raft to a request, before the answer is sent.
func (t *transport) beforeAnswer(rpc *raft.RPC, fn func(raft.RPCResponse)) {
	answer, to := make(chan raft.RPCResponse, 1), rpc.RespChan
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
