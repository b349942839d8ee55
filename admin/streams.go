package admin

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/setting"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/streams"
)

func (h *Handler) streamRoutes() {
	handle(h, reads("/streams", "List the streams, once for each tenant that has a history"),
		h.listStreams)
	handle(h, reads("/streams/messages", "Read the messages of a stream, the oldest first"),
		h.readStream)
	handle(h, changes("DELETE", "/streams", "delete stream",
		"Delete what is left of a stream that was removed from the settings"), h.deleteStream)
}

// streamsOf returns the streams among the hooks of a broker, or nil.
func streamsOf(b *shoal.Broker) *streams.Streams {
	for _, hook := range inventory.Of(b).Hooks() {
		if s, ok := hook.(*streams.Streams); ok {
			return s
		}
	}
	return nil
}

func (h *Handler) listStreams(ctx context.Context, _ *call, in api.Paging,
) (none api.Page[api.Stream], _ error) {
	if err := inventory.Of(h.cfg.Broker).AwaitCurrent(ctx); err != nil {
		return none, err
	}
	histories, err := inventory.Of(h.cfg.Broker).HistoriesPage(ctx, naming.StreamPrefix,
		in.Cursor, in.Limit)
	if err != nil {
		return none, err
	}
	page := api.Page[api.Stream]{
		Items: each(histories.Items, func(s inventory.History) api.Stream {
			name, tenant, _ := naming.SplitStreamID(s.ClientID)
			return api.Stream{
				Name: name, Tenant: tenant, Node: s.Node, Bytes: int64(s.Bytes), Removed: true,
			}
		}),
		Next:       histories.Next,
		Unanswered: unansweredOf(histories.Unanswered),
	}
	for i := range page.Items {
		if err := h.describeStream(ctx, &page.Items[i]); err != nil {
			return none, err
		}
	}
	return page, nil
}

// describeStream completes a stream, unless it was removed.
func (h *Handler) describeStream(ctx context.Context, s *api.Stream) error {
	if h.cfg.Streams == nil {
		return nil
	}
	info, err := h.cfg.Streams.Describe(ctx, s.Name, s.Tenant)
	if errors.Is(err, streams.ErrUnknown) {
		return nil
	}
	s.Removed = false
	s.Filters = info.Filters
	s.MaxAge = info.MaxAge.Seconds()
	s.MaxBytes = info.MaxBytes
	s.First = info.First
	s.Oldest = info.Oldest.UTC()
	s.Next = info.Next
	return err
}

func (h *Handler) deleteStream(ctx context.Context, _ *call, in api.StreamRef,
) (api.DeletedStream, error) {
	bytes, err := streams.Delete(ctx, h.cfg.Broker, in.Name)
	return api.DeletedStream{Bytes: bytes}, err
}

var errNoStreams = failf(http.StatusNotFound, "there is no stream; the server's key is streams, "+
	"and an application uses package streams")

// A page of messages has at most so many, and ends after the one that reaches the bytes.
const (
	mostStreamMessages = 1000
	mostStreamBytes    = 4 << 20
)

func (h *Handler) readStream(ctx context.Context, _ *call, in api.StreamQuery,
) (page api.Page[api.StreamMessage], _ error) {
	if h.cfg.Streams == nil {
		return page, errNoStreams
	}
	q, err := streamQuery(&in)
	if err != nil {
		return page, err
	}
	page.Items = []api.StreamMessage{}
	bytes := 0
	for m, err := range h.cfg.Streams.Read(ctx, in.Stream, q) {
		if err != nil {
			return page, err
		}
		if len(page.Items) == cmp.Or(in.Limit, 100) || bytes >= mostStreamBytes {
			page.Next = strconv.FormatUint(m.Position, 10)
			break
		}
		item := streamMessageOf(&m, in.Payloads)
		page.Items = append(page.Items, item)
		bytes += len(item.Topic) + len(item.UTF8) + len(item.Binary)
	}
	return page, nil
}

func streamQuery(in *api.StreamQuery) (q streams.Query, err error) {
	q = streams.Query{Filter: in.Filter, From: uint64(in.From), Last: in.Last}
	ago, durationErr := setting.ParseDuration(in.Since)
	switch {
	case in.Limit < 0 || in.Limit > mostStreamMessages:
		return q, badRequestf("limit is %d; give 1 to %d", in.Limit, mostStreamMessages)
	case in.From < 0:
		return q, badRequestf("from is %d; a position is not negative", in.From)
	case in.Cursor != "":
		q = streams.Query{Filter: in.Filter}
		q.From, err = strconv.ParseUint(in.Cursor, 10, 64)
		if err != nil {
			return q, badRequestf("the cursor is damaged; start without one")
		}
	case durationErr == nil:
		q.Since = time.Now().Add(-ago)
	case in.Since != "":
		q.Since, err = time.Parse(time.RFC3339, in.Since)
		if err != nil {
			return q, badRequestf("since is %.40q; give a duration such as 1h, or a time such as "+
				"2030-01-31T12:00:00Z", in.Since)
		}
	}
	return q, nil
}

func streamMessageOf(m *streams.Message, payloads bool) api.StreamMessage {
	info := shoal.MessageInfo{
		TopicName: m.TopicName, QoS: m.QoS, Publisher: m.Publisher, Size: len(m.Payload),
		User: m.User, Age: max(0, time.Since(m.Time())),
	}
	if seconds, ok := m.Properties.MessageExpiryInterval.Get(); ok {
		info.ExpiresAt = time.Now().Add(time.Duration(seconds) * time.Second).UTC()
	}
	if payloads {
		info.Payload = m.Payload[:min(info.Size, maxPayload)]
		info.Properties = &m.Properties
	}
	return api.StreamMessage{
		Position: m.Position, Time: m.Time().UTC(), Created: m.Created().UTC(),
		Message: messageOf(info),
	}
}

// collectStreams emits the state of the streams on this node.
func (c *collector) collectStreams(emit emitter) {
	if c.h.cfg.Streams == nil {
		return
	}
	const label = "stream"
	source, _ := inventory.ExtensionOf(c.h.cfg.Streams).(interface{ Metrics() []metrics.Stream })
	for _, s := range source.Metrics() {
		emit(prometheus.GaugeValue, "shoal_stream_bytes",
			"Size of the histories that this node serves, of all tenants.", float64(s.Bytes), label, s.Name)
		emit(prometheus.GaugeValue, "shoal_stream_oldest_age_seconds",
			"Age of the oldest message in these histories.", s.OldestAge.Seconds(), label, s.Name)
		emit(prometheus.GaugeValue, "shoal_stream_readers",
			"Readers on this node that follow the stream.", float64(s.Readers), label, s.Name)
		emit(prometheus.CounterValue, "shoal_stream_read_total",
			"Messages that readers on this node have read.", float64(s.Read), label, s.Name)
		emit(prometheus.CounterValue, "shoal_stream_gaps_total",
			"Times that a reader on this node has found its position gone.", float64(s.Gaps), label, s.Name)
	}
}
