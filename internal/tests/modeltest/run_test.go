package modeltest_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/tests/modeltest"
	"github.com/shoalmq/shoal/packets"
)

// run is one run of a script against a broker and the model. Only the readers of its connections
// have goroutines of their own.
type run struct {
	t        *testing.T
	model    *modeltest.Model
	system   system
	options  modeltest.Options
	codes    bool // see step.Codes
	holdsOne bool // see step.Excess
	// latency is the time of one trip between the nodes, or of one commit.
	latency time.Duration

	conns      map[string]*conn // of the connected clients
	cutOff     []*conn          // those that an isolated node has had
	passwords  map[string]string
	inbox      inbox
	unreleased map[exchange]*packets.Publish
	held       *heldMessage // see waitForSpace
	graceEnds  time.Time    // see modeltest.Model.ClosedForResending
	messages   int          // how many there have been, which makes their payloads differ

	began   time.Time
	started time.Time // when the system first served
	trace   []string
}

// outcome is the result of a run.
type outcome struct {
	difference error // nil if there is none
	steps      int   // how many have begun
	trace      []string
	gaps       map[string]int
}

// difference ends a run, as the value of a panic.
type difference struct{ error }

// patience is how long a packet that is due may take.
const patience = 20 * time.Second

func play(t *testing.T, s script) (o outcome) {
	t.Helper()
	if s[0].Stream {
		return playStream(t, s)
	}
	synctest.Test(t, func(t *testing.T) {
		setUp := s[0]
		options := modeltest.Options{
			Cluster: setUp.Do != "single", PerSubscription: setUp.PerSubscription, QueueQoS0: setUp.QueueQoS0,
			Users: setUp.Users, FilterOnDelivery: setUp.Filter, QueuedMessages: setUp.Queue,
			Sticky: setUp.Strategy == int(shoal.SharedSticky), Protected: protectedIn(setUp),
			TellsLoss: setUp.Tell, DropsOldest: setUp.Oldest, Lists: setUp.Window == 1,
		}
		r := &run{
			t: t, latency: millis(setUp.Latency), options: options, codes: setUp.Codes, model: modeltest.New(options),
			unreleased: make(map[exchange]*packets.Publish), passwords: make(map[string]string),
			conns: make(map[string]*conn), inbox: inbox{arrived: make(chan struct{}, 1)}, began: time.Now(),
		}
		r.holdsOne = setUp.Excess
		r.inbox.dropsFirst = setUp.Tell || setUp.Oldest
		r.system = startSystem(t, setUp, dropCounter{&r.inbox}, func(int) []shoal.Option { return nil })
		r.started = time.Now()
		defer func() {
			o.trace = r.trace
			o.gaps = r.model.Gaps
			switch v := recover().(type) {
			case nil:
			case difference:
				if !errors.Is(v.error, modeltest.ErrUnknowable) {
					o.difference = v.error
				}
			default:
				panic(v)
			}
		}()
		steps := slices.Concat(s[1:], ending(s, options))
		if setUp.Users {
			r.createUsers(steps)
		}
		for _, next := range steps {
			o.steps++
			r.waitUntil(r.model.NextStepAt)
			r.log(time.Now(), "-- %v", next)
			r.do(next)
			r.check(r.receiveUntil(patience, r.model.Due))
			if !next.Hurry {
				r.settle()
			}
			if !next.Hurry && options.MayRefuse() {
				r.sleep(reportTime)
			}
		}
		r.check(r.system.compareNodes())
	})
	return o
}

// ending returns the steps that show all that the broker still has: each client returns and takes
// its messages, and a new one in each tenant gets the retained messages.
func ending(s script, options modeltest.Options) (steps script) {
	add := func(next step) {
		if !slices.Contains(steps, next) {
			steps = append(steps, next)
		}
	}
	for _, earlier := range s {
		if earlier.Do == "ban" {
			add(step{Do: "unban", Client: earlier.Client})
		}
	}
	for _, earlier := range s {
		if earlier.Client != "" {
			add(step{Do: "return", Client: earlier.Client})
		}
	}
	add(step{Do: "subscribe", Client: "last", Topic: "#,$t/#", QoS: 1})
	for _, earlier := range s {
		if tenant, _ := options.TenantOf(earlier.Client); tenant != "" {
			add(step{Do: "subscribe", Client: tenant + ":last", Topic: "#", QoS: 1})
		}
	}
	return append(steps, step{Do: "sleep", Millis: 2000})
}

