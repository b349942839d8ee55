package engine

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Will is the Will Message of one connection, from the CONNECT until the will is published or
// cancelled. Its timer and the goroutines that end or resume its session share it; mu guards the
// fields below it.
type Will struct {
	b       *Broker
	client  ClientInfo
	message Message
	delay   time.Duration
	elapsed time.Duration // the part of the delay that had passed when the will was restored
	epoch   uint64        // of the claim of the ClientID, in a cluster

	// isOver is set when the will is published or cancelled, and will not be tried again.
	isOver atomic.Bool

	mu        sync.Mutex
	timer     *time.Timer
	done      bool
	stored    uint64        // key in the store, 0 if it is not there; see will_store.go
	storedDue int64         // the last argument of op
	restored  bool          // it was in the store when the broker started
	pause     time.Duration // the last pause between two attempts to publish it
	dueAt     int64         // see DueAt
	// hasGrace is set if the broker has asked the client to connect again; see will_grace.go.
	// graceEnds is zero until the connection has ended.
	hasGrace  bool
	graceEnds time.Time
}

// Delay returns the Will Delay Interval.
func (w *Will) Delay() time.Duration { return w.delay }

func (w *Will) remaining() time.Duration { return max(0, w.delay-w.elapsed) }

// Epoch returns the epoch of the claim with which the cluster has the will, or 0.
func (w *Will) Epoch() uint64 { return w.epoch }

// TopicName returns the Will Topic.
func (w *Will) TopicName() string { return w.message.TopicName }

// DueAt returns when Publish was called, in Unix nanoseconds of the broker's clock.
func (w *Will) DueAt() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.dueAt
}

// willMessage returns the message of a client's will, or nil if w is nil.
func willMessage(clientID string, w *packets.Will) *Message {
	if w == nil {
		return nil
	}
	return &Message{
		TopicName: w.TopicName, Payload: w.Payload, QoS: w.QoS, Retain: w.Retain,
		Properties: w.Properties, Publisher: clientID,
	}
}

func newWill(c *Conn, p *packets.Connect, m *Message) *Will {
	if m == nil {
		return nil
	}
	w := &Will{b: c.b, client: c.info(), message: *m}
	w.message.User = c.principal.User()
	if p.Will != nil {
		w.delay = time.Duration(p.Will.Properties.WillDelayInterval.Or(0)) * time.Second
	}
	return w
}

// ConnectionEnded is called when the connection has ended without a DISCONNECT, or, with over
// set, when the session has ended. It publishes the will, after its delay if the session
// continues [MQTT-3.1.2-8]. It may be called again, and does not prolong the delay.
func (w *Will) ConnectionEnded(over bool) {
	delay := w.startGrace()
	if !over {
		delay = max(delay, w.remaining())
	}
	if delay == 0 {
		w.Publish()
		return
	}
	if w.startDelay(delay, over) && w.b.cluster != nil {
		w.b.cluster.node.WillDelayed(w)
	}
}

// startDelay returns false if the delay has started before, or the will is cancelled. With
// restarts, delay replaces one that has started.
func (w *Will) startDelay(delay time.Duration, restarts bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	isFirst := w.timer == nil
	if w.done || !isFirst && !(restarts && w.timer.Stop()) {
		return false
	}
	if w.stored != 0 {
		w.storeAgain(w.b.Now().Add(delay).UnixNano())
	}
	if w.stored != 0 || w.hasGrace && w.b.cluster == nil {
		w.publishAfter(delay, w.Publish)
	} else {
		w.timer = time.AfterFunc(delay, w.Publish)
	}
	w.b.wills.delayed.Store(w, nil)
	return isFirst
}

// replaced is called when another CONNECT of the client is accepted. A will that is still delayed
// is cancelled [MQTT-3.1.3-9]. One that was refused is tried for the last time: later, it could
// replace what the client has retained since.
func (w *Will) replaced() {
	w.mu.Lock()
	due := w.done
	w.mu.Unlock()
	if due {
		w.Publish()
	}
	if w.Cancel() {
		w.unstore()
	}
}

// cancelByClient cancels the will because the client has sent DISCONNECT, or was revoked. The
// channel is closed when the cluster knows that. It is nil if the cluster need not be told.
func (w *Will) cancelByClient() <-chan struct{} {
	if !w.Cancel() {
		return nil
	}
	return w.finish()
}

// finish forgets a will that will never be published. Its result is that of cancelByClient.
func (w *Will) finish() <-chan struct{} {
	w.unstore()
	if w.b.cluster == nil {
		return nil
	}
	return w.b.cluster.node.WillDone(w.client.ClientID, w.epoch)
}

