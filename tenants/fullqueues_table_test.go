package tenants_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/tenants"
)

// A limit has space for about smallQueue messages of publishSome, and each cell publishes twice
// floodLen.
const (
	smallQueue = 20
	smallBytes = smallQueue << 10
	floodLen   = 3 * smallQueue
)

// limitRow is a row of the table in testdata, which "Full queues" in docs/capacity.md explains.
type limitRow struct {
	key    string // as the status names it
	tenant string // of all clients
	setup  setup
}

// limitRows has the rows by their first key.
var limitRows = map[string]limitRow{
	"limits.queued-messages": {setup: setup{options: []shoal.Option{
		shoal.WithLimits(shoal.Limits{QueuedMessages: smallQueue}),
	}}},
	"limits.total.queued-bytes": {setup: setup{options: []shoal.Option{
		shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: smallBytes, Sessions: 4, Subscriptions: 2}),
	}}},
	"tenants.defaults.queued-bytes": {tenant: "acme", setup: setup{
		config: tenants.Config{Defaults: tenants.Limits{QueuedBytes: smallBytes}},
	}},
	"limits.dead-letter-bytes": {setup: setup{options: []shoal.Option{
		shoal.WithDeadLetterLimits(smallBytes, 0),
	}}},
	"limits.backlog-bytes": {setup: setup{options: []shoal.Option{shoal.WithBacklogLimit(smallBytes)}}},
}

// queueKind is a kind of session whose queue fills up.
type queueKind struct {
	name                          string
	bridge, named                 bool
	refuses, setsAside, isRemoved bool
	member                        bool // the client is in a shared group
}

// queueKinds has the kinds for each column of the table.
var queueKinds = map[string][]queueKind{
	"A client": {{name: "client"}},
	"A client that refuses": {
		{name: "refusing client", refuses: true},
		{name: "refusing group", refuses: true, member: true},
	},
	"A bridge that drops": {{name: "bridge", bridge: true}, {name: "subscription", named: true}},
	"A bridge": {
		{name: "refusing bridge", bridge: true, refuses: true},
		{name: "refusing subscription", named: true, refuses: true},
	},
	"Dead letters":     {{name: "dead letters", bridge: true, setsAside: true}},
	"A removed bridge": {{name: "removed bridge", bridge: true, isRemoved: true}},
}

// queueLife is where a cell runs, and what happens between its two floods.
type queueLife struct{ clustered, failover, restore bool }

var queueLives = map[string]queueLife{
	"one broker":            {},
	"one broker, restored":  {restore: true},
	"three nodes":           {clustered: true},
	"three nodes, failover": {clustered: true, failover: true},
	"three nodes, restored": {clustered: true, restore: true},
}

// readLimitTable returns the cells of the table, with its head.
func readLimitTable(t *testing.T) (rows [][]string) {
	table, err := os.ReadFile("testdata/full-queues.txt")
	require.NoError(t, err)
	for line := range strings.Lines(string(table)) {
		if !strings.HasPrefix(line, "|-") {
			rows = append(rows, strings.Split(strings.Trim(line, "| \n"), " | "))
		}
	}
	require.Len(t, rows, 1+len(limitRows))
	require.Len(t, rows[0], 1+len(queueKinds))
	return rows
}

// quickFailovers has the cells whose quick run includes a failover, one for each thing that the
// nodes tell each other.
var quickFailovers = map[string]bool{
	"limits.queued-messages/refusing bridge": true,
	"limits.queued-messages/refusing client": true,
	"tenants.defaults.queued-bytes/client":   true,
	"tenants.defaults.queued-bytes/bridge":   true,
}

// livesFor returns all lives in a long run, and few in a quick one.
func livesFor(t *testing.T, cell string) map[string]queueLife {
	if quickFailovers[cell] {
		return longtest.Cases(t, queueLives, "one broker, restored", "three nodes, failover")
	}
	return longtest.Cases(t, queueLives, "one broker")
}