func millis(n int) time.Duration { return time.Duration(n) * time.Millisecond }

func (r *run) log(at time.Time, format string, args ...any) {
	r.trace = append(r.trace, fmt.Sprintf("%7.3f ", at.Sub(r.began).Seconds())+fmt.Sprintf(format, args...))
}

func (r *run) check(err error) {
	if err != nil {
		panic(difference{err})
	}
}

func (r *run) do(s step) {
	switch s.Do {
	case "connect":
		r.connect(s)
	case "subscribe", "publish", "return":
		if c := r.connOf(s); c != nil {
			r.doConnected(c, s)
		}
	case "deny", "allow", "password", "ban", "unban", "remove":
		r.operate(s)
	case "ambiguous":
		r.answerAmbiguously(s)
	case "program":
		r.program(s)
	case "send":
		r.sendTo(s)
	case "inspect":
		r.inspect(s)
	case "sleep":
		r.sleep(millis(s.Millis))
	case "clock":
		r.waitUntil(r.model.NextFaultAt)
		r.system.correctClocks()
		r.sleep(500 * time.Millisecond) // a crash before that is the gap clock-set-unseen
	case "heal", "knock":
		if s.Client == "" {
			r.heal()
		} else {
			r.knock(s)
		}
	case "ack", "unsubscribe", "release", "repeat", "disconnect", "close", "kick":
		if c := r.conns[s.Client]; c != nil {
			r.doConnected(c, s)
		}
	default:
		require.Contains(r.t, faults, s.Do, "there is no such step")
		r.heal()
		if s.Behind { // without a stored time, a broker cannot notice that its clock is behind
			r.waitUntil(func() time.Time { return r.started.Add(time.Second) })
		}
		r.waitUntil(r.model.NextFaultAt)
		r.fail(s)
	}
}

func (r *run) doConnected(c *conn, s step) {
	switch s.Do {
	case "subscribe":
		r.subscribe(c, s)
	case "publish":
		r.publish(c, s)
	case "return":
		c.manual = false
	case "ack":
		for i := 0; i <= s.More && len(c.unanswered) > 0; i++ {
			r.acknowledge(c, s.Refuse)
			r.settle()
		}
	case "unsubscribe":
		r.unsubscribe(c, s)
	case "release", "repeat":
		r.release(c, s)
	case "disconnect":
		r.disconnect(c, s)
	case "close":
		r.giveUp(c)
		r.model.Closed(c.client)
		_ = c.Close() // it is in memory
	case "kick":
		r.disconnectBy(c.client, func() error {
			return r.system.broker(c.node).Disconnect(r.t.Context(), r.brokerID(c.client), shoal.DisconnectOptions{})
		})
	}
}

// faults are the steps that end a node, or all nodes. A single broker is killed for each crash, and
// restarted for each other fault.
var faults = map[string]struct{ crash, hitsAll bool }{
	"restart":     {},
	"stop":        {},            // it stays away until the next fault, or the step "heal"
	"drain":       {},            // the same
	"failover":    {crash: true}, // the same
	"isolate":     {crash: true}, // the same, but it runs on without the others
	"pause":       {crash: true}, // the same, but it does not reach its clients either
	"kill":        {crash: true},
	"wipe":        {crash: true}, // it returns with an empty disk
	"power":       {crash: true, hitsAll: true},
	"restart-all": {crash: true, hitsAll: true}, // the last nodes stop without a majority
	"restore":     {crash: true, hitsAll: true}, // an empty system gets a backup
}

// heal brings back the node that is offline, since the guarantees hold for one fault at a time.
func (r *run) heal() {
	r.waitUntil(r.model.NextFaultAt)
	r.cutOff = nil
	wasAway := r.system.awayNode() >= 0
	r.check(r.system.heal())
	r.check(r.receiveUntil(patience, r.model.Due))
	if wasAway && r.options.MayRefuse() {
		r.sleep(time.Second) // until it has heard of the full queues
	}
}

