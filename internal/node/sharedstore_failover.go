package node

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/routes"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// In a failover with a shared store, the successor reads the sessions from the store. It first
// raises the Fence of a session's Space, and then reads the Space.

// applyLoaded replaces the replicated state of a session, which has no messages, by what was read
// from the store. The client may have connected to a failed owner after the last change that the
// store has.
func applyLoaded(in *engine.FailoverSession, stored *fsm.Session) {
	if in.Served > stored.Epoch && !stored.HasEnded() {
		stored.DisconnectedAt = 0
	}
	if stored.DisconnectedAt == 0 {
		stored.MaybeSentUpTo = stored.Top
	}
	if in.Stored != nil {
		stored.Recorded = in.Stored.Recorded
	}
	in.Stored = stored
}

// nothingReroutable is a time at which no entry is reroutable, for sessions that get no rerouted
// messages.
const nothingReroutable = math.MaxInt64

// loaders is the number of sessions that are read at the same time.
const loaders = 32

// loadFailover reads the sessions of a failover from the store. It removes from the list those
// that are not in the store, because their first CONNECT was never answered, and those that this
// node already has.
func (p sharedPlacement) loadFailover(f *failover) {
	n := p.n
	began := time.Now()
	reroutableAt := p.n.b.Nano()
	if f.coldStart {
		reroutableAt = nothingReroutable
	}
	// These are for markUnreadable, since loadOne replaces Stored.
	replicated := make([]*fsm.Session, len(f.sessions))
	for i := range f.sessions {
		replicated[i] = f.sessions[i].Stored
	}
	failed := func(id string) {
		if n.hasWaited(began, id) {
			n.failovers.markUnreadable(replicated)
		}
	}
	defer n.failovers.markReadable()
	loaded := make([]bool, len(f.sessions))
	next := make(chan int)
	var wg sync.WaitGroup
	for range min(loaders, len(f.sessions)) {
		wg.Go(func() {
			for i := range next {
				in := &f.sessions[i]
				loaded[i] = n.loadOne(in, reroutableAt, func() { failed(in.ClientID) })
			}
		})
	}
	for i := range f.sessions {
		next <- i
	}
	close(next)
	wg.Wait()
	var list []engine.FailoverSession
	for i := range f.sessions {
		if loaded[i] {
			list = append(list, f.sessions[i])
		}
	}
	f.sessions = list
}

// loadWithIdleTimeout reads one session. It gives up when the store has not sent anything for
// FailureTimeout. A session with many messages may take longer over a slow link. Nobody should wait
// for that, so it calls late after each record.
func (n *clusterNode) loadWithIdleTimeout(ctx context.Context, in *engine.FailoverSession,
	reroutableAt int64, late func(),
) (found bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silent := time.AfterFunc(kv.FailureTimeout, cancel)
	defer silent.Stop()
	return n.loadStored(ctx, in, reroutableAt, func() {
		silent.Reset(kv.FailureTimeout)
		late()
	})
}

func (p sharedPlacement) loadAdopted(in *engine.FailoverSession, at int64) (bool, error) {
	return p.n.loadWithIdleTimeout(p.n.Context(), in, at, func() {})
}

// loadOne reads one session. It repeats this until the store answers, or the session no longer
// belongs to this node. It calls failed after each attempt that fails.
func (n *clusterNode) loadOne(in *engine.FailoverSession, reroutableAt int64, failed func()) bool {
	if s := n.b.Sessions().Wake(in.ClientID); s != nil && n.IsCurrent(s) {
		return false
	}
	for began, logged := time.Now(), false; ; logged = true {
		if n.Context().Err() != nil ||
			sessionkv.FenceOf(n.State().Placement(in.ClientID)) !=
				sessionkv.FenceOf(&in.Placement) {
			return false
		}
		found, err := n.loadWithIdleTimeout(n.Context(), in, reroutableAt, failed)
		switch {
		case errors.Is(err, errTakenOver) && time.Since(began) > staleTimeout:
			// Usually the replicated log says much earlier that this node was evicted. Until then,
			// the messages that are held for the session must not be acknowledged.
			return false
		case err == nil && !found:
			n.SessionEnded(in.ClientID, 0)
			return false
		case err == nil:
			return true
		}
		failed()
		if !logged {
			n.Log().Error("cannot read a session from the store; retrying",
				"client_id", in.ClientID, "error", err)
		}
		syncx.Sleep(n.Context(), kv.RetryInterval)
	}
}

