package inproc

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// A durable subscription connects to its session like a client: it waits until this node may have
// the session (election.go), sends CONNECT, unsubscribes from filters that are no longer wanted,
// and subscribes.

// subscribeRetry is the pause after a refusal that may be temporary.
const subscribeRetry = 200 * time.Millisecond

// Options are the options of a Subscription.
type Options struct {
	engine.SubscribeOptions
	// Skip is a publisher whose messages are acknowledged and not returned, or "".
	Skip string
	// Inbox is the topic whose messages are envelopes, or "".
	Inbox string
	// QueuedBytes raises the limits of the queue; see shoal.BridgeSubscription.
	QueuedBytes int
	// OwnLimits replaces the limits of the broker for the session. It may be nil.
	OwnLimits *limits.Client
	// IsDeclared marks a subscription that runs as long as its node; see engine.DeclaredExpiry.
	IsDeclared bool
	// KeepsFilters keeps the filters that the session has, until SetFilters is called.
	KeepsFilters bool
	// Hold is released as soon as the session gets the messages of the filters. It may be nil.
	Hold *Hold
	// Bridge is the name of the bridge whose leftover sessions are emptied, or ""; see leftover.go.
	Bridge string
	// Idle makes a subscription that takes no messages. It only holds the session.
	Idle bool
	// Settings are those of a bridge's queue, and Further are its other queues; see queues.go.
	Settings naming.QueueSettings
	Further  []Queue
}

// Claim creates a system session or brings it to this node, and gives it filters. That takes the
// steps of a CONNECT, which are what the other nodes and the store know. No message is delivered,
// and the session has no connection afterwards.
func Claim(ctx context.Context, b *engine.Broker, id string, filters []string, opts Options) error {
	opts.Idle, opts.RetainHandling = true, 2
	s, err := Subscribe(ctx, b, id, filters, opts)
	if err == nil {
		s.close(false)
	}
	return err
}