// fail causes a fault. The model learns of it before the packets that have arrived meanwhile.
func (r *run) fail(s step) {
	s.Node = r.system.serving(s.Node)
	f := modeltest.Fault{Crash: faults[s.Do].crash}
	hitsAll := faults[s.Do].hitsAll
	s.Behind = s.Behind && s.Do != "restore" && (hitsAll || !r.options.Cluster)
	f.ClockBehind = s.Behind
	r.cutOff = nil
	var hit []*conn
	for _, client := range slices.Sorted(maps.Keys(r.conns)) {
		if c := r.conns[client]; hitsAll || c.node == s.Node {
			r.giveUp(c)
			f.Clients = append(f.Clients, client)
			hit = append(hit, c)
			if s.Do == "isolate" && r.options.Cluster {
				c.isCutOff = true
				r.cutOff = append(r.cutOff, c)
			}
		}
	}
	r.log(time.Now(), "%s hits %v", s.Do, f.Clients)
	recovery, err := r.system.fail(s)
	r.check(err)
	f.Recovered = time.Now().Add(recovery)
	r.model.Fail(f)
	if s.Back && s.Do == "failover" && r.options.Cluster {
		r.rushBack(hit, s)
	}
}

// rushBack lets the clients of a failed node connect during its failover, each with a new will. It
// does nothing if a delayed will may be due meanwhile, since that has two correct outcomes.
func (r *run) rushBack(hit []*conn, fault step) {
	if r.model.HasDelayedWillWithin(10 * time.Second) {
		return
	}
	r.sleep(millis(fault.Millis))
	for i, old := range hit {
		back := step{
			Do: "connect", Client: old.client, Node: fault.Node + 1 + i%2, Topic: "t/will", QoS: 1,
			Expiry: int(old.connect.Properties.SessionExpiryInterval.Or(0)),
		}
		if !old.isV5() && !old.connect.CleanStart {
			back.Expiry = longExpiry
		}
		r.log(time.Now(), "-- %v", back)
		r.connect(back)
	}
}

// receive handles packets until the broker and the clients have nothing more to do at this moment.
func (r *run) receive() {
	for busy := true; busy; {
		r.read()
		busy = false
		for _, c := range r.conns {
			for !c.manual && len(c.unanswered) > 0 {
				r.acknowledge(c, false)
				busy = true
			}
		}
	}
}

// read is receive without answers.
func (r *run) read() {
	synctest.Wait()
	r.noteRelease()
	for _, e := range r.inbox.take() {
		r.model.Advance(e.at)
		r.handle(e)
	}
	r.model.Advance(time.Now())
}

// receiveUntil handles packets until pending returns nil, for a limited time. It returns the last
// result of pending.
func (r *run) receiveUntil(limit time.Duration, pending func() error) error {
	return r.inbox.receiveUntil(limit, r.receive, pending)
}

func (in *inbox) receiveUntil(limit time.Duration, receive func(), pending func() error) error {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for timedOut := false; ; {
		receive()
		if err := pending(); err == nil || timedOut {
			return err
		}
		select {
		case <-in.arrived:
		case <-timer.C:
			timedOut = true
		}
	}
}

var errSleeping = errors.New("sleeping")

func (r *run) sleep(d time.Duration) { _ = r.receiveUntil(d, func() error { return errSleeping }) }

// settle waits for all packets that are due, and until what they have caused is over.
func (r *run) settle() {
	for lines := -1; lines != len(r.trace); {
		r.check(r.receiveUntil(patience, r.model.Due))
		lines = len(r.trace)
		r.sleep(20 * r.latency)
	}
}

// waitUntil lets time pass until a moment that may move meanwhile.
func (r *run) waitUntil(moment func() time.Time) {
	r.receive()
	for !time.Now().After(moment()) {
		r.sleep(time.Until(moment()) + time.Millisecond)
		r.settle()
	}
}
