package streams

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// The User Properties that a client of MQTT 5 gets with each message.
const (
	positionProperty = "stream-position"
	timeProperty     = "stream-time"
	timeLayout       = "2006-01-02T15:04:05.000Z"
)

// replay reads a stream for one subscription of a connected client, on a goroutine of its own.
type replay struct {
	p            *parts
	reader       *reader
	cursor       *cursor
	offset       string // of the SUBSCRIBE; "" if the session was resumed
	isV5         bool
	isPersistent bool
	hasBegun     bool

	cancel   context.CancelFunc
	done     chan struct{}
	hasEnded atomic.Bool
}

// begin sets the reader to its first position. With mayResume, that is the one at which the
// subscription was left, unless the client gives another offset than it has begun with.
func (rp *replay) begin(ctx context.Context, mayResume bool) error {
	c := rp.cursor
	found := false
	if mayResume {
		var err error
		found, err = rp.p.cursors.load(ctx, c)
		if err != nil {
			return err
		}
	}
	if found && (rp.offset == "" || rp.offset == c.offset) {
		rp.reader.request.Start = stream.Start{Number: c.position}
		rp.hasBegun = true
		return nil
	}
	if err := rp.reader.locate(ctx); err != nil {
		return err
	}
	c.offset = rp.offset
	c.position = rp.reader.position()
	if rp.isPersistent {
		if err := rp.p.cursors.create(ctx, c); err != nil {
			return err
		}
	}
	rp.hasBegun = true
	return nil
}

// offsetInUse returns the offset with which the subscription has begun. A replay that resumes knows
// that only when it has run for a moment, so the table is asked.
func (rp *replay) offsetInUse(ctx context.Context) string {
	if rp.offset != "" {
		return rp.offset
	}
	stored, _ := rp.p.cursors.table.Get(ctx, rp.cursor.key) // after an error it begins again
	c, _ := decodeCursor(stored.Value)
	return c.offset
}

func (rp *replay) start() {
	ctx, cancel := context.WithCancel(rp.p.engine.Life())
	rp.cancel = cancel
	rp.done = make(chan struct{})
	go func() {
		defer close(rp.done)
		defer rp.hasEnded.Store(true)
		defer rp.p.cursors.end(rp.cursor)
		rp.run(ctx)
	}()
}

// stop is called when the subscription or the connection ends.
func (rp *replay) stop() {
	rp.cancel()
	<-rp.done
}

// isCurrent reports whether the replay belongs to the client's present connection, and has not
// ended. rp may be nil. The caller holds no lock.
func (rp *replay) isCurrent() bool {
	if rp == nil || rp.hasEnded.Load() {
		return false
	}
	err := rp.cursor.sender.Err()
	return err == nil || errors.Is(err, engine.ErrNoSubscription)
}

// run returns when ctx, the subscription or the connection has ended.
func (rp *replay) run(ctx context.Context) {
	select {
	case rp.p.slots <- struct{}{}: // a session that resumes cannot be refused, so it waits
		defer rp.reader.follow()()
	case <-ctx.Done():
		return
	}
	for !rp.hasBegun {
		err := rp.begin(ctx, true)
		if errors.Is(err, stream.ErrBeyondEnd) {
			break // resume tells the client
		}
		if err != nil && !syncx.Sleep(ctx, time.Second) {
			return
		}
	}
	rp.reader.follows = true
	for {
		page, err := rp.reader.resume(ctx)
		if err != nil || rp.cursor.sender.Err() != nil || rp.send(ctx, page) != nil {
			return
		}
	}
}

// sentAtOnce is how many messages are given to the session before the cursor moves.
const sentAtOnce = 256

// send gives a page to the session, at the pace of the client.
func (rp *replay) send(ctx context.Context, page *stream.Page) error {
	sender := rp.cursor.sender
	if page.Missed {
		if err := sender.Notify(ctx, rp.gapNotice()); err != nil {
			return err
		}
	}
	for some := range slices.Chunk(page.Messages, sentAtOnce) {
		copies := make([]*core.Message, len(some))
		for i, m := range some {
			copies[i] = rp.copyOf(m)
		}
		done, err := sender.Send(ctx, copies)
		if done > 0 {
			rp.advance(some[done-1].Position + 1)
		}
		if err != nil {
			return err
		}
	}
	rp.advance(rp.reader.position())
	return nil
}

func (rp *replay) advance(position uint64) {
	if rp.isPersistent {
		rp.p.cursors.advance(rp.cursor, position)
	}
}

// copyOf returns a message as the client gets it. It has QoS 1 whatever its publisher has used, so
// that the subscription alone decides.
func (rp *replay) copyOf(m stream.Message) *core.Message {
	c := &core.Message{
		TopicName: m.TopicName, Payload: m.Payload, Properties: m.Properties,
		Publisher: m.Publisher,
		Expires:   m.Expires, QoS: 1,
	}
	if !rp.isV5 {
		return c
	}
	c.Properties = new(packets.Properties)
	if m.Properties != nil {
		*c.Properties = *m.Properties
	}
	given := c.Properties.UserProperties
	user := make([]packets.UserProperty, 0, len(given)+2)
	for _, u := range given {
		if u.Key != positionProperty && u.Key != timeProperty { // a publisher must not forge them
			user = append(user, u)
		}
	}
	arrived := time.Unix(0, m.ArrivedAt()).UTC()
	user = append(user,
		packets.UserProperty{Key: positionProperty, Value: strconv.FormatUint(m.Position, 10)},
		packets.UserProperty{Key: timeProperty, Value: arrived.Format(timeLayout)})
	c.Properties.UserProperties = user
	return c
}

// gapNotice returns the message that says from which position on messages are gone.
func (rp *replay) gapNotice() *core.Message {
	r := rp.reader
	payload, _ := json.Marshal(struct { // it has only a string and a number
		Stream   string `json:"stream"`
		Position uint64 `json:"position,omitempty"`
	}{r.name, r.missedAt})
	topic := rp.cursor.sender.Mount() + streamname.GapTopic(r.name)
	return &core.Message{TopicName: topic, Payload: payload, QoS: 1}
}