// Subscribe starts a durable subscription. id is the ClientID.
func Subscribe(ctx context.Context, b *engine.Broker, id string, filters []string, opts Options,
) (*Subscription, error) {
	if err := opts.Complete(); err != nil {
		return nil, err
	}
	opts.QoS = max(opts.QoS, 1) // a session keeps no message of QoS 0
	if err := checkFilters(filters); err != nil {
		return nil, err
	}
	if opts.Expiry < 0 {
		return nil, errs.Invalidf("shoal: Subscribe: Expiry is %v; it must not be negative, 0 "+
			"means never", opts.Expiry)
	}
	if !b.ReservedIDs().Take(id, stateWanted) {
		return nil, errs.Invalidf("shoal: Subscribe: the Name %q is in use on this node; close "+
			"that subscription first", opts.Name)
	}
	opts.Hold.Begin()
	isReady := func() bool { return hasAllFilters(b, id, filters, &opts) }
	for {
		follows, err := awaitElection(ctx, b, id, isReady, opts.Hold)
		if err != nil {
			b.ReservedIDs().Release(id)
			return nil, err
		}
		s := newSubscription(b, id, follows, opts)
		err = s.connect(ctx, filters)
		if err == nil {
			s.startDraining()
			return s, nil
		}
		opts.Hold.Fail(err)
		if !isTemporary(err) || ctx.Err() != nil {
			b.ReservedIDs().Release(id)
			return nil, errors.Join(ctx.Err(), err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(subscribeRetry):
		}
	}
}

func newSubscription(b *engine.Broker, id string, follows uint64, opts Options) *Subscription {
	return &Subscription{
		b: b, id: id, follows: follows, opts: opts,
		answers: make(chan packets.Packet, 4), ended: make(chan struct{}),
		signal: make(chan struct{}, 1),
	}
}

func checkFilters(filters []string) error {
	for _, f := range filters {
		if err := topics.ValidateFilter(f); err != nil {
			return errs.Invalidf("shoal: Subscribe %q: %w", f, err)
		}
	}
	return nil
}

// isTemporary reports whether another attempt may succeed.
func isTemporary(err error) bool {
	switch errs.ReasonCodeOf(err, packets.Success) {
	case packets.ServerBusy, packets.ServerUnavailable, packets.UseAnotherServer:
		return true
	}
	return errors.Is(err, errs.ErrTakenOver) || errors.Is(err, errs.ErrNotServing)
}

// connect starts the connection. After an error it has ended, and the name is still taken.
func (s *Subscription) connect(ctx context.Context, filters []string) error {
	s.nc, s.c = s.b.ServeLocal(s)
	s.b.Sessions().AddLocal(s)
	go s.read()
	if err := s.open(ctx, filters); err != nil {
		s.close(false)
		if !s.b.ReservedIDs().Take(s.id, stateWanted) { // read has released it
			return errs.Invalidf("shoal: Subscribe: the Name %q has come into use on this node",
				s.opts.Name)
		}
		return err
	}
	return nil
}

// open connects and subscribes.
func (s *Subscription) open(ctx context.Context, filters []string) error {
	expiry := uint32(engine.NeverExpires)
	if s.opts.IsDeclared {
		expiry = engine.DeclaredExpiry
	} else if s.opts.Expiry > 0 {
		seconds := (s.opts.Expiry-1)/time.Second + 1
		expiry = uint32(min(seconds, engine.DeclaredExpiry-1))
	}
	connect := &packets.Connect{ProtocolVersion: packets.V5, ClientID: s.id}
	connect.Properties.SessionExpiryInterval = packets.Some(expiry)
	connect.Properties.ReceiveMaximum = packets.Some(uint16(min(s.opts.Buffer, 65535)))
	answer, err := s.ask(ctx, connect)
	if err != nil {
		return err
	}
	ack, ok := answer.(*packets.ConnAck)
	if !ok {
		return fmt.Errorf("shoal: Subscribe: unexpected answer %T", answer)
	}
	if ack.ReasonCode.IsError() {
		return &errs.Error{ReasonCode: ack.ReasonCode, Reason: ack.Properties.ReasonString.Or("")}
	}
	if s.opts.KeepsFilters {
		return s.addFilters(ctx, filters)
	}
	if s.isMain() {
		return s.openQueues(ctx, filters)
	}
	return s.SetFilters(ctx, filters)
}

func (s *Subscription) addFilters(ctx context.Context, filters []string) error {
	if err := s.subscribe(ctx, filters); err != nil {
		return err
	}
	if !s.isLeftover {
		s.b.ReservedIDs().SetState(s.id, stateConnected)
	}
	s.opts.Hold.Release()
	return nil
}

// SetFilters subscribes to filters, and unsubscribes from all others. After an error the
// Subscription must be closed, because the answer may still come.
func (s *Subscription) SetFilters(ctx context.Context, filters []string) error {
	filters = append(s.opts.Settings.Filters(), filters...) // the exceptions precede their filters
	wanted := sortedSet(filters)
	if before := s.filters.Load(); before != nil {
		filters = without(wanted, *before)
	}
	if err := checkFilters(filters); err != nil {
		return err
	}
	s.filters.Store(&wanted)
	// The new filters come first, so that a topic is not missed that an old and a new one match.
	if err := s.addFilters(ctx, filters); err != nil {
		return err
	}
	// A filter ends before its exceptions, because it would get their topics meanwhile.
	old := without(s.c.Filters(), wanted)
	settings := slices.DeleteFunc(slices.Clone(old), func(f string) bool {
		return !naming.IsQueueSetting(f)
	})
	return s.unsubscribe(ctx, append(without(old, settings), settings...))
}

func sortedSet(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }

// ChangeFilters is SetFilters for a caller that knows the difference. A later SetFilters subscribes
// to all of its filters again.
func (s *Subscription) ChangeFilters(ctx context.Context, add, remove []string) error {
	if err := checkFilters(add); err != nil {
		return err
	}
	s.filters.Store(nil)
	if err := s.subscribe(ctx, add); err != nil {
		return err
	}
	return s.unsubscribe(ctx, remove)
}

func (s *Subscription) unsubscribe(ctx context.Context, filters []string) error {
	if len(filters) == 0 {
		return nil
	}
	_, err := s.ask(ctx, &packets.Unsubscribe{PacketID: 1, TopicFilters: filters})
	return err
}

func (s *Subscription) subscribe(ctx context.Context, filters []string) error {
	if len(filters) == 0 {
		return nil
	}
	p := &packets.Subscribe{PacketID: 2}
	for _, f := range filters {
		_, shared, _ := topics.ParseShare(f)
		p.Subscriptions = append(p.Subscriptions, packets.Subscription{
			TopicFilter: f, QoS: s.opts.QoS, RetainHandling: s.opts.RetainHandling,
			RetainAsPublished: s.opts.RetainAsPublished, NoLocal: s.opts.Skip != "" && !shared,
		})
	}
	answer, err := s.ask(ctx, p)
	if err != nil {
		return err
	}
	ack, ok := answer.(*packets.SubAck)
	if !ok {
		return fmt.Errorf("shoal: Subscribe: unexpected answer %T", answer)
	}
	for i, code := range ack.ReasonCodes {
		if code.IsError() {
			return fmt.Errorf("shoal: Subscribe %q: %w", filters[i],
				&errs.Error{ReasonCode: code, Reason: ack.Properties.ReasonString.Or("")})
		}
	}
	return nil
}

// without returns the filters that are not among others. Both lists are sorted.
func without(filters, others []string) (rest []string) {
	for _, f := range filters {
		for len(others) > 0 && others[0] < f {
			others = others[1:]
		}
		if len(others) == 0 || others[0] != f {
			rest = append(rest, f)
		}
	}
	return rest
}

// LastClaim implements LocalClient.
func (s *Subscription) LastClaim() uint64 { return s.follows }

// Limits implements LocalClient.
func (s *Subscription) Limits() *limits.Client {
	if s.opts.QueuedBytes <= 0 {
		return s.opts.OwnLimits
	}
	return &limits.Client{QueuedMessages: math.MaxInt32, QueuedBytes: s.opts.QueuedBytes}
}

func (s *Subscription) send(p packets.Packet) error {
	b, err := p.Append(nil, packets.V5)
	if err != nil {
		return err
	}
	_ = s.nc.SetWriteDeadline(time.Now().Add(engine.CloseTimeout)) // cannot fail
	_, err = s.nc.Write(b)
	return err
}

// ask sends a packet and waits for the answer.
func (s *Subscription) ask(ctx context.Context, p packets.Packet) (packets.Packet, error) {
	if err := s.send(p); err != nil {
		return nil, s.endedBy(err)
	}
	select {
	case answer := <-s.answers:
		return answer, nil
	case <-s.ended:
		select {
		case answer := <-s.answers:
			return answer, nil
		default:
			return nil, s.endedBy(errs.ErrClosed)
		}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (s *Subscription) endedBy(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return s.err
	}
	return err
}

// read handles the packets that the broker sends, except for messages, until the connection ends.
func (s *Subscription) read() {
	defer close(s.ended)
	defer s.b.ReservedIDs().Release(s.id)
	defer s.b.Sessions().RemoveLocal(s)
	rd := s.b.NewReader(s.nc)
	defer rd.Close()
	why := errs.ErrClosed
	for {
		h, body, ok, err := rd.Next()
		if err == nil && !ok {
			err = rd.Fill()
		}
		if err != nil {
			break
		}
		if !ok {
			continue
		}
		p := packets.New(h.Type)
		if err := p.Decode(h, body, packets.V5); err != nil {
			why = err
			break
		}
		switch p := p.(type) {
		case *packets.Disconnect:
			why = whyDisconnected(p)
		case *packets.PubRel: // of an earlier connection
			_ = s.send(&packets.PubComp{PacketID: p.PacketID}) // otherwise the PUBREL comes again
		default:
			select {
			case s.answers <- p:
			default:
			}
		}
	}
	s.end(why)
	_ = s.nc.Close()
	for _, further := range s.Further() {
		further.close(false)
	}
}

// whyDisconnected returns an error for the broker's DISCONNECT.
func whyDisconnected(p *packets.Disconnect) error {
	e := &errs.Error{ReasonCode: p.ReasonCode, Reason: p.Properties.ReasonString.Or("")}
	switch p.ReasonCode {
	case packets.SessionTakenOver:
		e.Err = errs.ErrTakenOver
	case packets.ServerShuttingDown:
		e.Err = errs.ErrClosed
	case packets.ServerUnavailable, packets.UseAnotherServer:
		e.Err = errs.ErrNotServing
	}
	return e
}
