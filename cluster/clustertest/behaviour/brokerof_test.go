package behaviour_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
)

// brokerSeeker is code of the application on one node. It notes the broker of each context that it
// gets.
type brokerSeeker struct {
	mu    sync.Mutex
	found map[string]*shoal.Broker // by the kind of call
}

func (s *brokerSeeker) note(ctx context.Context, call string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if earlier, seen := s.found[call]; !seen || earlier != nil {
		s.found[call] = shoal.BrokerOf(ctx)
	}
	return nil
}

func (s *brokerSeeker) Authenticate(ctx context.Context, _ *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{}, s.note(ctx, "authenticate")
}

func (s *brokerSeeker) Authorize(ctx context.Context, _ *shoal.AccessRequest) error {
	return s.note(ctx, "authorize")
}

func (s *brokerSeeker) InterceptConnect(ctx context.Context, _ *shoal.ConnectEvent) error {
	return s.note(ctx, "connect")
}

func (s *brokerSeeker) InterceptSubscribe(ctx context.Context, _ *shoal.SubscribeEvent) error {
	return s.note(ctx, "subscribe")
}

func (s *brokerSeeker) InterceptPublish(ctx context.Context, _ *shoal.PublishEvent) error {
	return s.note(ctx, "publish")
}

func (s *brokerSeeker) InterceptDeliver(ctx context.Context, _ *shoal.DeliverEvent) error {
	return s.note(ctx, "deliver")
}

func (*brokerSeeker) Name() string           { return "seeker" }
func (*brokerSeeker) Bind(*shoal.BridgeHost) {}

func (s *brokerSeeker) Run(ctx context.Context, _ *shoal.BridgeHost) error {
	err := s.note(ctx, "bridge")
	<-ctx.Done()
	return err
}

func TestCodeOfTheProgramFindsItsOwnBroker(t *testing.T) {
	t.Parallel()
	require.Nil(t, shoal.BrokerOf(t.Context()))
	var seekers [3]*brokerSeeker
	options := func(node int) []shoal.Option {
		s := &brokerSeeker{found: make(map[string]*shoal.Broker)}
		seekers[node] = s
		handle := func(ctx context.Context, _ shoal.Message) error {
			time.Sleep(100 * time.Millisecond) // so that all nodes get work
			return s.note(ctx, "handler")
		}
		run := func(ctx context.Context, _ *shoal.Broker, _ func(error)) error { return s.note(ctx, "service") }
		return []shoal.Option{
			shoal.WithAuthenticator(s), shoal.WithBridge(s),
			shoal.WithSubscription("work", []string{"$share/work/t"}, handle),
			shoal.WithService(shoal.Service{Name: "service", Run: run}),
		}
	}
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		for node := range seekers {
			client := mqtt.Connect(t, c, node, fmt.Sprint(node))
			client.Subscribe(1, "own")
			client.Publish(1, "own", "")
			for range 10 {
				client.Publish(1, "t", "")
			}
		}
		time.Sleep(10 * time.Second)
		for node, s := range seekers {
			s.mu.Lock()
			found := maps.Clone(s.found)
			s.mu.Unlock()
			assert.Len(t, found, 9, slices.Sorted(maps.Keys(found)))
			for call, b := range found {
				assert.Same(t, c.Node(node).Broker(), b, call)
			}
		}
	}, clustertest.WithBroker(options))
}
