package inproc

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
)

// In a cluster, a new subscription costs entries in the replicated log and a round to all nodes. So
// requests with the same filters share one, which stays for a while after the last of them.
const (
	keepListening = time.Minute
	// maxKept is the number of subscriptions above which one ends with its last request.
	maxKept = 1024
)

var errMatchPanics = errors.New("shoal: the function that matches replies has panicked")

// Replies gives messages to the requests that wait for them. The zero value is ready for use.
type Replies struct {
	mu        sync.Mutex
	listeners map[string]*listener // by their filters
}

// listener is one subscription, with a goroutine that reads it.
type listener struct {
	key        string
	subscribed chan struct{} // closed when the subscription is active on all nodes
	ended      chan struct{} // closed after err is set
	err        error
	ctx        context.Context
	stop       context.CancelFunc

	// These are guarded by Replies.mu.
	waiting openRequests
	idle    *time.Timer
}

// Expected describes the reply to a request.
type Expected struct {
	Filters []string
	Again   bool // later requests may have the same Filters
	// Correlation is the Correlation Data of the reply, by which the request is found. If it is
	// empty, Matches is called for each message.
	Correlation []byte
	Matches     func(*engine.Message) bool
	Topic       string // of the request; see openRequests
}

type request struct {
	keys    []requestKey // in listener.waiting
	hasLeft bool         // guarded by Replies.mu
	matches func(*engine.Message) bool
	reply   chan engine.Message // has room for the one reply; closed if matches has panicked
	open    atomic.Bool         // it is being sent or has been, and has no reply yet
}

// Await calls send when the filters are active, and returns the first message for which Matches is
// true and that no earlier request takes.
func (r *Replies) Await(ctx context.Context, b *engine.Broker, e *Expected, send func() error,
) (engine.Message, error) {
	q := &request{keys: keysOf(e), matches: e.Matches, reply: make(chan engine.Message, 1)}
	l := r.join(b, e.Filters, q)
	defer r.leave(l, q, e.Again)
	select {
	case <-l.subscribed:
	case <-l.ended:
		return engine.Message{}, l.err
	case <-ctx.Done():
		return engine.Message{}, ctx.Err()
	}
	q.open.Store(true)
	if err := send(); err != nil {
		return engine.Message{}, err
	}
	select {
	case m, ok := <-q.reply:
		if !ok {
			return m, errMatchPanics
		}
		return m, nil
	case <-l.ended:
		return engine.Message{}, l.err
	case <-ctx.Done():
		return engine.Message{}, ctx.Err()
	}
}

// join adds a request to the listener for its filters, which it starts if there is none.
func (r *Replies) join(b *engine.Broker, filters []string, q *request) *listener {
	key := strings.Join(filters, "\x00")
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.listeners[key]
	if l == nil {
		l = &listener{key: key, subscribed: make(chan struct{}), ended: make(chan struct{})}
		l.waiting = make(openRequests)
		l.ctx, l.stop = context.WithCancel(b.Life())
		if err := b.Spawn(func(context.Context) { r.listen(b, l, filters) }); err != nil {
			l.err = err
			close(l.ended)
			l.waiting.add(q)
			return l
		}
		if r.listeners == nil {
			r.listeners = make(map[string]*listener)
		}
		r.listeners[key] = l
	}
	l.waiting.add(q)
	return l
}

// leave removes a request, and ends the listener after the last one: at once, or when it has not
// been used for keepListening.
func (r *Replies) leave(l *listener, q *request, again bool) {
	q.open.Store(false)
	r.mu.Lock()
	defer r.mu.Unlock()
	l.waiting.remove(q)
	switch {
	case len(l.waiting) > 0:
	case !again || len(r.listeners) > maxKept || r.listeners[l.key] != l:
		r.remove(l)
	case l.idle != nil:
		l.idle.Reset(keepListening)
	default:
		l.idle = time.AfterFunc(keepListening, func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			if len(l.waiting) == 0 {
				r.remove(l)
			}
		})
	}
}

// remove ends a listener. The caller holds r.mu.
func (r *Replies) remove(l *listener) {
	if r.listeners[l.key] == l {
		delete(r.listeners, l.key)
	}
	if l.idle != nil {
		l.idle.Stop()
	}
	l.stop()
}

// listen runs until the listener is removed, its subscription fails, or the broker stops.
func (r *Replies) listen(b *engine.Broker, l *listener, filters []string) {
	err := r.read(b, l, filters)
	if b.Life().Err() != nil {
		err = errs.ErrClosed
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.remove(l)
	l.err = err
	close(l.ended)
}

func (r *Replies) read(b *engine.Broker, l *listener, filters []string) error {
	sub, err := b.Subscribe(l.ctx, filters,
		engine.SubscribeOptions{QoS: 2, RetainHandling: 2, Buffer: 1 << 16})
	if err != nil {
		return err
	}
	defer func() { _ = sub.Close() }() // it cannot fail
	close(l.subscribed)
	for {
		m, err := sub.Next(l.ctx)
		if errors.Is(err, errs.ErrQueueFull) {
			continue // the replies to the other requests may still come
		}
		if err != nil {
			return err
		}
		r.mu.Lock()
		candidates := l.waiting.candidatesFor(&m)
		r.mu.Unlock()
		takes := func(q *request) bool { return q.takes(b, &m) }
		for _, list := range candidates {
			if i := slices.IndexFunc(list, takes); i >= 0 {
				r.mu.Lock()
				l.waiting.remove(list[i]) // at once, so that the next reply need not pass it
				r.mu.Unlock()
				break
			}
		}
	}
}

// takes gives the request a message if that is its reply.
func (q *request) takes(b *engine.Broker, m *engine.Message) (taken bool) {
	if !q.open.Load() {
		return false
	}
	if !b.Guard().Call(func() { taken = q.matches(m) }) {
		q.open.Store(false)
		close(q.reply)
	} else if taken {
		q.open.Store(false)
		q.reply <- *m
	}
	return taken
}
