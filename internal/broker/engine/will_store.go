package engine

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
)

// A broker without a cluster stores each will in its Storage, from the CONNECT until the will is
// published or cancelled, even if the session ends with the connection. A crash of the broker ends
// all connections. So after the restart the wills are published, after their delay, unless the
// clients reconnect before. A will is removed from the store after it was published. If the broker
// crashes in between, the will is published again, with the same message ID. So the sessions that
// have it do not get it twice. Members of shared groups may.

// storedWillOrigin is the Origin in the message IDs of stored wills. The Number is the will's.
const storedWillOrigin = 1

// A start skips a random count of numbers, up to maxWillGap. Queues may still have wills of earlier
// runs, and a session would take a will with the same number for a copy. The time would not do,
// because the clock may be set back.
const maxWillGap = 1 << 44

// identify gives the message in r the ID of the will, if the will is stored.
func (w *Will) identify(r *Routed) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stored != 0 {
		r.id = core.ID{Origin: storedWillOrigin, Number: w.stored}
		r.mayRepeat = w.restored
		w.b.wills.unfinished.Store(w.stored, nil)
	}
}

// storedWills are the wills in the broker's Storage.
type storedWills struct {
	mu      sync.Mutex
	last    uint64             // number; a later will has a higher one
	due     map[*Will]struct{} // wills with a running timer
	closed  bool
	pending map[string]*pendingWills // by ClientID
	// outlasting has the wills that may outlast their sessions, by ClientID: those that are
	// published again after a refusal, and those with a grace period.
	outlasting map[string][]*Will
	// imported are the wills of a backup whose delays have not started.
	imported []*Will
	// unfinished has the numbers of the stored wills that sessions may have got already.
	unfinished sync.Map
	// delayed has each *Will whose delay has started, stored or not, so that Revoke finds it.
	delayed sync.Map
	// byKey has each stored *Will by its key. It is nil unless the store may be rewritten.
	byKey *sync.Map
}

func (wills *storedWills) anyUnfinished() bool {
	for range wills.unfinished.Range {
		return true
	}
	return false
}

// pendingWills are the wills of a client that were due when the broker started, or restored a
// backup.
type pendingWills struct {
	list  []*Will
	begun bool
	done  chan struct{} // closed when they have been published
}

// op returns the Op that stores the will. due is the time at which it is to be published, in Unix
// nanoseconds, or 0 while the client is connected. The caller holds w.mu.
func (w *Will) op(due int64) kv.Op {
	w.storedDue = due
	stored := sessionkv.WillRecord{
		Number: w.stored, ClientID: w.client.ClientID, Due: due,
		Encoded: EncodeWill(w, NeverExpires),
	}
	return stored.Op()
}

// storeAgain stores a will again after it has changed. The caller holds w.mu.
func (w *Will) storeAgain(due int64) {
	if w.stored != 0 && !w.done {
		w.b.localWriter.WriteNow(w.op(due))
	}
}

// unstore removes a will that was published or cancelled from the store.
func (w *Will) unstore() {
	w.isOver.Store(true)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stored == 0 {
		if w.pause > 0 || w.hasGrace {
			w.b.wills.forget(w)
		}
		return
	}
	// without a delay, since a restart would publish the will
	w.b.localWriter.WriteNow(kv.Op{Space: kv.SpaceWills, Key: sessionkv.WillKey(w.stored)})
	w.b.wills.forget(w)
	w.b.wills.unfinished.Delete(w.stored)
	if byKey := w.b.wills.byKey; byKey != nil {
		byKey.Delete(string(sessionkv.WillKey(w.stored)))
	}
	w.stored = 0
}

func (wills *storedWills) forget(w *Will) {
	wills.mu.Lock()
	defer wills.mu.Unlock()
	delete(wills.due, w)
	id := w.client.ClientID
	left := slices.DeleteFunc(wills.outlasting[id], func(o *Will) bool { return o == w })
	if len(left) == 0 {
		delete(wills.outlasting, id)
		return
	}
	wills.outlasting[id] = left
}

// addOutlasting lets replaceOutlasting find a will.
func (wills *storedWills) addOutlasting(w *Will) {
	wills.mu.Lock()
	defer wills.mu.Unlock()
	if id := w.client.ClientID; !slices.Contains(wills.outlasting[id], w) {
		if wills.outlasting == nil {
			wills.outlasting = make(map[string][]*Will)
		}
		wills.outlasting[id] = append(wills.outlasting[id], w)
	}
}

// replaceOutlasting is called when a client connects.
func (wills *storedWills) replaceOutlasting(clientID string) {
	wills.mu.Lock()
	list := slices.Clone(wills.outlasting[clientID])
	wills.mu.Unlock()
	for _, w := range list {
		w.replaced()
	}
}

