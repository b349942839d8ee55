package engine

import (
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
)

// The start of a single broker reads the sums of a backlog in place of its entries; see
// sessionkv.Summary.

func (q *storedQueue) ensureSums() *sessionkv.Summary {
	p := q.pagingState()
	if p.sums == nil {
		p.sums = new(sessionkv.Summary)
	}
	return p.sums
}

// readSums is ensureSums for a caller that adds nothing.
func (q *storedQueue) readSums() *sessionkv.Summary {
	if q.paging == nil || q.paging.sums == nil {
		return new(sessionkv.Summary)
	}
	return q.paging.sums
}

// noteStored records what the summary must know of an entry in the store.
func (q *storedQueue) noteStored(e *core.Entry) {
	if will := e.Msg.ID.Origin == storedWillOrigin; will || e.SharesBody {
		sum := q.ensureSums()
		sum.HasWill, sum.SharesBodies = sum.HasWill || will, sum.SharesBodies || e.SharesBody
	}
}

// backlogOps returns the Op that stores the backlog record, if the session needs one.
func (q *storedQueue) backlogOps() []kv.Op {
	if q.paging == nil {
		return nil
	}
	backlog := &q.paging.backlog
	paged := q.Paged()
	if paged != nil {
		backlog.Settle(paged.Through, q.broker().Nano())
	}
	backlog.GroupInDoubt = q.paging.groupInDoubt
	backlog.InDoubt = q.paging.inDoubt
	if backlog.LastPaged == 0 {
		return nil
	}
	return []kv.Op{sessionkv.BacklogOp(q.owner().ClientID(), backlog, paged)}
}

// appendPaged appends, in place of an entry, the description of those that the next owner reads
// from the store. Its head has the state Done, which no other entry of a transfer has, and the
// number paging.groupInDoubt.
func (q *storedQueue) appendPaged(b []byte, paged *core.Paged) []byte {
	p := q.pagingState()
	head := core.Entry{State: core.Done, Seq: p.groupInDoubt}
	b = record.AppendPaged(record.AppendEntryHead(b, &head), paged)
	return codec.AppendUint(codec.AppendUint(b, p.inDoubt), p.restored)
}

// noteWill remembers a restored entry if it is a stored will; see hadWill.
func (q *storedQueue) noteWill(e *core.Entry) {
	if e.Msg.ID.Origin == storedWillOrigin {
		p := q.pagingState()
		if p.wills == nil {
			p.wills = make(map[GroupMessage]struct{})
		}
		p.wills[GroupMessage{e.Msg.ID, e.Share}] = struct{}{}
	}
}

// hadWill reports whether a stored will was in the queue when the broker started.
func (q *storedQueue) hadWill(e *core.Entry) bool {
	if q.paging == nil {
		return false
	}
	_, had := q.paging.wills[GroupMessage{e.Msg.ID, e.Share}]
	return had
}

// readPaged reads what appendPaged has written behind head.
func (q *storedQueue) readPaged(r *codec.Reader, head *core.Entry) {
	paged, p := record.ReadPaged(r), q.pagingState()
	p.inDoubt, p.restored, p.groupInDoubt = r.Uint(), r.Uint(), head.Seq
	if q.broker().pager == nil {
		r.Fail()
	} else if r.Err() == nil {
		q.ResumeRange(&paged)
	}
}

// resumeBacklog gives a queue that has failed over the entries that stay in the store.
func (q *storedQueue) resumeBacklog(in *FailoverSession) {
	p := q.pagingState()
	p.inDoubt = max(in.Stored.MaybeSentUpTo, in.Backlog.InDoubt)
	p.groupInDoubt = max(in.Stored.MaybeSentUpTo, in.Backlog.GroupInDoubt)
	p.restored, p.backlog = in.Stored.Top, in.Backlog
	if in.Paged != nil {
		q.ResumeRange(in.Paged)
	}
}

// settleBacklog records that none of the paged entries is reroutable; see fsm.Backlog.
func (q *storedQueue) settleBacklog() {
	if paged := q.Paged(); paged != nil {
		q.pagingState().backlog.LastPaged = paged.Through
	}
}

// setInDoubt records that a single broker may have sent the entries up to a number before it
// crashed.
func (q *storedQueue) setInDoubt(last uint64) {
	p := q.pagingState()
	p.inDoubt, p.groupInDoubt = last, last
}

// inDoubtOps returns the Op that stores the number of setInDoubt, if there is one.
func (q *storedQueue) inDoubtOps(space string) []kv.Op {
	if q.paging == nil || q.paging.inDoubt == 0 {
		return nil
	}
	return []kv.Op{sessionkv.InDoubtOp(space, q.paging.inDoubt)}
}

// replaceCommits returns the commits that replace the contents of the session's Space by ops,
// except for the entries that are only there. For sameThrough, see sessionkv.ReplaceQueue.
func (q *storedQueue) replaceCommits(sameThrough uint64, ops []kv.Op) [][]kv.Op {
	id := q.owner().ClientID()
	for _, seq := range q.sweepSet().EndedInRange(&q.Session) {
		ops = append(ops, sessionkv.EndOps(id, &core.Entry{Seq: seq})...)
	}
	if q.broker().pager == nil { // the store cannot delete a range
		sameThrough = 0
	}
	return sessionkv.ReplaceQueue(sessionkv.Space(id), q.Paged(), sameThrough, ops)
}
