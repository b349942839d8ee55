package streams

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// replay reads a stream for one subscription of a connected client, on a goroutine of its own.
type replay struct {
	p       *parts
	session *engine.Session
	sender  *engine.StreamReader
	reader  *reader
	holder  holder
	filter  string
	parsed  naming.StreamFilter
	isV5    bool

	cancel   context.CancelFunc
	done     chan struct{}
	hasPlace atomic.Bool
}

// newReplay returns the replay for a subscription of a connected client.
func (p *parts) newReplay(info *shoal.ClientInfo, filter string) (*replay, error) {
	f, _ := naming.ParseStreamFilter(filter)
	r, err := p.readerFor(f.Stream, f.Tenant, f.FullTopics(), stream.Start{})
	if err != nil {
		return nil, err
	}
	session := p.engine.Sessions().Peek(info.ClientID)
	if session == nil {
		return nil, engine.ErrSessionBusy
	}
	rp := &replay{
		p: p, session: session, reader: r, filter: filter, parsed: f,
		isV5: info.Version == packets.V5, holder: holder{tenant: info.Tenant},
	}
	rp.sender = session.NewStreamReader(filter, rp.gapNotice)
	if info.Principal != nil {
		rp.holder.user = info.Principal.Name
	}
	return rp, nil
}

func (rp *replay) startWith(offset string) (stream.Start, error) {
	return parseStart(rp.parsed.Start, offset, time.Unix(0, rp.p.engine.Clock().Wall()))
}

// storedCursor returns the cursor of the subscription, or nil if it has none yet.
func (rp *replay) storedCursor() (*core.Cursor, error) {
	err := rp.p.level8.GiveTo(rp.session, rp.filter)
	return rp.session.Cursor(rp.filter), err
}

func (rp *replay) start() {
	ctx, cancel := context.WithCancel(rp.p.engine.Life())
	rp.cancel = cancel
	rp.done = make(chan struct{})
	go func() {
		defer close(rp.done)
		rp.run(ctx)
	}()
}

// retryPause is the time after which a replay asks again for a place, or for its first position.
const retryPause = time.Second

// run returns when ctx, the subscription or the connection has ended.
func (rp *replay) run(ctx context.Context) {
	giveUp := func() {
		rp.sender.Disconnect("other readers need a place of the streams, and your user has the most")
	}
	// A session that resumes cannot be refused, so it waits.
	end := rp.reader.follow(rp.holder, giveUp)
	for ; end == nil; end = rp.reader.follow(rp.holder, giveUp) {
		if !syncx.Sleep(ctx, retryPause) {
			return
		}
	}
	defer end()
	rp.hasPlace.Store(true)
	defer rp.hasPlace.Store(false)
	for err := rp.begin(ctx); err != nil; err = rp.begin(ctx) {
		if errors.Is(err, engine.ErrNoSubscription) || !syncx.Sleep(ctx, retryPause) {
			return
		}
	}
	for {
		if err := rp.sendPage(ctx); err != nil && !errors.Is(err, engine.ErrRewound) {
			return
		}
	}
}

// begin makes sure that the subscription has a cursor. It has none if an operator has made it.
func (rp *replay) begin(ctx context.Context) error {
	c, err := rp.storedCursor()
	if c == nil && err == nil {
		start, _ := rp.startWith("") // the oldest message is the start for one that is wrong
		c, err = rp.reader.newCursor(ctx, start, "")
		if errors.Is(err, stream.ErrBeyondEnd) {
			c, err = &core.Cursor{Position: start.Number}, nil // the client is told
		}
		if err == nil {
			err = rp.session.PutCursor(rp.filter, c.Clone(), isMissing)
		}
	}
	if err == nil {
		rp.reader.resumeWith(c)
	}
	return err
}

func isMissing(c *core.Cursor) bool { return c == nil }

// sendPage reads the next page when the client can take a message, and sends it at the client's
// pace.
func (rp *replay) sendPage(ctx context.Context) error {
	from, err := rp.sender.Next(ctx)
	if err != nil {
		return err
	}
	page, err := rp.reader.resume(ctx, from)
	if err != nil {
		return err
	}
	list := make([]engine.StreamMessage, 0, len(page.Messages)+2)
	if page.Missed {
		list = append(list, rp.gapNotice(from, page.From()))
	}
	maxAge := rp.reader.maxAge()
	for _, m := range page.Messages {
		sent := core.CursorSent{Next: m.Position + 1, Until: tooOldAt(m, maxAge)}
		list = append(list, engine.StreamMessage{Msg: rp.copyOf(m), CursorSent: sent})
	}
	list = append(list, engine.StreamMessage{CursorSent: core.CursorSent{Next: page.Next}})
	done, err := rp.sender.Send(ctx, from, list)
	if err != nil || done > 0 {
		// Messages that have become too old while they waited are read again, since max-age may
		// have grown.
		return err
	}
	// The first messages are too old by this node's clock, so the next page would have them again.
	now := rp.p.engine.Clock().Wall()
	for list[done+1].Until != 0 && list[done+1].Until <= now {
		done++
	}
	rp.reader.counters.gaps.Add(1)
	_, err = rp.sender.Send(ctx, from, []engine.StreamMessage{rp.gapNotice(from, list[done].Next)})
	return err
}

// copyOf returns a message as the client gets it.
func (rp *replay) copyOf(m stream.Message) *core.Message {
	c := &core.Message{
		TopicName: m.TopicName, Payload: m.Payload, Properties: m.Properties,
		Publisher: m.Publisher, Expires: m.Expires, QoS: 1,
	}
	if rp.parsed.IsFull {
		c.TopicName = rp.fullTopic(m.TopicName)
	}
	if rp.isV5 {
		c.Properties = rp.p.stamps.of(m)
	}
	return c
}

// fullTopic returns the name under which a topic matches the filter as the client has written it.
func (rp *replay) fullTopic(topic string) string {
	mount := rp.sender.Mount()
	return mount + rp.parsed.Head() + strings.TrimPrefix(topic, mount)
}

var wildcardsAsGap = strings.NewReplacer("+", naming.GapLevel, "#", naming.GapLevel)

// gapNotice returns the message that says from which position on messages are gone.
func (rp *replay) gapNotice(position, next uint64) engine.StreamMessage {
	payload, _ := json.Marshal(struct { // it has only a string and a number
		Stream   string `json:"stream"`
		Position uint64 `json:"position,omitempty"`
	}{rp.parsed.Stream, position})
	topic := rp.sender.Mount() + naming.GapTopic(rp.parsed.Stream)
	if filter := rp.parsed.FullTopics(); rp.parsed.IsFull && topics.HasWildcard(filter) {
		topic = rp.fullTopic(wildcardsAsGap.Replace(filter))
	}
	return engine.StreamMessage{
		Msg:        &core.Message{TopicName: topic, Payload: payload, QoS: 1},
		CursorSent: core.CursorSent{Next: next, IsNotice: true},
	}
}
