package behaviourtest

import (
	"flag"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"golang.org/x/sync/errgroup"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// Env connects the clients of a case.
type Env interface {
	// Dial connects client i of the case to node i modulo Nodes.
	Dial(t testing.TB, i int) net.Conn
	Nodes() int
}

// Harness runs a case. It starts new brokers that accept everyone, with the options of the case,
// calls body and stops the brokers.
//
// If the case is Timed, the harness must use a bubble of testing/synctest, in which time is
// virtual.
type Harness func(t *testing.T, c *Case, body func(t *testing.T, env Env))

// Case is a test of one behaviour.
type Case struct {
	Name string
	// Clauses are the statements of MQTT 5.0 that the case checks. Those of MQTT 3.1.1 have the
	// prefix "3.1.1:".
	Clauses []string
	// Timed cases need virtual time.
	Timed bool
	// Prompt cases check how fast something happens. The nodes of a cluster then need their default
	// timeouts.
	Prompt bool
	// Options returns options for a broker. It is called for each broker, and the results must not
	// share anything. nil means the defaults, which accept everyone.
	Options func() []shoal.Option

	run func(c *context)
}

// BrokerOptions returns the options of one broker for the case.
func (c *Case) BrokerOptions() []shoal.Option {
	if c.Options == nil {
		return []shoal.Option{shoal.WithAnonymous()}
	}
	return c.Options()
}

// Run runs the case with brokers that have its options.
func (c *Case) Run(t *testing.T, env Env) { c.run(&context{T: t, env: env}) }

// Cases returns all cases.
func Cases() []Case {
	var all []Case
	for _, some := range [][]Case{
		connectCases(), publishCases(), flowCases(), subscribeCases(), retainedCases(),
		sharedCases(), sessionCases(), willCases(),
		drainInputCases(), packetSizeCases(), creatorCases(), malformedCases(), refusedCases(),
		capabilityCases(), enhancedCases(),
		byteCases(), versionCases(), provisionCases(), restrictedCases(),
	} {
		all = append(all, some...)
	}
	return all
}

// Run runs all cases as subtests with their names. It fails the test if a case did not run to its
// end, because the table of statements in internal/tests/conformance relies on that.
func Run(t *testing.T, h Harness) { run(t, h, Cases(), 1) }

// RunSome is Run, but in the quick tests only for a quarter of the cases. It runs several at a time,
// because they mostly wait if they are not in virtual time.
func RunSome(t *testing.T, h Harness) {
	all := Cases()
	run(t, h, longtest.Some(t, len(all)/4, all), 8)
}

func run(t *testing.T, h Harness, cases []Case, atATime int) {
	completed := make([]bool, len(cases))
	var running errgroup.Group
	running.SetLimit(atATime)
	for i, c := range cases {
		running.Go(func() error {
			t.Run(c.Name, func(t *testing.T) {
				h(t, &c, func(t *testing.T, env Env) {
					c.Run(t, env)
					completed[i] = !t.Skipped()
				})
			})
			return nil
		})
	}
	_ = running.Wait() // no function returns an error
	if f := flag.Lookup("test.run"); t.Failed() || f != nil &&
		strings.Contains(f.Value.String(), "/") {
		return // only some were asked for
	}
	for i, c := range cases {
		if !completed[i] {
			t.Errorf("the case %q did not run", c.Name)
		}
	}
}

// context has everything that a case needs.
type context struct {
	*testing.T
	env Env
}

// dial returns client i before its CONNECT.
func (c *context) dial(i int, v packets.Version) *mqtttest.Client {
	c.Helper()
	return mqtttest.New(c.T, c.env.Dial(c.T, i), v)
}

// connect returns client i after a CONNECT with a clean start.
func (c *context) connect(i int, v packets.Version, id string) *mqtttest.Client {
	c.Helper()
	cl := c.dial(i, v)
	cl.Connect(&packets.Connect{ClientID: id, CleanStart: true})
	return cl
}

// v5 returns client i with version 5.
func (c *context) v5(i int, id string) *mqtttest.Client {
	c.Helper()
	return c.connect(i, packets.V5, id)
}

// with returns client i of version 5 after the CONNECT p.
func (c *context) with(i int, p *packets.Connect) (*mqtttest.Client, *packets.ConnAck) {
	c.Helper()
	cl := c.dial(i, packets.V5)
	return cl, cl.Connect(p)
}

// pass waits for a virtual time.
func (c *context) pass(d time.Duration) { time.Sleep(d) }

// soon waits until something is true that no acknowledgement has guaranteed yet. Between nodes this
// may take some time.
func (c *context) soon(what string, is func() bool) {
	c.Helper()
	for range 200 {
		if is() {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	c.Fatal("not within two seconds: " + what)
}

// code checks a reason code.
func (c *context) code(want, got packets.ReasonCode) {
	c.Helper()
	require.Equal(c.T, want, got, "%v, not %v", want, got)
}

const day = 24 * 60 * 60

// persistent returns a CONNECT of version 5 with a Session Expiry Interval of one day.
func persistent(id string, clean bool) *packets.Connect {
	return &packets.Connect{
		ClientID: id, CleanStart: clean,
		Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(day))},
	}
}