func TestTableOfFullQueues(t *testing.T) {
	table := readLimitTable(t)
	for _, cells := range table[1:] {
		key := strings.Split(cells[0], "`")[1]
		require.Contains(t, limitRows, key)
		row := limitRows[key]
		row.key = key
		for i, cell := range cells[1:] {
			require.Contains(t, queueKinds, table[0][i+1])
			for j, kind := range queueKinds[table[0][i+1]] {
				t.Run(key+"/"+kind.name, func(t *testing.T) {
					if j > 0 && !quickFailovers[key+"/"+kind.name] {
						longtest.Only(t, "the quick form has one kind of queue for each cell")
					}
					for name, life := range livesFor(t, key+"/"+kind.name) {
						t.Run(name, func(t *testing.T) {
							synctest.Test(t, func(t *testing.T) {
								(&cellRun{t: t, row: row, kind: kind}).run(life, cell)
							})
						})
					}
				})
			}
		}
	}
}

// cellRun fills the queue of one session, beside a client that is offline and has a short queue.
type cellRun struct {
	t    *testing.T
	row  limitRow
	kind queueKind
	w    *world
	sink *sink
}

func (c *cellRun) filter() string {
	if c.row.tenant == "" {
		return "flood"
	}
	return shoal.TenantPrefix("+") + "flood"
}

func (c *cellRun) sessionID() string {
	switch {
	case c.kind.bridge:
		return sinkSession
	case c.kind.named:
		return "$shoal/sink"
	}
	return shoal.TenantPrefix(c.row.tenant) + "long"
}

func (c *cellRun) refusingName() string {
	if c.kind.member {
		return "group:" + shoal.TenantPrefix(c.row.tenant) + "workers"
	}
	return "client:" + c.sessionID()
}

func (c *cellRun) start(clustered bool) *world {
	s := c.row.setup
	s.options = s.options[:len(s.options):len(s.options)]
	switch isOwn := c.kind.bridge || c.kind.named; {
	case isOwn && !c.kind.refuses:
		s.options = append(s.options, shoal.WithDropWhenFull("sink"))
	case !isOwn && c.kind.refuses:
		s.options = append(s.options, shoal.WithRefuseWhenFull(c.refusingName()))
	}
	if c.kind.bridge {
		c.sink = newSink(c.filter(), "second", "third")
		c.sink.setsAside.Store(c.kind.setsAside)
		s.options = append(s.options, shoal.WithBridge(c.sink))
	}
	w := startOnDisk(c.t, s, clustered)
	time.Sleep(2 * time.Second) // the bridge takes its session
	if c.kind.isRemoved {
		w.eachBroker(func(b *shoal.Broker) error { return b.RemoveBridge(c.t.Context(), "sink") })
	}
	return w
}

func (c *cellRun) subscribe(node int) *shoal.Subscription {
	sub, err := c.w.broker(node).Subscribe(c.t.Context(), []string{c.filter()},
		shoal.SubscribeOptions{Name: "sink", QoS: 1})
	require.NoError(c.t, err)
	return sub
}

func (c *cellRun) flood(mark string) (accepted int) {
	publisher := c.w.connect(c.w.nodeBeside(c.sessionID()), c.row.tenant, "publisher")
	defer publisher.Disconnect()
	return publishSome(c.t, publisher, "flood", mark, floodLen)
}

