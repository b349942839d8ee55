package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

const (
	// metadataMaxAge is how soon a consumer finds a topic that was missing when it joined its
	// group. The library's default is five minutes.
	metadataMaxAge = 5 * time.Second
	// fetchWait is how long Kafka holds a request for records. A partition that is assigned
	// meanwhile waits for the next request.
	fetchWait = time.Second
	// sessionTimeout is how long the partitions of a killed node wait for another one. The others
	// learn of that with their next heartbeat.
	sessionTimeout    = 9 * time.Second
	heartbeatInterval = time.Second
	// usualSessionTimeout is Kafka's default, for a server that refuses sessionTimeout.
	usualSessionTimeout = 45 * time.Second
)

// errDeleted ends a client, because only a new one can read a topic that was deleted and
// created again.
var errDeleted = errors.New("kafka: a topic was deleted")

// reader publishes the records that the consumer group of one rule reads.
type reader struct {
	*running
	in       *In
	topic    template
	starts   *starts
	causes   *causes
	session  time.Duration
	lag      atomic.Int64
	failures failures

	decompressor limitedDecompressor
	positions    positions
	lostAt       atomic.Pointer[time.Time] // see countDeleted

	publishing   atomic.Bool               // records wait for the broker
	waitingSince atomic.Pointer[time.Time] // see noteProgress
	rejoinAt     time.Time
}

func newReader(run *running, i int) *reader {
	r := &reader{
		running: run, in: &run.b.cfg.In[i], starts: &run.b.starts[i], session: sessionTimeout,
		causes: &causes{log: run.h.Logger()},
	}
	r.decompressor.inner = kgo.DefaultDecompressor()
	r.topic, _ = parseTemplate(r.in.Topic, inNames) // validate reports errors
	return r
}

// run reads until ctx ends. It replaces its client if necessary, instead of returning an error,
// because a restart of the bridge would send messages to Kafka twice.
func (r *reader) run(ctx context.Context) error {
	for {
		err := r.read(ctx)
		switch {
		case errors.Is(err, errDeleted):
			r.h.Logger().Info("kafka: a topic was deleted; a new one with its name is read from the start",
				"group", r.in.Group)
		case errors.Is(err, errHandOver):
			r.report("join "+r.in.Group, err)
			r.rejoinAt = time.Now().Add(rejoinAfter)
		case errors.Is(err, kerr.InvalidSessionTimeout):
			r.session = usualSessionTimeout
		default:
			return err
		}
		if !syncx.Sleep(ctx, firstPause) {
			return ctx.Err()
		}
	}
}