// publishAfter calls publish after d, unless the broker stops before.
func (w *Will) publishAfter(d time.Duration, publish func()) {
	wills := &w.b.wills
	wills.mu.Lock()
	defer wills.mu.Unlock()
	if wills.closed {
		return
	}
	if wills.due == nil {
		wills.due = make(map[*Will]struct{})
	}
	wills.due[w] = struct{}{}
	w.timer = time.AfterFunc(d, publish)
}

// stop cancels the delayed wills when the broker shuts down. They remain in the store.
func (wills *storedWills) stop() {
	wills.mu.Lock()
	wills.closed = true
	list := slices.Collect(maps.Keys(wills.due))
	wills.due = nil
	wills.mu.Unlock()
	for _, w := range list {
		w.Cancel()
	}
}

// retry publishes a will again after a pause, because it was refused.
func (w *Will) retry() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pause = min(max(2*w.pause, minWillRetry), MaxWillRetry)
	w.publishAfter(w.pause, w.PublishNow)
	w.b.wills.addOutlasting(w)
}

// accepted removes a published will from the store, as soon as the store has everything that was
// written for its subscribers.
func (w *Will) accepted(code packets.ReasonCode) {
	w.mu.Lock()
	stored := w.stored != 0
	w.mu.Unlock()
	switch {
	case !stored:
		w.b.wills.forget(w)
	case !code.IsError():
		w.unstore()
	default: // the store began to fail while the will was being routed, and will have it later
		a := ack.NewPending(func(code packets.ReasonCode) {
			// otherwise the broker stops, and publishes the will again after its restart
			if !code.IsError() {
				w.unstore()
			}
		})
		w.b.localWriter.EnqueueDespiteFailure(a)
	}
}

// restoreWills reads the wills from the store after a start. All their connections have ended by
// now.
func (b *Broker) restoreWills(ctx context.Context) error {
	var list []*Will
	var dues []time.Time
	now := b.Now()
	err := b.cfg.Storage.Scan(ctx, kv.SpaceWills, nil, func(key, value []byte) error {
		stored, err := sessionkv.ReadWillRecord(key, value)
		if err != nil {
			return err
		}
		w, err := b.RestoreWill(stored.ClientID, 0, stored.Encoded, 0)
		if err != nil {
			return err
		}
		w.stored, w.restored = stored.Number, true
		at := now.Add(w.delay)
		if due := time.Unix(0, stored.Due); stored.Due != 0 && due.Before(at) {
			// a clock that was set back must not prolong the delay
			at = due
		}
		list = append(list, w)
		dues = append(dues, at)
		b.wills.last = w.stored
		b.wills.note(w)
		b.wills.unfinished.Store(w.stored, nil)
		return nil
	})
	if err != nil {
		return err
	}
	b.wills.last += rand.Uint64N(maxWillGap)
	newest := make(map[string]*Will)
	for _, w := range list {
		newest[w.client.ClientID] = w
	}
	for i, w := range list {
		if s := b.sessions.Wake(w.client.ClientID); s == nil || newest[w.client.ClientID] != w ||
			!s.restoreWill(w, dues[i]) {
			b.wills.addPending(w)
		}
	}
	return nil
}

// restoreWill attaches a will to its restored session until it is due. It returns false if the
// will is due now, or the session has ended.
func (s *Session) restoreWill(w *Will, due time.Time) bool {
	s.lock()
	defer s.unlock()
	left := due.Sub(s.b.Now())
	if s.phase == PhaseEnded || left <= 0 {
		return false
	}
	s.will = w
	w.mu.Lock()
	defer w.mu.Unlock()
	w.storeAgain(due.UnixNano())
	w.publishAfter(left, w.Publish)
	w.b.wills.delayed.Store(w, nil)
	return true
}

func (wills *storedWills) addPending(w *Will) {
	wills.mu.Lock()
	defer wills.mu.Unlock()
	if wills.pending == nil {
		wills.pending = make(map[string]*pendingWills)
	}
	o := wills.pending[w.client.ClientID]
	if o == nil {
		o = &pendingWills{done: make(chan struct{})}
		wills.pending[w.client.ClientID] = o
	}
	o.list = append(o.list, w)
}

// publishRestored publishes the wills that were due when the broker started.
func (b *Broker) publishRestored() {
	wills := &b.wills
	wills.mu.Lock()
	ids := slices.Collect(maps.Keys(wills.pending))
	wills.mu.Unlock()
	for _, id := range ids {
		if b.life.Err() != nil {
			return // the others remain in the store
		}
		wills.publishPending(id)
	}
}

// publishPending publishes the wills of a client that were due when the broker started. It is also
// called when the client connects. Otherwise its will could replace what it retains from then on.
func (wills *storedWills) publishPending(clientID string) {
	wills.mu.Lock()
	o := wills.pending[clientID]
	if o == nil || o.begun {
		wills.mu.Unlock()
		if o != nil {
			<-o.done
		}
		return
	}
	o.begun = true
	wills.mu.Unlock()
	for _, w := range o.list {
		w.Publish()
	}
	close(o.done)
	wills.mu.Lock()
	delete(wills.pending, clientID)
	wills.mu.Unlock()
}
