package monitor

import (
	"bytes"
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// A trace records what happens on one node to a client, a network or a TopicFilter. The
// engine reports events to the Tracer, which gives each to the Recorders that follow it. Package
// inspect starts the Recorders of a trace on all nodes, and collects their events.
//
// Events are reported with any lock held, so nothing here blocks or calls the engine. Their strings
// and payloads may refer to memory that is reused; a Recorder copies what it keeps.

// TraceOptions is the internal form of shoal.TraceOptions. Package inspect fills in the defaults.
type TraceOptions struct {
	ClientID     string
	Address      netip.Prefix
	Filter       string
	Duration     time.Duration
	MaxEvents    int
	PayloadBytes int
}

const (
	// maxRecorders is how many traces a node takes part in at a time.
	maxRecorders = 8
	// MaxPayloadBytes is the most that TraceOptions.PayloadBytes may be.
	MaxPayloadBytes = 4096
	// abandonedAfter is how long a Recorder lives whose events nobody takes, because the node that
	// has started it has failed.
	abandonedAfter = 10 * time.Second

	bufferBytes = 8 << 20
	takeBytes   = 1 << 20
	// maxTracedPackets limits the clients, and the exchanges, that a Recorder remembers.
	maxTracedPackets = 1 << 16
)

// errTooManyTraces is the error of Start if there are maxRecorders already.
var errTooManyTraces = &errs.Error{
	ReasonCode: packets.QuotaExceeded,
	Reason:     "a node takes part in at most 8 traces at a time; end another one",
}

// Tracer has the Recorders of a node. The zero value is ready for use.
type Tracer struct {
	recorders atomic.Pointer[[]*Recorder] // nil if there are none
	mu        sync.Mutex                  // serialises changes of recorders
}

// On reports whether there are any Recorders.
func (t *Tracer) On() bool { return t.recorders.Load() != nil }

func (t *Tracer) all() []*Recorder {
	if list := t.recorders.Load(); list != nil {
		return *list
	}
	return nil
}

// Find returns the Recorder of a trace, or nil.
func (t *Tracer) Find(id string) *Recorder {
	for _, r := range t.all() {
		if r.id == id {
			return r
		}
	}
	return nil
}

// Start adds a Recorder for the trace id. node is the name of this node.
func (t *Tracer) Start(id, node string, o TraceOptions) (*Recorder, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.Find(id); r != nil {
		return r, nil
	}
	if len(t.all()) >= maxRecorders {
		return nil, errTooManyTraces
	}
	r := &Recorder{
		tracer: t, id: id, node: node, options: o, end: time.Now().Add(o.Duration),
		clients: make(map[string]struct{}), exchanges: make(map[exchange]subject),
		buffer: TraceBuffer{MaxBytes: bufferBytes}, wake: make(chan struct{}, 1),
	}
	r.abandoned = time.AfterFunc(abandonedAfter, r.remove)
	t.recorders.Store(new(append(slices.Clone(t.all()), r)))
	return r, nil
}

// Wants reports whether Add would record an event, which lets the caller skip its details.
func (t *Tracer) Wants(e *TraceEvent) bool {
	return slices.ContainsFunc(t.all(), func(r *Recorder) bool {
		return r.follows(e.ClientID, e.Publisher) && r.covers(e)
	})
}

// Add reports an event that is not about a connection.
func (t *Tracer) Add(e *TraceEvent) {
	for _, r := range t.all() {
		if r.follows(e.ClientID, e.Publisher) && r.covers(e) {
			r.record(e, nil)
		}
	}
}

// TraceConn describes the connection of an event.
type TraceConn struct {
	ClientID string // "" before the CONNECT
	Remote   net.Addr
	Version  packets.Version
	Mount    string
}

// AddOfConn reports an event of a connection.
func (t *Tracer) AddOfConn(c TraceConn, e *TraceEvent) {
	e.ClientID = c.ClientID
	for _, r := range t.all() {
		if !r.followsConn(c) {
			continue
		}
		own := *e
		r.relate(&own)
		if r.covers(&own) {
			r.record(&own, c.Remote)
		}
	}
}

// Recorder records the events of one trace on one node.
type Recorder struct {
	tracer    *Tracer
	id, node  string
	options   TraceOptions
	end       time.Time
	abandoned *time.Timer
	wake      chan struct{} // there are events

	mu sync.Mutex
	// clients are the ClientIDs that were seen in options.Address.
	clients map[string]struct{}
	// exchanges says what the packets that wait for an answer are about, since the answer does not.
	exchanges map[exchange]subject
	buffer    TraceBuffer
	recorded  int
}

// exchange identifies the packets that share a Packet Identifier.
type exchange struct {
	clientID string
	packetID uint16
	byClient bool // the client has sent the first packet
}

type subject struct{ topic, filter string }

// Follow makes a trace of a network follow the sessions of clients that are connected from there.
func (r *Recorder) Follow(clientIDs ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range clientIDs {
		if _, known := r.clients[id]; !known && id != "" && len(r.clients) < maxTracedPackets {
			r.clients[strings.Clone(id)] = struct{}{}
		}
	}
}

// follows reports whether the trace follows the recipient or the publisher of a message.
func (r *Recorder) follows(clientID, publisher string) bool {
	o := &r.options
	if o.ClientID != "" && o.ClientID != clientID && o.ClientID != publisher {
		return false
	}
	if !o.Address.IsValid() {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	_, toClient := r.clients[clientID]
	_, fromClient := r.clients[publisher]
	return toClient || fromClient
}

func (r *Recorder) followsConn(c TraceConn) bool {
	o := &r.options
	return (o.ClientID == "" || o.ClientID == c.ClientID) &&
		(!o.Address.IsValid() || ipnet.Contains(o.Address, ipnet.Of(c.Remote)))
}

// covers reports whether an event is about the topics of the trace.
func (r *Recorder) covers(e *TraceEvent) bool {
	switch filter := r.options.Filter; {
	case filter == "":
		return true
	case e.Topic != "":
		return topics.Match(filter, e.Topic)
	case topics.ValidateFilter(e.TopicFilter) == nil:
		share, shared, _ := topics.ParseShare(e.TopicFilter)
		if shared {
			return topics.Overlap(filter, share.Filter)
		}
		return topics.Overlap(filter, e.TopicFilter)
	}
	return false
}

// relate remembers the topic or filter of a packet that starts an exchange, and sets that of an
// answer.
func (r *Recorder) relate(e *TraceEvent) {
	if e.PacketID == 0 {
		return
	}
	begins := e.Topic != "" || e.TopicFilter != ""
	if begins && !r.covers(e) {
		return
	}
	isPubRel := e.Packet == packets.TypePubRel.String()
	x := exchange{e.ClientID, e.PacketID, (e.Kind == TracePacketIn) == (begins || isPubRel)}
	r.mu.Lock()
	defer r.mu.Unlock()
	if begins {
		if len(r.exchanges) >= maxTracedPackets {
			clear(r.exchanges) // clients have left without answering
		}
		r.exchanges[x] = subject{strings.Clone(e.Topic), strings.Clone(e.TopicFilter)}
		return
	}
	e.Topic, e.TopicFilter = r.exchanges[x].topic, r.exchanges[x].filter
	if !isPubRel && (e.Packet != packets.TypePubRec.String() || e.ReasonCode.IsError()) {
		delete(r.exchanges, x)
	}
}

// record copies an event. remote is nil unless it is that of a connection.
func (r *Recorder) record(e *TraceEvent, remote net.Addr) {
	own := TraceEvent{
		Time: time.Now(), Node: r.node, Kind: e.Kind, Text: e.Text, Peer: e.Peer, Packet: e.Packet,
		PacketID: e.PacketID, ReasonCode: e.ReasonCode, Reason: e.Reason, QoS: e.QoS,
		Retain: e.Retain, Size: e.Size,
	}
	if own.Time.After(r.end) {
		return
	}
	if remote != nil {
		own.Address = remote.String()
		if r.options.Address.IsValid() {
			r.Follow(e.ClientID)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.recorded >= r.options.MaxEvents {
		return
	}
	if !r.buffer.isFull() {
		own.ClientID, own.Publisher = strings.Clone(e.ClientID), strings.Clone(e.Publisher)
		own.Topic, own.TopicFilter = strings.Clone(e.Topic), strings.Clone(e.TopicFilter)
		if n := min(len(e.Payload), r.options.PayloadBytes); n > 0 {
			own.Payload = bytes.Clone(e.Payload[:n])
		}
		r.recorded++
	}
	r.buffer.Push(&own)
	syncx.Notify(r.wake)
}

// Take returns the oldest events, and whether more are waiting. If there are none, it waits for one
// for up to wait.
func (r *Recorder) Take(ctx context.Context, wait time.Duration) (events []TraceEvent, more bool) {
	r.abandoned.Reset(abandonedAfter)
	if wait > 0 {
		timer := time.NewTimer(wait)
		defer timer.Stop()
		select {
		case <-r.wake:
		case <-timer.C:
		case <-ctx.Done():
			return nil, false
		}
	}
	r.mu.Lock()
	for size := 0; size < takeBytes && r.buffer.Len() > 0; {
		events = append(events, r.buffer.Pop())
		size += events[len(events)-1].cost()
	}
	more = r.buffer.Len() > 0
	if more {
		syncx.Notify(r.wake)
	}
	r.mu.Unlock()
	for i := range events {
		events[i].Text = events[i].sentence()
	}
	return events, more
}

// Finish makes the Recorder record nothing more. Take still returns what it has.
func (r *Recorder) Finish() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.recorded = r.options.MaxEvents
}

// Close removes the Recorder from its Tracer.
func (r *Recorder) Close() {
	r.abandoned.Stop()
	r.remove()
}

func (r *Recorder) remove() {
	t := r.tracer
	t.mu.Lock()
	defer t.mu.Unlock()
	others := slices.DeleteFunc(slices.Clone(t.all()), func(o *Recorder) bool { return o == r })
	if len(others) == 0 {
		t.recorders.Store(nil)
		return
	}
	t.recorders.Store(&others)
}