// read is run with one client.
func (r *reader) read(ctx context.Context) error {
	opts := append(r.b.cfg.connection(r.causes),
		kgo.ConsumerGroup(r.in.Group), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.MetadataMaxAge(metadataMaxAge), kgo.FetchMaxWait(fetchWait),
		kgo.SessionTimeout(r.session), kgo.HeartbeatInterval(heartbeatInterval),
		kgo.FetchMaxBytes(fetchBytes),
		kgo.WithDecompressor(&r.decompressor), kgo.WithHooks(&r.decompressor),
		kgo.RetryBackoffFn(r.decompressor.retryPause),
		// The markers of transactions are committed too. Otherwise the last one would count as lag.
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	var cl *kgo.Client
	onAssigned := func(ctx context.Context, assigned map[string]map[int32]kgo.Offset,
	) (_ map[string]map[int32]kgo.Offset, err error) {
		if !r.in.FromStart {
			err = commitStart(ctx, cl, r.in.Group, r.starts, assigned)
		}
		r.positions.assign(assigned)
		return assigned, err
	}
	opts = append(opts, kgo.AdjustFetchOffsetsFn(onAssigned))
	cl, err := kgo.NewClient(opts...)
	if err != nil {
		return fmt.Errorf("kafka: In %q: %w", r.in.Group, err)
	}
	defer cl.CloseAllowingRebalance()
	ids := make(map[string]topicID)
	if err := r.check(ctx, cl, ids); err != nil { // this notes where a new group starts
		return err
	}
	g, polling := errgroup.WithContext(ctx)
	// If a topic was deleted, the records that were polled are still published.
	publishing, handOver := context.WithCancelCause(ctx)
	defer handOver(nil)
	g.Go(func() error {
		err := r.watch(polling, cl, ids)
		if errors.Is(err, errHandOver) {
			handOver(err)
		}
		return err
	})
	g.Go(func() error {
		if err := r.join(polling, cl); err != nil {
			return err
		}
		for {
			if err := r.readBatch(ctx, polling, publishing, cl); err != nil {
				return err
			}
		}
	})
	return g.Wait()
}

// readBatch waits for records until polling ends. It returns when the broker has accepted all of
// them or publishing has ended, and the offsets of the accepted ones are committed.
func (r *reader) readBatch(ctx, polling, publishing context.Context, cl *kgo.Client) error {
	fetches := cl.PollRecords(polling, r.in.Batch)
	defer cl.AllowRebalance()
	r.decompressor.renew(cl)
	fetches.EachPartition(r.countDeleted)
	records := fetches.Records()
	left, err := r.publish(publishing, records)
	if accepted := records[:len(records)-left]; len(accepted) > 0 && ctx.Err() == nil {
		if err := cl.CommitRecords(marked(ctx), accepted...); err != nil {
			// The records may be published again, as after a crash.
			r.h.Logger().Warn("kafka: offsets cannot be committed", "group", r.in.Group, "error", err)
		}
	}
	if err := cmp.Or(context.Cause(publishing), err, polling.Err()); err != nil {
		return err
	}
	for _, e := range fetches.Errors() {
		switch {
		case errors.Is(e.Err, errNoRoom): // the batch is fetched again
		case errors.Is(e.Err, kerr.UnknownTopicID):
			return errDeleted
		case errors.Is(e.Err, kerr.InvalidSessionTimeout) && r.session == sessionTimeout:
			return e.Err
		default:
			r.failures.add(e.Topic, e.Err)
		}
	}
	return nil
}

// publish returns when the broker has accepted all records in their order, or has them as dead
// letters. After a refusal it repeats that record alone until it is accepted, and then the later
// ones. Otherwise each attempt would repeat those that the broker does accept. With an error, it
// returns how many records are left.
func (r *reader) publish(ctx context.Context, records []*kgo.Record) (left int, _ error) {
	r.noteProgress()
	r.publishing.Store(true)
	defer r.publishing.Store(false)
	pauses := delivery.Backoff{First: firstPause, Longest: longestPause}
	part := "publish " + r.in.Group
	for n := len(records); len(records) > 0; {
		done, err := r.try(ctx, records[:n])
		records = records[done:]
		if err == nil {
			r.recovered(part)
			pauses.Reset()
			n = min(2*n, len(records))
			continue
		}
		if errors.Is(err, shoal.ErrClosed) || ctx.Err() != nil {
			return len(records), err
		}
		r.report(part, fmt.Errorf("the records of the topic %q wait in kafka: %w", records[0].Topic, err))
		n = 1
		if !syncx.Sleep(ctx, pauses.Next()) {
			return len(records), ctx.Err()
		}
	}
	return 0, nil
}

// try publishes records and waits for all results. It returns the number of records before the
// first one that must be published again.
func (r *reader) try(ctx context.Context, records []*kgo.Record) (done int, err error) {
	type outcome struct {
		i   int
		err error
	}
	outcomes := make(chan outcome, len(records))
	var refused atomic.Bool
	sent := 0
	for i, rec := range records {
		if refused.Load() {
			break
		}
		if rec.Attrs.IsControl() {
			continue
		}
		m := r.message(rec)
		if r.loops(rec, &m) {
			r.skip(rec, &m)
			continue
		}
		sent++
		r.inbound.Publish(ctx, m, r.origin(rec), func(err error) {
			if err != nil {
				refused.Store(true)
			}
			outcomes <- outcome{i, err}
		})
	}
	done = len(records)
	for range sent {
		select {
		case o := <-outcomes:
			if o.err == nil {
				r.noteProgress()
			} else if o.i < done {
				done, err = o.i, o.err
			}
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
	return done, err
}

// message returns the message for a record.
func (r *reader) message(rec *kgo.Record) shoal.Message {
	m := shoal.Message{Payload: rec.Value, QoS: r.in.QoS, Retain: r.in.Retain}
	m.TopicName = r.topic.fill(func(name string) string {
		switch name {
		case "topic":
			return rec.Topic
		case "key":
			return string(rec.Key)
		}
		header, _ := strings.CutPrefix(name, "header:")
		return headerOf(rec.Headers, header)
	})
	readHeaders(rec.Headers, &m.Properties)
	// A record that is read again is then recognised, and an old one keeps its time.
	key := rec.Topic + "/" + strconv.Itoa(int(rec.Partition)) + "/" +
		strconv.FormatInt(rec.Offset, 10)
	m.Properties.UserProperties = session.AppendTime(
		session.WithKey(m.Properties.UserProperties, key), rec.Timestamp)
	if headerOf(rec.Headers, headerBridge) != "" {
		m.Properties.UserProperties = append(m.Properties.UserProperties,
			packets.UserProperty{Key: delivery.HopProperty, Value: r.h.ClientID()})
	}
	return m
}

func (r *reader) origin(rec *kgo.Record) delivery.Origin {
	tenant, _ := shoal.SplitTenant(r.topic.fixedPrefix(rec.Topic))
	return delivery.Origin{Tenant: tenant, Place: func() string {
		return fmt.Sprintf("topic %s, partition %d, offset %d", rec.Topic, rec.Partition, rec.Offset)
	}}
}
