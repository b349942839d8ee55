package clustertest_test

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
)

// picky is a bridge to a system that refuses some of the numbers that it gets.
type picky struct {
	far
	retry  shoal.Retry
	spread bool

	state    sync.Mutex
	refuses  func(n int) bool
	attempts map[int][]string // the ID and the time of each
}

func (*picky) Name() string           { return "picky" }
func (*picky) Bind(*shoal.BridgeHost) {}

func (p *picky) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"t/#"}, QoS: 1, Spread: p.spread})
	if err != nil {
		return err
	}
	return sub.Each(ctx, func(m shoal.Message) {
		time.Sleep(time.Millisecond)
		if p.try(&m) {
			p.put(h.Node(), string(m.Payload))
		} else {
			h.SetAside(&m, shoal.Refusal{Reason: fmt.Sprintf("no good: %q", m.Payload), Retry: p.retry})
		}
		m.Acknowledge()
	})
}

func (p *picky) try(m *shoal.Message) (accepted bool) {
	n, _ := strconv.Atoi(string(m.Payload))
	p.state.Lock()
	defer p.state.Unlock()
	if p.attempts == nil {
		p.attempts = make(map[int][]string)
	}
	p.attempts[n] = append(p.attempts[n], fmt.Sprint(m.ID(), m.Time().UnixNano()))
	return p.refuses == nil || !p.refuses(n)
}

func (p *picky) refuse(fn func(n int) bool) {
	p.state.Lock()
	defer p.state.Unlock()
	p.refuses = fn
}

func (p *picky) attemptsOf(n int) []string {
	p.state.Lock()
	defer p.state.Unlock()
	return slices.Clone(p.attempts[n])
}

// option gives each node the bridge. The tiny window moves even a few letters to the disk.
func (p *picky) option(more ...shoal.Option) clustertest.Option {
	return clustertest.WithBroker(func(int) []shoal.Option {
		return append([]shoal.Option{shoal.WithAnonymous(), shoal.WithBridge(p), shoal.WithBacklogWindow(4)}, more...)
	})
}

var allLetters = shoal.DeadLetterQuery{Bridge: "picky", Payloads: true}

func isEven(n int) bool { return n%2 == 0 }
func isAny(int) bool    { return true }

func lettersOf(t *testing.T, b *shoal.Broker) (all []shoal.DeadLetter) {
	t.Helper()
	for p := (shoal.Paging{Limit: 7}); ; {
		page, err := b.DeadLettersPage(t.Context(), allLetters, p)
		require.NoError(t, err)
		all = append(all, page.Items...)
		if page.Next == "" {
			return all
		}
		p.Cursor = page.Next
	}
}

// The topic of the dead letters is longer than these limits allow, which are meant for clients.
func TestDeadLettersDespiteLimitsOfTopics(t *testing.T) {
	p := &picky{refuses: isAny}
	bubble.Of(t, 1, func(t *testing.T, c *clustertest.Cluster) {
		at(t, c)
		send(t, c, 0, 0, 3)
		time.Sleep(time.Second)
		require.Len(t, lettersOf(t, c.Node(0).Broker()), 3)
	}, p.option(shoal.WithLimits(shoal.Limits{TopicLevels: 2, TopicLength: 8})))
}

