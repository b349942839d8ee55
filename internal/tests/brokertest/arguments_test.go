package brokertest

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/streams"
)

func errorOf[T any](_ T, err error) error { return err }

type namedBridge string

func (b namedBridge) Name() string         { return string(b) }
func (namedBridge) Bind(*shoal.BridgeHost) {}

func (namedBridge) Run(ctx context.Context, h *shoal.BridgeHost) error {
	_, err := h.Subscribe(ctx, shoal.BridgeSubscription{})
	<-ctx.Done()
	return err
}

func TestWrongArgumentsMatchErrInvalidArgument(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, ctx := start(t), t.Context()
		type options = shoal.SubscribeOptions
		sub := func(o options, filters ...string) error { return errorOf(b.Subscribe(ctx, filters, o)) }
		assert.NoError(t, sub(options{Name: "open"}, "t"))
		assert.NoError(t, b.AddBridge(namedBridge("there")))
		run := func(context.Context, *shoal.Broker, func(error)) error { return nil }
		table := b.Table("t")
		for name, call := range map[string]func() error{
			"New: nothing":    func() error { return errorOf(shoal.New()) },
			"New: nil":        func() error { return errorOf(shoal.New(nil)) },
			"New: URL":        func() error { return errorOf(shoal.New(shoal.WithAnonymous(), shoal.WithListen("x://"))) },
			"streams.New":     func() error { return errorOf(streams.New(streams.Config{})) },
			"ParseDurability": func() error { return errorOf(shoal.ParseDurability("x")) },

			"Subscribe: no filter":       func() error { return sub(options{}) },
			"Subscribe: filter":          func() error { return sub(options{}, "a/#/b") },
			"Subscribe: durable, filter": func() error { return sub(options{Name: "n"}, "a/#/b") },
			"Subscribe: QoS":             func() error { return sub(options{QoS: 3}, "t") },
			"Subscribe: Buffer":          func() error { return sub(options{Buffer: -1}, "t") },
			"Subscribe: BufferBytes":     func() error { return sub(options{Name: "n", BufferBytes: -1}, "t") },
			"Subscribe: Name":            func() error { return sub(options{Name: "a b"}, "t") },
			"Subscribe: Name in use":     func() error { return sub(options{Name: "open"}, "t") },
			"Subscribe: SkipWhenFull":    func() error { return sub(options{Name: "n", SkipWhenFull: true}, "t") },
			"Subscribe: by hand":         func() error { return sub(options{AcknowledgeByHand: true}, "t") },
			"Subscribe: Expiry":          func() error { return sub(options{Name: "n", Expiry: -1}, "t") },

			"RunService: Name": func() error { return b.RunService(ctx, shoal.Service{Run: run}) },
			"RunService: Run":  func() error { return b.RunService(ctx, shoal.Service{Name: "s"}) },
			"AddBridge: nil":   func() error { return b.AddBridge(nil) },
			"AddBridge: Name":  func() error { return b.AddBridge(namedBridge("a b")) },
			"AddBridge: twice": func() error { return b.AddBridge(namedBridge("there")) },
			"RemoveBridge":     func() error { return b.RemoveBridge(ctx, "none") },

			"Listen":             func() error { return errorOf(b.Listen(ctx, "x://")) },
			"ServeListener":      func() error { return b.ServeListener(nil) },
			"ServeConn":          func() error { return b.ServeConn(nil) },
			"CloseListener":      func() error { return b.CloseListener(&net.TCPAddr{Port: 1}) },
			"CloseListener: nil": func() error { return b.CloseListener(nil) },
			"Drain":              func() error { return b.Drain(ctx, shoal.DrainOptions{Rate: -1}) },
			"DrainNode":          func() error { return b.DrainNode(ctx, "", shoal.DrainOptions{Rate: -1}) },

			"SetLimits":      func() error { return b.SetLimits(shoal.Limits{QueuedMessages: -1}) },
			"SetTotalLimits": func() error { return b.SetTotalLimits(shoal.TotalLimits{Sessions: -1}) },
			"SetConnectionLimits": func() error {
				return b.SetConnectionLimits(shoal.ConnectionLimits{Broker: shoal.ConnectionLimit{Open: -1}})
			},
			"SetRateLimits": func() error {
				return b.SetRateLimits(shoal.RateLimits{Client: shoal.RateLimit{MessagesBurst: -1}})
			},

			"Ban: nobody": func() error { return b.Ban(ctx, shoal.Ban{}) },
			"Ban: Until":  func() error { return b.Ban(ctx, shoal.Ban{ClientID: "c", Until: time.Unix(1, 0)}) },
			"Unban":       func() error { return errorOf(b.Unban(ctx, shoal.Ban{})) },
			"Revoke":      func() error { return b.Revoke(ctx, "\x00") },
			"Backup":      func() error { return errorOf(b.Backup(ctx, nil, shoal.BackupOptions{})) },
			"Restore":     func() error { return errorOf(b.Restore(ctx, nil, shoal.BackupOptions{})) },

			"Table: name": func() error { return errorOf(b.Table("A").Get(ctx, "k")) },
			"Table.List":  func() error { return errorOf(table.List(ctx, shoal.TableListOptions{Limit: -1})) },
			"Table.Put":   func() error { return errorOf(table.Put(ctx, shoal.Record{})) },
			"Table.Watch": func() error { return table.Watch(ctx, nil) },

			"ClientsPage":    func() error { return errorOf(b.ClientsPage(ctx, shoal.ClientQuery{}, shoal.Paging{Limit: -1})) },
			"DeleteSession":  func() error { return b.DeleteSession(ctx, "") },
			"DeleteRetained": func() error { return errorOf(b.DeleteRetained(ctx, "a/#/b")) },
			"Explain":        func() error { return errorOf(b.Explain(ctx, shoal.ExplainRequest{})) },
			"Trace":          func() error { return errorOf(b.Trace(ctx, shoal.TraceOptions{})) },
			"RequestMatching": func() error {
				return errorOf(b.RequestMatching(ctx, shoal.Message{TopicName: "t"}, "a/#/b", func(shoal.Message) bool { return true }))
			},
		} {
			var err error
			assert.NotPanics(t, func() { err = call() }, name)
			require.ErrorIs(t, err, shoal.ErrInvalidArgument, name)
		}

		// These have a reason code instead.
		for name, err := range map[string]error{
			"Publish: topic": b.Publish(ctx, shoal.Message{TopicName: "a/+"}),
			"Publish: QoS":   b.Publish(ctx, shoal.Message{TopicName: "t", QoS: 3}),
			"PublishBatch":   b.PublishBatch(ctx, []shoal.Message{{}})[0],
			"Request":        errorOf(b.Request(ctx, shoal.Message{TopicName: "a/+"})),
			"Send":           b.Send(ctx, "c", shoal.Message{TopicName: "a/+"}),
			"Retained":       errorOf(b.Retained("a/#/b")),
		} {
			require.ErrorAs(t, err, new(*shoal.Error), name)
		}
	})
}