// load reads a session whose owner is this node but which is only in the store, because the CONNECT
// that was to move it here has timed out.
func (p sharedPlacement) load(ctx context.Context, in *engine.FailoverSession) (bool, error) {
	// The session may have ended here.
	if err := p.n.b.FlushSession(ctx, in.ClientID); err != nil {
		return false, p.wrapStoreError(err)
	}
	found, err := p.n.loadStored(ctx, in, p.n.b.Nano(), func() {})
	switch {
	case found || errors.Is(err, errTakenOver):
		return found, nil
	case err != nil:
		return false, p.wrapStoreError(err)
	}
	return false, p.deleteFromLog(ctx, in)
}

// deleteFromLog deletes a session that the store no longer has from the replicated state, which
// would otherwise refuse each move of its ClientID. A release cannot do that while the client is
// connecting. The caller has the local claim on the ClientID, so the command comes before those of
// the next session.
func (p sharedPlacement) deleteFromLog(ctx context.Context, in *engine.FailoverSession) error {
	var enc fsm.Encoder
	enc.Add(&fsm.Changes{
		ClientID: in.ClientID, Epoch: in.Placement.MovedEpoch, Over: p.n.Clock().Next(),
	})
	done := make(chan error, 1)
	p.n.ProposeAsMember(enc.Take(), ack.DurabilityQuorum, func(_ any, err error) {
		if errors.Is(err, errs.ErrResultUnknown) {
			err = nil // it was applied
		}
		done <- err
	})
	return awaitMove(ctx, done)
}

// Records of a session in a store that all nodes share. They are those of a local store (package
// engine), except that everything is in the session's own Space, which only one node writes at a
// time. Space "sessions" is not used, because all nodes would have to write it.
//
//	Space "session/ClientID"  key "m"  → Session Expiry Interval, time of disconnection,
//	                                     creator, epoch of the last claim
//	                          key "k"  → fsm.Backlog, and the sums of the entries that are
//	                                     not in the memory of any node
//
// A Space without "m" is not a session.

// errTakenOver is the result of loadStored if another node has already taken the session over.
var errTakenOver = errors.New("shoal: another node already has this session of the store")

// loadStored reads a session into in. Before that, it raises the Fence of the session's Space, so
// that no previous owner can change it any more. Of a backlog it reads only the entries that were
// reroutable at a time. It calls progress after each record.
func (n *clusterNode) loadStored(ctx context.Context, in *engine.FailoverSession,
	reroutableAt int64, progress func(),
) (found bool, err error) {
	space := sessionkv.Space(in.ClientID)
	fence := sessionkv.FenceOf(&in.Placement)
	stale, err := n.SharedWriter().Commit(ctx, nil, map[string]kv.Fence{space: fence})
	if err != nil {
		return false, fmt.Errorf("shoal: load session: %w", err)
	}
	if len(stale) > 0 {
		n.checkStale([]kv.StaleSpace{{Space: space, Fence: fence}}, func(packets.ReasonCode) {})
		return false, errTakenOver
	}
	l, err := n.LoadShared(ctx, in, reroutableAt, func(key []byte, damage error) {
		progress()
		if damage != nil {
			// An error would block all further failovers on this node.
			n.Log().Error("a record of a session in the store is damaged, and is ignored",
				"client_id", in.ClientID, "key", strconv.Quote(string(key)), "error", damage)
		}
	})
	if err != nil {
		return false, fmt.Errorf("shoal: load session: %w", err)
	}
	hasGoneBack, err := n.storeLease.mayHaveGoneBack(ctx, reroutableAt)
	if err != nil {
		return false, fmt.Errorf("shoal: load session: %w", err)
	}
	if hasGoneBack && !naming.IsReserved(in.ClientID) {
		l.Session.SetReceived(session.LossID, true)
		in.IsIncomplete = true
	}
	if naming.IsReserved(in.ClientID) && in.Stored != nil && in.Stored.Subscriptions.Len() > 0 {
		// If the store has lost such a session, it goes on with what the replicated log has.
		// Otherwise its messages would be acknowledged and lost until the application subscribes
		// again.
		l.Session.Subscriptions = in.Stored.Subscriptions
		if !l.Found {
			l.Session.Expiry = in.Stored.Expiry
		}
		l.Found = true
		in.IsIncomplete = true
	}
	if l.Found {
		applyLoaded(in, &l.Session)
		l.GiveBacklog(in)
	}
	return l.Found, nil
}