func TestDeadLettersSurviveTheirNode(t *testing.T) {
	p := new(picky)
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		p.got = nil
		p.attempts = nil
		p.refuses = isEven
		owner := at(t, c)
		other := (owner + 1) % 3
		b := c.Node(other).Broker()
		require.Empty(t, lettersOf(t, b))
		send(t, c, other, 0, 60)
		p.await(t, 30)
		time.Sleep(time.Second)
		st := c.Node(owner).Broker().Bridges()[0]
		require.Equal(t, []int{30, 30, 30, 0}, []int{int(st.Delivered), int(st.SetAside), st.DeadLetters, st.Queued})
		require.Contains(t, st.Problem, "30 of its last 60 messages")

		c.Kill(owner)
		time.Sleep(30 * time.Second)
		counts, err := b.CountDeadLetters(t.Context(), allLetters)
		require.NoError(t, err)
		require.Len(t, counts.Reasons, 1)
		require.Equal(t, "no good 30", fmt.Sprint(counts.Reasons[0].Reason, " ", counts.Reasons[0].Count))
		letters := lettersOf(t, b)
		require.Len(t, letters, 30)
		require.Equal(t, `no good: "4" t/1 4`, fmt.Sprintf("%s %s %s", letters[2].Reason,
			letters[2].Message.TopicName, letters[2].Message.Payload))

		n, err := b.ResendDeadLetters(t.Context(), allLetters)
		require.NoError(t, err)
		require.Equal(t, 30, n)
		time.Sleep(time.Second)
		require.Len(t, p.attemptsOf(4), 2)
		require.Len(t, lettersOf(t, b), 30, "those that are refused again stay")

		p.refuse(nil)
		n, err = b.DiscardDeadLetters(t.Context(), shoal.DeadLetterQuery{Bridge: "picky", Reason: `no good: "0"`})
		require.NoError(t, err)
		require.Equal(t, 1, n)
		_, err = b.ResendDeadLetters(t.Context(), shoal.DeadLetterQuery{Bridge: "picky", IDs: []uint64{letters[9].ID, letters[2].ID}})
		require.NoError(t, err)
		require.Equal(t, []string{"4", "18"}, p.await(t, 32)[30:])
		require.Len(t, slices.Compact(p.attemptsOf(4)), 1, "the same ID and time")
		time.Sleep(time.Second)

		c.Restart(owner)
		for i := range 3 {
			c.Kill(i)
			c.Restart(i)
		}
		b = c.Node(0).Broker()
		n, err = b.ResendDeadLetters(t.Context(), allLetters)
		require.NoError(t, err)
		require.Equal(t, 27, n)
		require.ElementsMatch(t, numbers(60)[1:], p.await(t, 59))
		time.Sleep(time.Second)
		require.Empty(t, lettersOf(t, b))
	}, p.option(), clustertest.WithDisk())
}

func TestDeadLettersOfASpreadBridge(t *testing.T) {
	p := &picky{refuses: isAny, retry: shoal.RetryInDoubt, spread: true}
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		time.Sleep(time.Second)
		for i := range 30 {
			send(t, c, i%3, i, i+1)
		}
		time.Sleep(5 * time.Second)
		require.Len(t, lettersOf(t, c.Node(0).Broker()), 30)
		p.refuse(nil)
		require.ElementsMatch(t, numbers(30), p.await(t, 30))
	}, p.option())
}

// alone runs a test with one node.
func alone(t *testing.T, p *picky, fn func(t *testing.T, c *clustertest.Cluster, b *shoal.Broker), more ...shoal.Option) {
	bubble.Of(t, 1, func(t *testing.T, c *clustertest.Cluster) {
		time.Sleep(time.Second)
		fn(t, c, c.Node(0).Broker())
	}, p.option(more...), clustertest.WithDisk())
}

// The oldest letter is bad itself, and no new message shows that the other system is back.
func TestLettersInDoubtArriveByThemselves(t *testing.T) {
	p := &picky{refuses: isAny, retry: shoal.RetryInDoubt}
	alone(t, p, func(t *testing.T, c *clustertest.Cluster, b *shoal.Broker) {
		send(t, c, 0, 0, 100)
		time.Sleep(time.Minute)
		require.Contains(t, b.Bridges()[0].Problem, "the last 100 messages have become dead letters")
		require.Zero(t, b.Metrics().Dropped[shoal.DropRefused])
		require.Less(t, len(p.attemptsOf(0)), 30)
		p.refuse(func(n int) bool { return n == 0 })
		time.Sleep(15 * time.Second)
		crossed, repeated := p.crossed()
		require.ElementsMatch(t, numbers(100)[1:], crossed)
		require.Zero(t, repeated)
		require.Empty(t, b.Bridges()[0].Problem)
		require.EqualValues(t, 1, b.Metrics().Dropped[shoal.DropRefused])

		attempts := len(p.attemptsOf(0))
		p.refuse(nil)
		send(t, c, 0, 100, 101)
		time.Sleep(time.Minute)
		require.Len(t, p.attemptsOf(0), attempts, "it waits for an operator")
		require.Len(t, lettersOf(t, b), 1)
	})
}

