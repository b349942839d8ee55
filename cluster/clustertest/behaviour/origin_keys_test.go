package behaviour_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	messagerules "github.com/shoalmq/shoal/bridge/rules"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// countIDs takes a number of messages, and returns how many different IDs they have.
func countIDs(t *testing.T, sub *shoal.Subscription, messages int) int {
	t.Helper()
	ids := make(map[[16]byte]bool)
	for range messages {
		ids[takeMessage(t, sub).ID()] = true
	}
	return len(ids)
}

// keyWarnings counts the lines of a log that are about keys.
type keyWarnings struct{ atomic.Int32 }

func (w *keyWarnings) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "shoal-key") {
		w.Add(1)
	}
	return len(line), nil
}

// A door counts from 1 after each boot, and so uses its keys again for equal messages.
func TestACounterIsAKeyOnlyWithAStatedTime(t *testing.T) {
	for name, tc := range map[string]struct {
		topic, key, stated string
		ids, warnings      int
	}{
		"a counter":            {"out", "1", "", 3, 1},
		"an unset clock":       {"out", "0001", "5000", 3, 1},
		"the largest one":      {"out", "999999999", "", 3, 1},
		"after a delay":        {"$delayed/1/out", "1", "", 3, 1},
		"through a rule":       {"in", "1", "", 3, 1},
		"with a time":          {"out", "1", "2026-05-04T09:30:00Z", 1, 0},
		"with a prefix":        {"out", "n1", "", 1, 0},
		"a billion":            {"out", "1000000000", "", 1, 0},
		"from the application": {"", "1", "", 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				later, err := delayed.New(delayed.Config{})
				require.NoError(t, err)
				var log keyWarnings
				w := startSingle(t, shoal.WithAnonymous(), later.Option(),
					shoal.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
				runRules(t, w.single, spec.Rule{
					Name: "r", Filters: []string{"in"}, Actions: []spec.Action{{Topic: "out"}},
				})
				sub := durable(t, w.single, "out")
				p := reading(tc.topic, "open", "shoal-key", tc.key, "shoal-time", tc.stated)
				for range 3 {
					if tc.topic != "" {
						w.connect(0, "door").PublishWith(p)
						continue
					}
					require.NoError(t, w.single.Publish(t.Context(),
						shoal.Message{TopicName: "out", QoS: 1, Properties: p.Properties}))
				}
				require.Equal(t, tc.ids, countIDs(t, sub, 3))
				require.EqualValues(t, tc.warnings, log.Load())
			})
		})
	}
}

// runRules runs message rules until the test ends or stop is called.
func runRules(t *testing.T, b *shoal.Broker, rules ...spec.Rule) (stop func()) {
	t.Helper()
	e, err := messagerules.New(b, messagerules.Config{Rules: rules})
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { e.Run(ctx) })
	time.Sleep(time.Second)
	return func() {
		cancel()
		wg.Wait()
	}
}

// A broker that is killed before it has stored the rules' acknowledgements is like one that starts
// from a backup in which their messages still wait.
func TestRepeatedResultsOfRulesKeepTheirIDs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rules := []spec.Rule{
			{Name: "a", Filters: []string{"in"}, Actions: []spec.Action{{Topic: "out"}, {Topic: "out"}, {Topic: "on"}}},
			{Name: "b", Filters: []string{"on"}, Actions: []spec.Action{{Topic: "out"}}},
		}
		w := startSingle(t, shoal.WithAnonymous(), shoal.WithStorage(memory.New()))
		runRules(t, w.single, rules...)()
		c := w.connect(0, "door", clean)
		c.Publish(1, "in", "open")
		c.Publish(1, "in", "open")
		var backup strings.Builder
		_, err := w.single.Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)

		var runs [2][][16]byte
		for i := range runs {
			b := startSingle(t, shoal.WithAnonymous()).single
			_, err = b.Restore(t.Context(), strings.NewReader(backup.String()), shoal.BackupOptions{})
			require.NoError(t, err)
			sub := durable(t, b, "out")
			runRules(t, b, rules...)
			for range 6 {
				id := takeMessage(t, sub).ID()
				require.NotContains(t, runs[i], id)
				runs[i] = append(runs[i], id)
			}
		}
		require.Equal(t, runs[0], runs[1])
	})
}

type publishObserver func(shoal.PublishedEvent)

func (o publishObserver) Published(e shoal.PublishedEvent) { o(e) }

// The message arrives twice with one key, as from a bridge, and is split into four parts each time.
func TestEqualPartsOfAMessageHaveDifferentIDs(t *testing.T) {
	copied := func(m shoal.Message) shoal.Message { return m }
	withProperties := func(m shoal.Message) shoal.Message {
		return shoal.Message{QoS: 1, Properties: m.Properties}
	}
	withClonedList := func(m shoal.Message) (part shoal.Message) {
		part.QoS = 1
		part.Properties.UserProperties = append(slices.Clone(m.Properties.UserProperties),
			packets.UserProperty{Key: "unit", Value: "°C"})
		return part
	}
	var seconds atomic.Int64
	withInvalidTime := func(m shoal.Message) shoal.Message { // the unit should be milliseconds
		m.Properties.UserProperties = append(m.Properties.UserProperties, packets.UserProperty{
			Key: "shoal-time", Value: strconv.FormatInt(1_800_000_000+seconds.Add(1), 10),
		})
		return m
	}
	for name, tc := range map[string]struct {
		part           func(shoal.Message) shoal.Message
		isHook, fails  bool
		delivered, ids int
	}{
		"copies of the message": {part: copied, delivered: 8, ids: 4},
		"a call that fails":     {part: copied, fails: true, delivered: 12, ids: 4},
		"with invalid times":    {part: withInvalidTime, delivered: 8, ids: 4},
		"its properties":        {part: withProperties, delivered: 8, ids: 8},
		"its User Properties":   {part: withClonedList, delivered: 8, ids: 8},
		"in a hook":             {part: copied, isHook: true, delivered: 8, ids: 8},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var w *operated
				var calls atomic.Int32
				split := func(ctx context.Context, m shoal.Message) (err error) {
					payloads := strings.Split(string(m.Payload), ",")
					call := calls.Add(1)
					if call == 2 { // a handler that ranges over a map has no fixed order
						slices.Reverse(payloads)
					}
					for _, payload := range payloads {
						part := tc.part(m)
						part.TopicName, part.Payload = "out", []byte(payload)
						err = errors.Join(err, w.single.Publish(ctx, part))
					}
					if tc.fails && call == 1 {
						return errors.New("not now")
					}
					return err
				}
				splitter := shoal.WithSubscription("split", []string{"in"}, split)
				if tc.isHook {
					splitter = shoal.WithHook(publishObserver(func(e shoal.PublishedEvent) {
						if e.Message.TopicName == "in" {
							require.NoError(t, split(t.Context(), e.Message))
						}
					}))
				}
				w = startSingle(t, shoal.WithAnonymous(), splitter)
				sub := durable(t, w.single, "out")
				for range 2 {
					w.connect(0, "site").PublishWith(reading("in", "20,20,21,21", "shoal-key", "batch-7"))
				}
				require.Equal(t, tc.ids, countIDs(t, sub, tc.delivered))
			})
		})
	}
}