// This node may be unable to read the sessions of a failover, because the shared store does not
// answer. The replicated log has their subscriptions. So this node serves everybody else normally,
// and refuses messages for these sessions, rather than let publishers wait longer than
// FailureTimeout.

// unreadableIndex finds the subscriptions of these sessions by topic. It has the names under which
// they have subscribed: a filter, or "$share/name/filter".
type unreadableIndex = topics.Index[string]

// markUnreadable records that the sessions of a failover cannot be read. Messages that wait for
// them, or for those of later failovers, are refused.
func (q *failovers) markUnreadable(sessions []*fsm.Session) {
	q.mu.Lock()
	if q.unreadable.Load() != nil {
		q.mu.Unlock()
		return
	}
	x := topics.NewIndex[string]()
	for _, sess := range sessions {
		listSubscriptions(x, sess.Subscriptions.Filters())
	}
	for _, f := range q.queue {
		f.list(x)
	}
	q.unreadable.Store(x)
	held := q.held
	q.held = nil
	q.notify()
	q.mu.Unlock()
	q.n.logStore.Release()
	for _, h := range inOrder(held) {
		q.refuseOrDeliver(x, h)
	}
}

// markReadable records that the sessions have been read.
func (q *failovers) markReadable() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.unreadable.Store(nil)
}

// list adds the subscriptions of a failover's sessions.
func (f *failover) list(x *unreadableIndex) {
	for i := range f.sessions {
		listSubscriptions(x, f.sessions[i].Stored.Subscriptions.Filters())
	}
}

func listSubscriptions(x *unreadableIndex, names iter.Seq[string]) {
	for name := range names {
		filter := name
		if routes.IsSharedFilter(name) {
			s, ok, err := topics.ParseShare(name)
			if !ok || err != nil {
				continue
			}
			filter = s.Filter
		}
		x.Add(filter, name)
	}
}

// refuseOrDeliver refuses a message if it is for one of the sessions in x, which cannot be read.
// Otherwise it delivers the message to the sessions that exist.
func (q *failovers) refuseOrDeliver(x *unreadableIndex, h heldMessage) {
	var groups []string
	if h.group != "" {
		groups = []string{h.group}
	}
	code := q.n.refuseUnreadable(x, h.msg.TopicName, h.msg.QoS, groups, h.group != "")
	if !code.IsError() {
		q.n.deliverHeld(h)
		return
	}
	q.n.FailedSequences().Add(h.sequence)
	h.wait.Finish(code)
}

// refuseUnreadable returns an error code if the message is for a session in x, and otherwise
// Success. x may be nil. groups are the shared groups for which the message was sent to this node.
func (n *clusterNode) refuseUnreadable(x *unreadableIndex, topic string, qos packets.QoS,
	groups []string,
	groupsOnly bool,
) packets.ReasonCode {
	if x == nil || qos == 0 {
		return packets.Success
	}
	for _, name := range x.AppendMatches(nil, topic) {
		if !routes.IsSharedFilter(name) && !groupsOnly || n.isForUnreadable(name, groups, qos) {
			n.b.Drops().Drop(metrics.DroppedEvent{
				TopicName: topic, QoS: qos,
				Reason: metrics.DropStoreAway,
			})
			return packets.ImplementationSpecificError
		}
	}
	return packets.Success
}

// isForUnreadable reports whether the message is for one of these shared groups, and no member on
// this node can take it except sessions that cannot be read.
func (n *clusterNode) isForUnreadable(name string, groups []string, qos packets.QoS) bool {
	return slices.Contains(groups, name) && !n.b.Groups().Get(name).Count().AnyFor(qos)
}

// hasWaited reports whether reading a session has taken so long since a given time that nobody
// should wait for it any longer.
func (n *clusterNode) hasWaited(since time.Time, id string) bool {
	return time.Since(since) >= kv.FailureTimeout || n.storeRefuses(id)
}

// willRestored counts the delay of a restored will from the disconnection of its client
// [MQTT-3.1.3-9]. Only the shared store knows that time, so this waits until the session is read.
func (p sharedPlacement) willRestored(w *engine.Will) {
	began := p.n.b.Now()
	if p.n.failovers.Await(p.n.Context()) != nil {
		return
	}
	for _, a := range p.n.adoptions.all() {
		<-a.ctx.Done()
	}
	w.Backdate(began)
}