// AwaitCancelled waits up to a second for the result of cancelByClient. A client that waits until
// the broker closes the connection then knows that the failure of this node will not publish its
// will.
func AwaitCancelled(cancelled <-chan struct{}) {
	if cancelled == nil {
		return
	}
	select {
	case <-cancelled:
	case <-time.After(time.Second):
	}
}

// Cancel cancels the will, and reports whether it was still to be published, for the first time or
// again.
func (w *Will) Cancel() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	pending := !w.done
	w.done = true
	if w.timer != nil {
		pending = w.timer.Stop() || pending
		w.b.wills.delayed.Delete(w)
	}
	return pending
}

// setPrincipal changes the Principal for which the will is authorized.
func (w *Will) setPrincipal(p *access.Principal) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.client.Principal = p
	w.storeAgain(0)
}

// Publish publishes the will, unless that has happened. The client's authorization is checked as
// for any message.
func (w *Will) Publish() {
	if !w.Cancel() {
		return
	}
	w.mu.Lock()
	w.dueAt = w.b.Nano()
	w.mu.Unlock()
	if cl := w.b.cluster; cl != nil && !cl.Serving() {
		cl.node.DeferWill(w)
		return
	}
	w.PublishNow()
}

// PublishNow publishes the will, unless another node of the cluster does it.
func (w *Will) PublishNow() {
	b := w.b
	if cl := b.cluster; cl != nil {
		cl.pendingWills.Add()
		defer cl.pendingWills.Done()
		if cl.node.WillMoved(w) {
			return
		}
	}
	m := w.message
	client := w.clientInfo()
	err := w.authorize(client)
	reason := metrics.DropNotAuthorized
	if err == nil {
		reason = metrics.DropIntercepted
		err = w.intercept(&m, client)
	}
	switch {
	case errors.Is(err, ErrConsumed):
	case errs.IsTemporary(err):
		w.tryAgain()
		return
	case err != nil:
		b.drops.Drop(m.dropped(client.ClientID, reason))
	case m.QoS > 0 && b.IsFarOverLimit(m.TopicName):
		b.DropAtTenantLimit(client.ClientID, m.TopicName, m.QoS)
	default:
		p := publishOf(&m)
		// if it cannot be retained, subscribers still get it
		m.Retain = m.Retain && !w.isOvertakenInGrace(m.TopicName) &&
			b.limits.MayRetain(&p, client.ClientID)
		w.send(&m)
		return
	}
	w.finish()
}

// authorize returns an error unless the client may publish its will now.
func (w *Will) authorize(client ClientInfo) error {
	m := &w.message
	return w.b.access.AuthorizeWill(w.b.life, access.Request{
		ClientID: client.ClientID, Principal: client.Principal, Action: access.ActionPublish,
		Topic: m.TopicName, QoS: m.QoS, Retain: m.Retain, Will: true,
	}, w.delay > 0 || w.hadGrace())
}

// tryAgain publishes the will later, because a hook or the Authorizer cannot decide now. If the
// broker stops before, the will stays in the store.
func (w *Will) tryAgain() {
	switch {
	case w.b.life.Err() != nil:
	case w.b.cluster != nil:
		w.b.cluster.node.RetryWill(w)
	default:
		w.retry()
	}
}

// send routes the will's message.
func (w *Will) send(m *Message) {
	cl := w.b.cluster
	if cl == nil {
		batch := w.b.batchFor(m, w.client.ClientID)
		w.identify(&batch.routed)
		// The will cannot wait for another attempt, because its client may return before.
		store := w.b.localWriter
		batch.routed.waitsForStore = store != nil && !store.Full() && !store.FarOverLimit()
		err := w.b.publishWith(batch, m, w.client.ClientID, nil, w.accepted)
		if err != nil {
			w.retry()
			return
		}
		w.published(m)
		return
	}
	origin := cl.node.BeginWill(w, m)
	if origin == nil {
		return
	}
	cl.pendingWills.Add()
	then := func(code packets.ReasonCode) {
		if code.IsError() {
			cl.node.RetryWill(w)
		} else {
			w.isOver.Store(true)
			cl.node.WillDone(w.client.ClientID, w.epoch)
		}
		cl.pendingWills.Done()
	}
	if err := w.b.publish(m, w.client.ClientID, origin, then); err != nil {
		then(errs.ReasonCodeOf(err, packets.ServerUnavailable))
		return
	}
	w.published(m)
}

