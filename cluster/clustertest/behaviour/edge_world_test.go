package behaviour_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// This file has sites whose devices publish numbered readings during random faults, and checks the
// rows that these become at the other end.

// row is a stored reading. Its payload is its number, which grows within its topic.
type row struct {
	ID             [16]byte
	Topic, Payload string
	User           string
	Created        time.Time
}

// rowTable stores each ID once, as a table with a primary key does. It outlives the nodes.
type rowTable struct {
	mu      sync.Mutex
	ids     map[[16]byte]bool
	rows    []row
	repeats int
}

func (r *rowTable) option() shoal.Option {
	return shoal.WithBatchSubscription("rows", []string{"readings/#"}, r.insert)
}

func (r *rowTable) insert(_ context.Context, batch []shoal.Message) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ids == nil {
		r.ids = make(map[[16]byte]bool)
	}
	for i := range batch {
		m := &batch[i]
		if r.ids[m.ID()] {
			r.repeats++
			continue
		}
		r.ids[m.ID()] = true
		r.rows = append(r.rows, row{m.ID(), m.TopicName, string(m.Payload), m.User, m.Created()})
	}
	return nil
}

func (r *rowTable) all() []row {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.rows[:len(r.rows):len(r.rows)]
}

// uplink returns a bridge that logs in with its name, and sends the readings over a link.
func uplink(name string, link *clustertest.Link, bothWays ...mqtt.Rule) shoal.Option {
	return shoal.WithBridge(mqtt.New(mqtt.Config{
		Addresses: []string{"mqtt://hub"}, Dial: link.Dial, ClientID: name, UserName: name,
		Out: append([]mqtt.Rule{{Filter: "readings/#"}}, bothWays...), In: bothWays,
	}))
}

// sentReading is what a device knows of one of its messages.
type sentReading struct {
	sent, answered time.Time
	isAcknowledged bool
}

// sensor publishes readings to one topic of its site.
type sensor struct {
	site  *clustertest.Site
	topic string
	user  string // whom the rows must name
	// hasKeys makes the sensor name and date its readings, and repeat them until they are
	// acknowledged. Otherwise it sends each once.
	hasKeys  bool
	readings []sentReading
	client   *mqtttest.Client
}

func (s *sensor) run(ctx context.Context, t *testing.T, rng *rand.Rand) {
	for number := 0; ctx.Err() == nil; number++ {
		p := &packets.Publish{TopicName: s.topic, Payload: fmt.Append(nil, number), QoS: 1, PacketID: 1}
		r := sentReading{sent: time.Now()}
		if s.hasKeys {
			p.Properties.UserProperties = []packets.UserProperty{
				{Key: "shoal-key", Value: strconv.Itoa(number)},
				{Key: "shoal-time", Value: strconv.FormatInt(r.sent.UnixMilli(), 10)},
			}
		}
		for again := true; again; again = s.hasKeys && !r.isAcknowledged && ctx.Err() == nil {
			r.isAcknowledged = s.publish(ctx, t, p)
			r.answered = time.Now()
			time.Sleep(time.Duration(rng.IntN(200)) * time.Millisecond)
		}
		if s.hasKeys {
			r.answered = r.sent
		}
		s.readings = append(s.readings, r)
	}
}

// publish connects if necessary, and reports whether the site has acknowledged the message.
func (s *sensor) publish(ctx context.Context, t *testing.T, p *packets.Publish) bool {
	if s.client == nil {
		conn, err := s.site.DialContext(ctx)
		if err != nil {
			return false
		}
		s.client = mqtttest.New(t, conn, packets.V5)
		if s.exchange(&packets.Connect{ProtocolVersion: packets.V5, ClientID: s.topic}) == nil {
			return false
		}
	}
	ack, ok := s.exchange(p).(*packets.PubAck)
	return ok && !ack.ReasonCode.IsError()
}

// exchange returns the answer to a packet, or nil if the connection has ended.
func (s *sensor) exchange(p packets.Packet) packets.Packet {
	if data, err := packets.Append(nil, p, packets.V5); err == nil && s.client.TrySend(data) == nil {
		answer, err := s.client.Read(time.Minute)
		if err == nil && answer.Type() != packets.TypeDisconnect {
			return answer
		}
	}
	s.client.Close()
	s.client = nil
	return nil
}

// check returns an error unless each acknowledged reading has one row, and no reading has two. The
// rows must be in order, and have the time at which the site got the reading.
func (s *sensor) check(all []row) error {
	const precision = 10 * time.Millisecond // see shoal.Message.Time
	next := 0
	for _, r := range all {
		if r.Topic != s.topic {
			continue
		}
		number, err := strconv.Atoi(r.Payload)
		if err != nil || number >= len(s.readings) {
			return fmt.Errorf("%s: nobody has published %q", s.topic, r.Payload)
		}
		if number < next {
			return fmt.Errorf("%s: %d has a row after %d", s.topic, number, next-1)
		}
		if err := s.checkUnacknowledged(next, number); err != nil {
			return err
		}
		next = number + 1
		sent := s.readings[number]
		if r.Created.Before(sent.sent.Add(-precision)) || r.Created.After(sent.answered.Add(precision)) {
			return fmt.Errorf("%s: %d is from %v, and its row says %v", s.topic, number, sent.sent, r.Created)
		}
		if r.User != s.user {
			return fmt.Errorf("%s: %d has the user %q instead of %q", s.topic, number, r.User, s.user)
		}
	}
	return s.checkUnacknowledged(next, len(s.readings))
}