func TestLettersInDoubtOutlastASecondRefusal(t *testing.T) {
	p := &picky{refuses: isAny, retry: shoal.RetryInDoubt}
	alone(t, p, func(t *testing.T, c *clustertest.Cluster, _ *shoal.Broker) {
		send(t, c, 0, 0, 200)
		time.Sleep(5 * time.Second)
		left := 30
		p.refuse(func(int) bool { left--; return left < 0 })
		time.Sleep(10 * time.Second)
		p.refuse(nil)
		require.ElementsMatch(t, numbers(200), p.await(t, 200))
	})
}

func TestLettersThatAreAlwaysRetried(t *testing.T) {
	p := &picky{refuses: isEven, retry: shoal.RetryAlways}
	alone(t, p, func(t *testing.T, c *clustertest.Cluster, _ *shoal.Broker) {
		send(t, c, 0, 0, 100)
		time.Sleep(time.Minute)
		p.refuse(nil)
		require.ElementsMatch(t, numbers(100), p.await(t, 100))
	})
}

func TestLimitsOfDeadLetters(t *testing.T) {
	p := &picky{refuses: isAny}
	alone(t, p, func(t *testing.T, c *clustertest.Cluster, b *shoal.Broker) {
		send(t, c, 0, 0, 100)
		time.Sleep(time.Second)
		letters := lettersOf(t, b)
		require.InDelta(t, 4900, b.Bridges()[0].DeadLetterBytes, 120)
		require.Equal(t, "99", string(letters[len(letters)-1].Message.Payload), "the oldest are dropped")
		counts, err := b.CountDeadLetters(t.Context(), allLetters)
		require.NoError(t, err)
		require.EqualValues(t, 100-len(letters), counts.Dropped)
		require.Equal(t, counts.Dropped, b.Metrics().Dropped[shoal.DropDeadLettersFull])

		time.Sleep(2 * time.Minute)
		counts, err = b.CountDeadLetters(t.Context(), allLetters)
		require.NoError(t, err)
		require.Equal(t, shoal.DeadLetterCounts{Dropped: 100}, counts)
		require.Empty(t, b.Bridges()[0].Problem)
	}, shoal.WithDeadLetterLimits(5000, time.Minute))
}

func TestDeadLettersAreInBackups(t *testing.T) {
	p := &picky{refuses: isAny}
	var backup bytes.Buffer
	alone(t, p, func(t *testing.T, c *clustertest.Cluster, b *shoal.Broker) {
		send(t, c, 0, 0, 50)
		time.Sleep(time.Second)
		_, err := b.Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
	})
	p.refuse(nil)
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		b := c.Node((at(t, c) + 1) % 3).Broker()
		_, err := b.Restore(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		_, err = b.ResendDeadLetters(t.Context(), allLetters)
		require.NoError(t, err)
		require.Equal(t, numbers(50), p.await(t, 50))
		require.Len(t, slices.Compact(p.attemptsOf(7)), 1, "the same ID and time")
	}, p.option())
}

// A node that is killed after it has stored a letter may not have stored the acknowledgement.
func TestMessageThatIsSetAsideTwiceHasOneLetter(t *testing.T) {
	p := &picky{refuses: isAny}
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		owner := at(t, c)
		other := (owner + 1) % 3
		send(t, c, other, 0, 300)
		time.Sleep(20 * time.Millisecond)
		c.Kill(owner)
		time.Sleep(30 * time.Second)
		require.Len(t, lettersOf(t, c.Node(other).Broker()), 300)
	}, p.option())
}