func (c *cellRun) run(life queueLife, cell string) {
	t, tenant := c.t, c.row.tenant
	c.w = c.start(life.clustered)
	switch {
	case c.kind.named:
		require.NoError(t, c.subscribe(0).Close())
	case c.kind.member:
		c.w.leave(0, tenant, "long", workers)
	case !c.kind.bridge:
		c.w.leave(0, tenant, "long", "flood")
	}
	accepted := c.flood("a")
	time.Sleep(time.Second)

	switch {
	case life.failover:
		node := c.w.nodeOf(c.sessionID())
		c.w.cluster.Kill(node)
		time.Sleep(5 * time.Second)
		c.w.cluster.Restart(node)
		if c.kind.isRemoved {
			require.NoError(t, c.w.broker(node).RemoveBridge(t.Context(), "sink"))
		}
	case life.restore:
		next := c.start(life.clustered)
		c.w.restoreInto(next)
		c.w = next
	}
	time.Sleep(3 * time.Second)
	accepted += c.flood("b")

	// The limits of a tenant hold in the whole cluster, and the others on each node.
	node := c.w.nodeOf(c.sessionID())
	if tenant != "" {
		node = c.w.nodeBeside(c.sessionID())
	}
	c.w.leave(node, tenant, "short", "command")
	commands := publishSome(t, c.w.connect(node, tenant, "publisher"), "command", "c", 5)
	time.Sleep(time.Second)
	status := c.w.status()
	require.Equal(t, commands, c.w.connect(node, tenant, "short", persistent).Count(time.Second),
		"the short queue has lost messages")

	effect, reason, _ := strings.Cut(strings.NewReplacer("*", "", "`", "").Replace(cell), " ")
	dropped := c.w.dropped(shoal.DropReason(reason))
	delivered := c.drain()
	facts := fmt.Sprintf("%d accepted, %d delivered; %q; %q", accepted, delivered, status.Problems,
		status.Warnings)
	switch effect {
	case "no", "kept":
		require.Equal(t, []int{2 * floodLen, 2 * floodLen}, []int{accepted, delivered}, facts)
	case "drops":
		require.Equal(t, []int{2 * floodLen, 5}, []int{accepted, commands}, facts)
		require.GreaterOrEqual(t, delivered, smallQueue/2, facts)
		require.LessOrEqual(t, delivered, 2*smallQueue, facts)
		require.NotZero(t, dropped, facts)
	case "refuses":
		require.Equal(t, accepted, delivered, facts)
		require.GreaterOrEqual(t, accepted, smallQueue-2, facts)
		require.LessOrEqual(t, accepted, 2*smallQueue, facts)
	default:
		require.FailNow(t, "the table has an unknown effect", cell)
	}

	degrades := strings.HasPrefix(cell, "**")
	require.Equal(t, degrades, len(mentions(status.Problems, c.row.key)) > 0, facts)
	if effect == "refuses" && !degrades {
		require.NotEmpty(t, mentions(status.Warnings, c.row.key), facts)
	}
	if !c.kind.bridge { // a bridge that does not deliver is a problem of its own
		require.Equal(t, degrades, status.Health == shoal.HealthDegraded, facts)
	}

	time.Sleep(time.Second)
	require.Empty(t, mentions(c.w.status().Warnings, c.row.key))
	require.Equal(t, 1, publishSome(t, c.w.connect(node, tenant, "publisher"), "flood", "d", 1))
	if !life.clustered { // an idle minute of three nodes is expensive
		time.Sleep(time.Minute)
		require.Empty(t, mentions(c.w.status().Problems, c.row.key))
	}
}

// drain empties the queue, and returns the number of its messages.
func (c *cellRun) drain() (n int) {
	ctx := c.t.Context()
	switch {
	case c.kind.setsAside:
		n, err := c.w.broker(0).DiscardDeadLetters(ctx, shoal.DeadLetterQuery{Bridge: "sink"})
		require.NoError(c.t, err)
		return n
	case c.kind.isRemoved:
		c.w.eachBroker(func(b *shoal.Broker) error { return b.AddBridge(c.sink) })
		time.Sleep(2 * time.Second)
		return c.sink.open()
	case c.kind.bridge:
		return c.sink.open()
	case !c.kind.named:
		return c.w.connect(0, c.row.tenant, "long", persistent).Count(time.Second)
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	_ = c.subscribe(0).Each(ctx, func(shoal.Message) { n++ }) // it ends with ctx
	return n
}