// checkUnacknowledged is for a range of readings that have no rows in their place.
func (s *sensor) checkUnacknowledged(from, to int) error {
	for number := from; number < to; number++ {
		if s.readings[number].isAcknowledged {
			return fmt.Errorf("%s: %d of %d is missing or out of order", s.topic, number, len(s.readings))
		}
	}
	return nil
}

// fault starts a fault, and returns what ends it.
type fault struct {
	name  string
	part  any // a part has one fault at a time
	start func() (end func())
}

// edgeWorld has the parts of a test, and what can happen to them.
type edgeWorld struct {
	t       *testing.T
	rng     *rand.Rand
	sensors []*sensor
	faults  []fault
	// loads run beside the sensors.
	loads []func(ctx context.Context, rng *rand.Rand)
}

func newEdgeWorld(t *testing.T, seed uint64) *edgeWorld {
	return &edgeWorld{t: t, rng: rand.New(rand.NewPCG(seed, 156))}
}

func (w *edgeWorld) addFault(name string, part any, start func() (end func())) {
	w.faults = append(w.faults, fault{name, part, start})
}

func (w *edgeWorld) addLink(name string, link *clustertest.Link) {
	link.Narrow(10_000_000, 40*time.Millisecond) // so that a fault meets messages on their way
	w.addFault("cut the link of "+name, link, func() func() {
		link.Cut()
		return link.Heal
	})
	w.addFault("narrow the link of "+name, new(int), func() func() {
		link.Narrow(16_000<<w.rng.IntN(4), time.Duration(100+w.rng.IntN(1400))*time.Millisecond)
		return func() { link.Narrow(10_000_000, 40*time.Millisecond) }
	})
}

// addSite adds a site with two sensors. user is whom their rows must name.
func (w *edgeWorld) addSite(name string, link *clustertest.Link, user string) {
	site := clustertest.NewSite(w.t, func() clustertest.Application {
		return clustertest.Application{Options: []shoal.Option{shoal.WithAnonymous(), uplink(name, link)}}
	})
	w.sensors = append(w.sensors,
		&sensor{site: site, topic: "readings/" + name + "/plain", user: user},
		&sensor{site: site, topic: "readings/" + name + "/keyed", user: user, hasKeys: true})
	w.addLink(name, link)
	w.addFault("kill "+name, site, func() func() {
		site.Kill()
		return site.Restart
	})
	w.addFault("stop "+name, site, func() func() {
		site.Stop()
		return site.Restart
	})
}

// addRegion adds three nodes with disks. options is called at each start of a node.
func (w *edgeWorld) addRegion(name string, options func() []shoal.Option) *clustertest.Cluster {
	c := clustertest.New(w.t, 3, clustertest.WithDisk(), clustertest.WithSeed(w.rng.Uint64()),
		clustertest.WithTimeLimit(time.Hour), clustertest.WithBroker(func(int) []shoal.Option {
			return append(options(), shoal.WithAuthenticator(siteUsers{}))
		}))
	for i := range 3 {
		w.addFault(fmt.Sprint("kill node ", i, " of ", name), c, func() func() {
			c.Kill(i)
			return func() { c.Restart(i) }
		})
	}
	w.addFault("cut the power of "+name, c, func() func() {
		c.CutPower(0, 1, 2)
		return func() {
			for _, step := range []func(int){c.StartAgain, c.AwaitServing} {
				for i := range 3 {
					step(i)
				}
			}
		}
	})
	return c
}

// run lets the sensors publish during faults, and ends all faults. It goes through the faults in
// random order, again and again. Several are in effect at a time, each for up to eight steps.
func (w *edgeWorld) run(steps int, longestStep time.Duration) {
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	for _, s := range w.sensors {
		rng := rand.New(rand.NewPCG(w.rng.Uint64(), 0))
		running.Go(func() { s.run(ctx, w.t, rng) })
	}
	for _, load := range w.loads {
		rng := rand.New(rand.NewPCG(w.rng.Uint64(), 0))
		running.Go(func() { load(ctx, rng) })
	}
	const longestFault = 8
	ends := make([][]func(), steps+longestFault)
	isBroken := make(map[any]bool)
	var order []int
	start := time.Now()
	for step := range ends {
		time.Sleep(time.Duration(w.rng.Int64N(int64(longestStep))))
		for _, end := range ends[step] {
			end()
		}
		if len(order) == 0 {
			order = w.rng.Perm(len(w.faults))
		}
		f := w.faults[order[0]]
		order = order[1:]
		if step >= steps || isBroken[f.part] {
			continue
		}
		w.t.Logf("%v: %s", time.Since(start), f.name)
		end, last := f.start(), step+1+w.rng.IntN(longestFault)
		isBroken[f.part] = true
		ends[last] = append(ends[last], func() {
			w.t.Logf("%v: end of: %s", time.Since(start), f.name)
			end()
			isBroken[f.part] = false
		})
	}
}

// settle waits until check has returned nil for some seconds, in which a late copy would arrive.
func settle(t *testing.T, check func() error) {
	t.Helper()
	deadline := time.Now().Add(3 * time.Minute)
	for good := 0; good < 5; good++ {
		time.Sleep(time.Second)
		if err := check(); err != nil {
			require.True(t, time.Now().Before(deadline), "%v", err)
			good = -1
		}
	}
}

// expectRows waits until the rows are right for all sensors.
func (w *edgeWorld) expectRows(rows func() []row) {
	w.t.Helper()
	settle(w.t, func() error {
		all := rows()
		for _, s := range w.sensors {
			if err := s.check(all); err != nil {
				return err
			}
		}
		return nil
	})
	require.Greater(w.t, len(rows()), 10*len(w.sensors), "the sensors have hardly published")
}