// published calls the observers.
func (w *Will) published(m *Message) {
	client := w.clientInfo()
	for _, observe := range w.b.hooks.WillPublished {
		w.b.guard.Call(func() { observe(client, *m) })
	}
	w.b.published(client, m, true)
}

// clientInfo returns the client, whose Principal a re-authentication may change.
func (w *Will) clientInfo() ClientInfo {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.client
}

// intercept calls the interceptors, which may change m. After nil, the will is published.
func (w *Will) intercept(m *Message, client ClientInfo) error {
	hook := w.b.hooks.InterceptWill
	if hook == nil {
		return nil
	}
	own := *m
	own.Properties.UserProperties = slices.Clone(m.Properties.UserProperties)
	err := w.b.guard.Ask(func() (err error) {
		own, err = hook(w.b.life, client, own)
		return err
	})
	if err != nil {
		return err
	}
	own.User = m.User
	*m = own
	if m.QoS > 2 {
		return errors.New("an interceptor has set a QoS above 2")
	}
	return topics.ValidateName(m.TopicName)
}

// suppressesWill reports whether the connection's will must not be published, because its login was
// revoked, or because the client has reconnected; see WithoutWillOnTakeover.
func (c *Conn) suppressesWill() bool {
	why := c.closing.Load()
	return why != nil && (why.isRevoked ||
		c.b.cfg.Compatibility.NoWillOnTakeover && why.code == packets.SessionTakenOver)
}

// EncodeWill returns the encoding of a will for a claim, nil for none.
func EncodeWill(w *Will, expiry uint32) []byte {
	if w == nil {
		return nil
	}
	m := &w.message
	stored := sessionkv.Will{Will: packets.Will{
		TopicName: m.TopicName, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain,
		Properties: m.Properties,
	}}
	if expiry != 0 { // otherwise the session ends with the connection [MQTT-3.1.3-9]
		stored.Delay = w.delay
	}
	if w.client.Principal != nil {
		stored.Principal = w.client.Principal.StoredName()
		stored.IsUser = m.User != ""
	}
	return stored.Encode()
}

// The pause before a will is published again grows from minWillRetry to MaxWillRetry.
const (
	minWillRetry = time.Second
	MaxWillRetry = time.Minute
)

var errWillInDoubt = errors.New("no CONNACK is sent, because other nodes may publish the will")

// WithWillInDoubt marks the error of a CONNECT that must not be answered.
func WithWillInDoubt(err error) error { return fmt.Errorf("%w; %w", err, errWillInDoubt) }

// RestoreWill returns the will of a client whose node failed. Its delay has not started.
func (b *Broker) RestoreWill(clientID string, epoch uint64, encoded []byte, disconnectedAt int64,
) (*Will, error) {
	stored, err := sessionkv.DecodeWill(encoded)
	if err != nil {
		return nil, err
	}
	principal := access.StoredPrincipal(stored.Principal)
	w := &Will{
		b: b, client: ClientInfo{ClientID: clientID, Principal: principal},
		message: *willMessage(clientID, &stored.Will), delay: stored.Delay, epoch: epoch,
	}
	if stored.IsUser {
		w.message.User = principal.Name
	}
	if disconnectedAt != 0 { // the delay began when the client disconnected [MQTT-3.1.3-9]
		w.elapsed = max(0, b.Now().Sub(time.Unix(disconnectedAt, 0)))
	}
	return w, nil
}

// DoneWill returns a will that is never published, to take the place of one that is done.
func DoneWill() *Will { return &Will{done: true} }

// ClientID returns the ClientID of the client whose will this is.
func (w *Will) ClientID() string { return w.client.ClientID }

// Claimed records the epoch of the claim with which the cluster has got the will.
func (w *Will) Claimed(epoch uint64) { w.epoch = epoch }

// Backdate counts the delay from the disconnection of the client, if its session says that this was
// before began [MQTT-3.1.3-9].
func (w *Will) Backdate(began time.Time) {
	s := w.b.sessions.Peek(w.client.ClientID)
	if s == nil {
		return
	}
	s.lock()
	since := time.Unix(0, s.disconnectedAt)
	hasLeft := s.conn == nil && s.disconnectedAt != 0
	s.unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	if hasLeft && since.Before(began) && w.timer != nil && w.timer.Stop() {
		w.timer.Reset(since.Add(w.delay).Sub(w.b.Now()))
	}
}

// NextPause returns the pause before the next attempt to publish the will. It doubles each time.
func (w *Will) NextPause() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pause = min(max(2*w.pause, minWillRetry), MaxWillRetry)
	return w.pause
}

// ResetPause makes the next pause the shortest one.
func (w *Will) ResetPause() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.pause = 0
}
