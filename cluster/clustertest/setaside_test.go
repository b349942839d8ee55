package clustertest_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
)

var handlerLetters = shoal.DeadLetterQuery{Bridge: "subscription/picky", Payloads: true}

// asHandler gives each node a subscription that sets aside what p refuses.
func (p *picky) asHandler(filter string, more ...shoal.Option) clustertest.Option {
	return clustertest.WithBroker(func(node int) []shoal.Option {
		handle := func(_ context.Context, m shoal.Message) error {
			time.Sleep(10 * time.Millisecond)
			if !p.try(&m) {
				return fmt.Errorf("wrapped: %w", shoal.SetAside(fmt.Sprintf("no good: %q", m.Payload)))
			}
			p.put(strconv.Itoa(node), string(m.Payload))
			return nil
		}
		return append([]shoal.Option{
			shoal.WithAnonymous(), shoal.WithBacklogWindow(4),
			shoal.WithSubscription("picky", []string{filter}, handle),
		}, more...)
	})
}

func keptBy(t *testing.T, b *shoal.Broker) []shoal.DeadLetter {
	t.Helper()
	page, err := b.DeadLettersPage(t.Context(), handlerLetters, shoal.Paging{Limit: 100})
	require.NoError(t, err)
	return page.Items
}

func resendAll(t *testing.T, b *shoal.Broker, want int) {
	t.Helper()
	n, err := b.ResendDeadLetters(t.Context(), handlerLetters)
	require.NoError(t, err)
	require.Equal(t, want, n)
	time.Sleep(2 * time.Second)
}

// ownerOfSubscription returns the node that has the session of the subscription.
func ownerOfSubscription(t *testing.T, c *clustertest.Cluster) int {
	t.Helper()
	info, err := c.Node(0).Broker().Client(t.Context(), "$shoal/picky", shoal.ClientOptions{})
	require.NoError(t, err)
	for i := range c.Nodes() {
		if c.Node(i).Name == info.Node {
			return i
		}
	}
	require.Fail(t, "no node has the session", info.Node)
	return 0
}

// With a shared filter, most messages are dead-lettered on another node than that of the session.
func TestHandlerSetsMessagesAside(t *testing.T) {
	for name, filter := range map[string]string{"in order": "t/#", "on all nodes": "$share/g/t/#"} {
		t.Run(name, func(t *testing.T) {
			p := new(picky)
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				p.got = nil
				p.by = nil
				p.attempts = nil
				p.refuses = isEven
				send(t, c, 0, 0, 40)
				p.await(t, 20)
				time.Sleep(time.Second)
				require.Equal(t, name == "in order", len(p.nodes()) == 1)
				owner := ownerOfSubscription(t, c)
				b := c.Node((owner + 1) % 3).Broker()
				letters := keptBy(t, b)
				require.Len(t, letters, 20)
				for _, l := range letters {
					require.Equal(t, fmt.Sprintf("no good: %q", l.Message.Payload), l.Reason)
					n, _ := strconv.Atoi(string(l.Message.Payload))
					require.Len(t, p.attemptsOf(n), 1, "a dead letter waits for the operator")
				}

				c.Kill(owner)
				time.Sleep(30 * time.Second)
				resendAll(t, b, 20)
				require.GreaterOrEqual(t, len(p.attemptsOf(4)), 2)
				again := keptBy(t, b)
				require.Len(t, again, 20)
				require.Equal(t, letters[0].ID, again[0].ID, "one that is set aside again stays")

				c.Restart(owner)
				for i := range 3 {
					c.Kill(i)
					c.Restart(i)
				}
				p.refuse(nil)
				b = c.Node(0).Broker()
				others, err := b.Subscribe(t.Context(), []string{"#"}, shoal.SubscribeOptions{})
				require.NoError(t, err)
				resendAll(t, b, 20)
				require.ElementsMatch(t, numbers(40), p.await(t, 40))
				require.Len(t, slices.Compact(p.attemptsOf(4)), 1, "the same ID and time")
				require.Empty(t, keptBy(t, b))
				soon, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				_, err = others.Next(soon)
				require.ErrorIs(t, err, context.DeadlineExceeded, "only the handler gets them")
			}, p.asHandler(filter), clustertest.WithDisk())
		})
	}
}

func TestSubscriptionAndBridgeWithTheSameNameKeepTheirOwnLetters(t *testing.T) {
	handler := &picky{refuses: isEven}
	bridge := &picky{refuses: isAny}
	bubble.Of(t, 1, func(t *testing.T, c *clustertest.Cluster) {
		send(t, c, 0, 0, 6)
		time.Sleep(time.Second)
		b := c.Node(0).Broker()
		require.Len(t, keptBy(t, b), 3)
		handler.refuse(nil)
		resendAll(t, b, 3)
		require.Empty(t, keptBy(t, b))
		require.Len(t, lettersOf(t, b), 6)
		require.Len(t, bridge.attemptsOf(0), 1)
	}, handler.asHandler("t/#", shoal.WithBridge(bridge)))
}

// The oldest letters are dropped at the limit, and the status names the subscription.
func TestLettersOfAHandlerAtTheirLimit(t *testing.T) {
	p := &picky{refuses: isAny}
	topic := shoal.TenantPrefix("acme") + "t"
	bubble.Of(t, 1, func(t *testing.T, c *clustertest.Cluster) {
		b := c.Node(0).Broker()
		for _, n := range numbers(50) {
			m := shoal.Message{TopicName: topic, Payload: []byte(n), QoS: 1}
			require.NoError(t, b.Publish(t.Context(), m))
		}
		time.Sleep(10 * time.Second)
		letters := keptBy(t, b)
		require.NotEmpty(t, letters)
		require.Less(t, len(letters), 50)
		last := letters[len(letters)-1].Message
		require.Equal(t, topic+" 49", fmt.Sprintf("%s %s", last.TopicName, last.Payload))
		require.EqualValues(t, 50-len(letters), b.Metrics().Dropped[shoal.DropDeadLettersFull])
		status, err := b.ClusterStatus(t.Context())
		require.NoError(t, err)
		require.Contains(t, strings.Join(slices.Concat(status.Problems, status.Warnings), "\n"),
			"the dead letters of the subscription picky")

		p.refuse(nil)
		resendAll(t, b, len(letters))
		require.Equal(t, numbers(50)[50-len(letters):], p.await(t, len(letters)))
	}, p.asHandler(shoal.TenantPrefix("+")+"t", shoal.WithDeadLetterLimits(4000, 0)))
}
