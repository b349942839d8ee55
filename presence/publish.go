package presence

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

// Topic is the first level of the topics of [Config].Publish. The second one is the ClientID, with
// %25, %2F, %2B and %23 for the characters % / + #, and cut after 200 bytes. The payload is the
// [Event] as JSON, with QoS 1 and without RETAIN. The filter "#" does not match these topics
// [MQTT-4.7.2-1], and no client can publish to them. A client gets the events of the tenants'
// clients only if an access rule or your own [shoal.Authorizer] allows the subscription.
const Topic = "$presence"

const (
	maxTopicID = 200
	// concurrentPublishes lets many messages share the wait for the store.
	concurrentPublishes = 256
	// publishedKey is the key of the version up to which the records have been published, in eight
	// bytes. It is written every saveInterval, so the next publisher repeats only the last events.
	publishedKey = "published"
	saveInterval = 5 * time.Second
)

var escaper = strings.NewReplacer("%", "%25", "/", "%2F", "+", "%2B", "#", "%23")

func topicOf(clientID string) string {
	level := escaper.Replace(clientID)
	if len(level) > maxTopicID {
		level = strings.ToValidUTF8(level[:maxTopicID], "")
	}
	return Topic + "/" + level
}

// payloadOf is json.Marshal in a fifth of its time, which counts for each connection.
func payloadOf(e *Event) []byte {
	b := make([]byte, 0, 160+len(e.ClientID)+len(e.User)+len(e.Node))
	b = appendText(append(b, `{"client_id":`...), e.ClientID)
	if e.Tenant != "" {
		b = appendText(append(b, `,"tenant":`...), e.Tenant)
		b = appendText(append(b, `,"own_id":`...), e.OwnID)
	}
	b = strconv.AppendBool(append(b, `,"online":`...), e.Online)
	b = appendText(append(b, `,"user":`...), e.User)
	b = appendText(append(b, `,"node":`...), e.Node)
	b = e.Time.AppendFormat(append(b, `,"time":"`...), time.RFC3339Nano)
	b = appendText(append(b, `","reason":`...), string(e.Reason))
	b = strconv.AppendUint(append(b, `,"number":`...), e.Number, 10)
	return append(b, '}')
}

// appendText appends a string of JSON. The library quotes any that needs an escape.
func appendText(b []byte, text string) []byte {
	if strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' || r == '"' || r == '\\' }) {
		quoted, _ := json.Marshal(text) // it cannot fail for a string
		return append(b, quoted...)
	}
	return append(append(append(b, '"'), text...), '"')
}

// publish publishes the events until ctx ends. One node at a time runs it.
func (t *Tracker) publish(ctx context.Context, _ *shoal.Broker, report func(error)) error {
	if err := t.state.Await(ctx); err != nil {
		return err
	}
	changed, stop := t.follow()
	defer stop()
	var unsaved atomic.Bool
	w := newWatcher(t, "", func(ctx context.Context, events []Event) {
		t.publishAll(ctx, events, report)
		unsaved.Store(true)
	})
	saved, err := t.table.Get(ctx, publishedKey)
	if err != nil {
		return err
	}
	if len(saved.Value) == 8 {
		// A backup may have brought the record from a cluster with greater versions.
		w.handled = binary.BigEndian.Uint64(saved.Value)
		if w.handled > saved.Version {
			w.handled = 0
		}
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		for syncx.Sleep(ctx, saveInterval) {
			if unsaved.Swap(false) && t.savePublished(ctx, changed) != nil {
				unsaved.Store(true)
			}
		}
	})
	w.run(ctx, changed, report)
	return nil
}

// savePublished records a version up to which all records have been published. To learn one, it
// writes the record as it is: when that returns, changed has the keys of all earlier writes.
func (t *Tracker) savePublished(ctx context.Context, changed *changes) error {
	r, err := t.table.Get(ctx, publishedKey)
	if err != nil {
		return err
	}
	if r.Value == nil {
		r.Value = make([]byte, 8)
	}
	r.Version, err = t.table.Put(ctx, r)
	if err != nil {
		return err
	}
	if err := changed.flush(ctx); err != nil {
		return err
	}
	r.Value = binary.BigEndian.AppendUint64(nil, r.Version)
	_, err = t.table.Put(ctx, r)
	return err
}

// publishAll returns when the broker has accepted the events, or ctx has ended.
func (t *Tracker) publishAll(ctx context.Context, events []Event, report func(error)) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range min(len(events), concurrentPublishes) {
		wg.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(events)); i = next.Add(1) - 1 {
				_ = guard.Retry(ctx, report, func() error { return t.publishOne(ctx, &events[i]) })
			}
		})
	}
	wg.Wait()
}

// publishOne returns nil also for an event that the broker will never accept.
func (t *Tracker) publishOne(ctx context.Context, e *Event) error {
	m := shoal.Message{TopicName: topicOf(e.ClientID), Payload: payloadOf(e), QoS: 1}
	m.Properties.ContentType = packets.Some("application/json")
	err := t.broker.Publish(ctx, m)
	if err == nil {
		return nil
	}
	code := shoal.ReasonCodeOf(err, packets.Success)
	if code == packets.TopicNameInvalid || code == packets.PacketTooLarge {
		t.cfg.Logger.Error("an event of presence is not published", "topic", m.TopicName, "error", err)
		return nil
	}
	return err
}
