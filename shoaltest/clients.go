package shoaltest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/topics"
)

// AwaitClient waits until a client is connected, and returns its description.
func (s *Server) AwaitClient(t testing.TB, clientID string) shoal.Client {
	t.Helper()
	b := s.needBroker(t)
	var c shoal.Client
	if !s.poll(func() bool { c = client(t, b, clientID); return c.State == shoal.ClientConnected }) {
		var others []string
		connected := shoal.ClientQuery{State: shoal.ClientConnected}
		for other, err := range b.Clients(context.Background(), connected) {
			check(t, err)
			others = append(others, fmt.Sprintf("%q", other.ClientID))
		}
		t.Fatalf("shoaltest: the client %q has not connected within %v. Connected clients:%s",
			clientID, s.Timeout, list(others))
	}
	return c
}

// client describes a client. It returns the zero value if the client has no session.
func client(t testing.TB, b *shoal.Broker, clientID string) shoal.Client {
	t.Helper()
	c, err := b.Client(context.Background(), clientID, shoal.ClientOptions{})
	if !errors.Is(err, shoal.ErrNoSession) {
		check(t, err)
	}
	return c.Client
}

// AwaitSubscription waits until a connected client has subscribed with exactly this filter, so that
// it gets what you publish next. If you name clients, it waits for each of them. A subscription of
// a persistent session counts again as soon as its client is back.
func (s *Server) AwaitSubscription(t testing.TB, filter string, clientIDs ...string) {
	t.Helper()
	check(t, topics.ValidateFilter(filter))
	b := s.needBroker(t)
	var all []shoal.ClientSubscription
	subscribed := func() bool {
		all = nil
		subscribers := make(map[string]bool)
		for sub, err := range b.Subscriptions(context.Background(), shoal.SubscriptionQuery{}) {
			check(t, err)
			all = append(all, sub)
			if sub.TopicFilter == filter && sub.State == shoal.ClientConnected {
				subscribers[sub.ClientID] = true
			}
		}
		isMissing := func(id string) bool { return !subscribers[id] }
		return len(subscribers) > 0 && !slices.ContainsFunc(clientIDs, isMissing)
	}
	if s.poll(subscribed) {
		return
	}
	var lines []string
	for _, sub := range all {
		lines = append(lines, fmt.Sprintf("%q of %q, which is %s", sub.TopicFilter, sub.ClientID, sub.State))
	}
	who := ""
	if len(clientIDs) > 0 {
		who = fmt.Sprintf(" of each of %q", clientIDs)
	}
	t.Fatalf("shoaltest: there is no subscription %q%s after %v. Subscriptions:%s",
		filter, who, s.Timeout, list(lines))
}

// Drop cuts the connection of a client, as a network failure does: the client gets no DISCONNECT,
// the broker publishes its will, and a persistent session stays. Drop first waits until the client
// is connected, and returns when the broker has noticed the loss.
//
// Many clients wait longer after each loss: Paho's mqtt.Client doubles its delay, starting with a
// second. If you drop one repeatedly, limit that delay, or it soon exceeds [Server.Timeout].
//
// A connection that does not use the Server's own ports is ended with [shoal.Broker.Disconnect].
func (s *Server) Drop(t testing.TB, clientID string) {
	t.Helper()
	was := s.AwaitClient(t, clientID)
	b := s.needBroker(t)
	conns := slices.DeleteFunc(s.openConns(), func(c *conn) bool {
		return c.RemoteAddr().String() != was.Address
	})
	if len(conns) == 1 { // connections to different ports can have the same source address
		conns[0].reset()
	} else {
		check(t, b.Disconnect(context.Background(), clientID, shoal.DisconnectOptions{}))
	}
	ended := func() bool { // the client may be back already
		now := client(t, b, clientID)
		return now.State != shoal.ClientConnected || now.Address != was.Address ||
			!now.ConnectedAt.Equal(was.ConnectedAt)
	}
	if !s.poll(ended) {
		t.Fatalf("shoaltest: the connection of %q has not ended within %v; a hook may be blocking it",
			clientID, s.Timeout)
	}
}

// poll reports whether a condition becomes true before the timeout.
func (s *Server) poll(condition func() bool) bool {
	for deadline := time.Now().Add(s.Timeout); !condition(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			return condition()
		}
	}
	return true
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("shoaltest: %v", err)
	}
}

// maxListed is the number of items that a failure shows.
const maxListed = 20

// list formats the last items for a failure, one on each line.
func list(items []string) string {
	if len(items) == 0 {
		return " none"
	}
	if n := len(items) - maxListed; n > 0 {
		items = append([]string{fmt.Sprintf("(%d more)", n)}, items[n:]...)
	}
	return "\n\t" + strings.Join(items, "\n\t")
}
