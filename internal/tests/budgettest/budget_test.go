//go:build linux && (amd64 || arm64) && !race

package budgettest

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/internal/testkit/wire"
	"github.com/shoalmq/shoal/packets"
)

// The present costs. Lower a figure when the code gets better; raise it only for a reason.
const (
	bytesPerConnection        = 1794
	bytesPerAbsentSession     = 260
	bytesPerReplicatedSession = 577
	bytesPerReplicatedAbsent  = 158
	bytesPerFilter            = 192
	bytesPerWildcardFilter    = 232

	allocationsPerMessageQoS0 = 0
	allocationsPerMessageQoS1 = 2
	allocationsPerMessageQoS2 = 3
)

// withinBudget fails if a cost is more than a tenth above its figure. It also fails if the cost is
// far below, so that a gain cannot be lost again unnoticed.
func withinBudget(t *testing.T, cost, figure float64) {
	t.Helper()
	const background = 0.05 // timers and pools, spread over the messages
	t.Logf("%.2f, recorded as %v", cost, figure)
	require.LessOrEqual(t, cost, figure*1.1+background, "the cost has grown by more than a tenth")
	require.GreaterOrEqual(t, cost, figure*0.8,
		"the cost has fallen: lower its figure in this file")
}

// inUse returns the bytes of reachable objects and of goroutine stacks.
func inUse(t *testing.T) float64 {
	const smallestStack = 2048 // StackInuse would include stacks that the runtime has cached
	return float64(alone.Heap(t)) + float64(smallestStack*alone.Goroutines(t))
}

// bytesForEach returns the memory that each of n calls of add leaves in use. settle waits until the
// broker has finished with them.
func bytesForEach(t *testing.T, n int, add func(i int), settle func()) float64 {
	add(n) // the first one also allocates what all share
	settle()
	before := inUse(t)
	for i := range n {
		add(i)
	}
	settle()
	return (inUse(t) - before) / float64(n)
}

type broker struct {
	*shoal.Broker
	t *testing.T
}

func startBroker(t *testing.T, options ...shoal.Option) broker {
	b, err := shoal.New(
		append(options, shoal.WithAnonymous(), shoal.WithListen("tcp://127.0.0.1:0"))...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
	return broker{b, t}
}

// client is a blocking socket, which needs no heap.
type client int

func (b broker) connect(id string, persistent bool) client {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	require.NoError(b.t, err)
	addr := &syscall.SockaddrInet4{
		Addr: [4]byte{127, 0, 0, 1},
		Port: b.Addrs()[0].(*net.TCPAddr).Port,
	}
	for err = syscall.EINTR; err == syscall.EINTR; {
		err = syscall.Connect(fd, addr)
	}
	require.NoError(b.t, err)
	require.NoError(b.t, syscall.SetsockoptInt(fd, syscall.IPPROTO_TCP, syscall.TCP_NODELAY, 1))
	c := client(fd)
	c.send(b.t, wire.AppendConnect(nil, &wire.Connect{
		Version: wire.V4, ClientID: id, KeepAlive: 600, KeepSession: persistent,
	}))
	require.Equal(b.t, []byte{0, 0}, c.expect(b.t, wire.CONNACK))
	return c
}

func (c client) close() { _ = syscall.Close(int(c)) }

func (c client) send(t *testing.T, packet []byte) {
	if n, err := syscall.Write(int(c), packet); n != len(packet) {
		t.Fatal("write:", err)
	}
}

var input [2 + 127]byte

// expect reads a packet of at most 127 bytes, and returns its body.
func (c client) expect(t *testing.T, kind byte) []byte {
	for have, size := 0, 2; ; {
		if have == size {
			if input[0]&wire.TypeMask != kind {
				t.Fatalf("got % x", input[:size])
			}
			return input[2:size]
		}
		n, err := syscall.Read(int(c), input[have:size])
		if n <= 0 && err != syscall.EINTR {
			t.Fatal("read:", err)
		}
		have += max(n, 0)
		if have == 2 {
			size += int(input[1])
		}
	}
}

func (c client) subscribe(t *testing.T, filter string) {
	c.send(t, wire.AppendSubscribe(nil, wire.V4, 1, 2, filter))
	require.Equal(t, []byte{0, 1, 2}, c.expect(t, wire.SUBACK))
}

func device(i int) string { return fmt.Sprintf("device-%06d", i) }

func TestBytesPerIdleConnection(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	const n = 1500
	b := startBroker(t)
	clients := make([]client, 0, n+1)
	defer func() {
		for _, c := range clients {
			c.close()
		}
	}()
	withinBudget(t, bytesForEach(t, n, func(i int) {
		clients = append(clients, b.connect(device(i), false))
	}, func() {
		for _, c := range clients { // the answer comes when the broker has finished the CONNECT
			c.send(t, wire.AppendPingreq(nil))
			c.expect(t, wire.PINGRESP)
		}
	}), bytesPerConnection)
}

func TestBytesPerAbsentSession(t *testing.T) {
	longtest.Only(t, "thousands of sessions must hibernate in real time")
	if alone.Rerun(t) {
		return
	}
	// Now and then the heap grows or shrinks by some 150 kB, which is not the cost of a session.
	// So the measurement that is nearest to the figure counts.
	costs := []float64{bytesOfAbsent(t), bytesOfAbsent(t), bytesOfAbsent(t)}
	withinBudget(t, slices.MinFunc(costs, func(a, b float64) int {
		return cmp.Compare(math.Abs(a-bytesPerAbsentSession), math.Abs(b-bytesPerAbsentSession))
	}), bytesPerAbsentSession)
}

func bytesOfAbsent(t *testing.T) float64 {
	t.Helper()
	const n = 1500
	b := startBroker(t)
	// A map keeps the space for the most entries that it has had. So all clients of a round are
	// connected at once, and the first round lets the maps of live sessions grow.
	enrol := func(first int) {
		clients := make([]client, n)
		for i := range clients {
			clients[i] = b.connect(device(first+i), true)
			clients[i].subscribe(t, "commands/"+device(first+i))
		}
		for _, c := range clients {
			c.close()
		}
		for i := range n {
			sleeps := func() bool { return !inventory.Of(b).IsLive(device(first + i)) }
			require.Eventually(t, sleeps, timelimit.Of(time.Minute), time.Millisecond)
		}
	}
	enrol(0)
	before := inUse(t)
	enrol(n)
	return (inUse(t) - before) / n
}

// noNode ignores what the replicated state reports.
type noNode struct{ fsm.Node }

func (noNode) RouteChanged(_ string, _, _ *fsm.Route) {}
func (noNode) ClientClaimed(_, _ string, _ bool)      {}
func (noNode) SessionMoved(_, _, _ string)            {}

// Each node of a cluster has this much of a session, whichever node owns it.
func TestBytesPerReplicatedSession(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	withinBudget(t, bytesPerSessionOfState(t, 0), bytesPerReplicatedSession)
	withinBudget(t, bytesPerSessionOfState(t, 1), bytesPerReplicatedAbsent)
}

func bytesPerSessionOfState(t *testing.T, disconnectedAt int64) float64 {
	t.Helper()
	const node = "node"
	state := fsm.New(noNode{})
	state.Facts().Members[node] = fsm.Member{}
	apply := func(cmd []byte) any { return state.Apply(state.Applied()+1, node, cmd) }
	cost := bytesForEach(t, 10_000, func(i int) {
		id := device(i)
		filter := "commands/" + device(i)
		claimed := apply((&fsm.Claim{ClientID: id}).Command()).(fsm.Claimed)
		move := fsm.Move{ClientID: id, Claimed: claimed, What: fsm.None, Expiry: 3600}
		require.Equal(t, true, apply(move.Command()))
		state.StoreForTest(id).SetSubscription(filter,
			engine.AppendSubscription(nil, engine.SubscriptionFixture{Filter: filter}.Build()))
		state.SetRoute(node, filter, fsm.Members{All: 1})
		var changes fsm.Encoder
		changes.Add(&fsm.Changes{
			ClientID: id, Epoch: claimed.Epoch,
			Meta: &fsm.Meta{Expiry: 3600, DisconnectedAt: disconnectedAt},
		})
		require.Nil(t, apply(changes.Take()))
	}, func() {})
	require.True(t, state.IsOwner(node, device(0)))
	return cost
}

func TestBytesPerFilter(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	for format, figure := range map[string]float64{
		"site/%d/sensor/%d": bytesPerFilter, "site/%d/+/%d": bytesPerWildcardFilter,
	} {
		t.Run(format, func(t *testing.T) {
			b := startBroker(t)
			var clients [10]client
			for i := range clients {
				clients[i] = b.connect(device(i), false)
				t.Cleanup(clients[i].close)
			}
			withinBudget(t, bytesForEach(t, 5000, func(i int) {
				clients[i%len(clients)].subscribe(t, fmt.Sprintf(format, i%100, i/100))
			}, func() {}), figure)
		})
	}
}

// The messages come one at a time, so that no allocation is shared by several.
func TestAllocationsPerMessage(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	for qos, figure := range []float64{
		allocationsPerMessageQoS0, allocationsPerMessageQoS1, allocationsPerMessageQoS2,
	} {
		t.Run(fmt.Sprint("QoS ", qos), func(t *testing.T) {
			const topic, n = "t", 2000
			b := startBroker(t)
			publisher, subscriber := b.connect("publisher", false), b.connect("subscriber", false)
			defer publisher.close()
			defer subscriber.close()
			subscriber.subscribe(t, topic)
			message := wire.AppendPublish(nil, wire.V4, topic, byte(qos), false, 1,
				make([]byte, 64))
			ack := make([]byte, 0, 4)
			exchange := func() {
				publisher.send(t, message)
				body := subscriber.expect(t, wire.PUBLISH)[2+len(topic):]
				id := uint16(body[0])<<8 | uint16(body[1])
				switch qos {
				case 1:
					publisher.expect(t, wire.PUBACK)
					subscriber.send(t, wire.AppendAck(ack, wire.PUBACK, id))
				case 2:
					publisher.expect(t, wire.PUBREC)
					publisher.send(t, wire.AppendAck(ack, wire.PUBREL, 1))
					publisher.expect(t, wire.PUBCOMP)
					subscriber.send(t, wire.AppendAck(ack, wire.PUBREC, id))
					subscriber.expect(t, wire.PUBREL)
					subscriber.send(t, wire.AppendAck(ack, wire.PUBCOMP, id))
				}
			}
			// A busy machine adds allocations, since the broker then starts more goroutines. So
			// the round with the fewest counts.
			const rounds = 10
			fewest := uint64(math.MaxUint64)
			for range rounds {
				before := alone.Stats(t).Mallocs
				for range n / rounds {
					exchange()
				}
				fewest = min(fewest, alone.Stats(t).Mallocs-before)
			}
			withinBudget(t, float64(fewest)*rounds/n, figure)
		})
	}
}

// The memory in which the packet arrives grows in steps, and the last one becomes the message.
func TestBytesAllocatedForALargeMessageToMany(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	withinBudget(t, startBroker(t).copiesOfPayload(8<<20, 1, 20), 1.5)
}

type emptyInterceptor struct{}

func (emptyInterceptor) InterceptPublish(context.Context, *shoal.PublishEvent) error { return nil }

func TestAnInterceptorCostsNoCopyOfThePayload(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	hook := shoal.WithHook(emptyInterceptor{})
	withinBudget(t, startBroker(t, hook).copiesOfPayload(8<<20, 1, 1), 1.5)
	withinBudget(t, startBroker(t, hook).copiesOfPayload(8000, 1000, 1), 1.15)
}

type emptyObserver struct{}

func (emptyObserver) Published(shoal.PublishedEvent) {}

func TestAllHooksShareOneCopyOfThePayload(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	hooks := []shoal.Option{
		shoal.WithHook(emptyObserver{}), shoal.WithHook(emptyObserver{}),
		shoal.WithHook(emptyInterceptor{}),
		shoal.WithUserProperties([]string{"#"},
			func(shoal.Message) []packets.UserProperty { return nil }),
	}
	withinBudget(t, startBroker(t, hooks...).copiesOfPayload(8<<20, 1, 1), 1.5)
	withinBudget(t, startBroker(t, hooks...).copiesOfPayload(8000, 1000, 1), 1.15)
}

// copiesOfPayload returns the bytes that are allocated for a message, divided by its size.
func (b broker) copiesOfPayload(size, messages, subscribers int) float64 {
	const topic = "t"
	t := b.t
	clients := make([]client, subscribers)
	for i := range clients {
		clients[i] = b.connect(device(i), false)
		t.Cleanup(func() { clients[i].close() })
		clients[i].subscribe(t, topic)
	}
	publisher := b.connect("publisher", false)
	defer publisher.close()
	message := wire.AppendPublish(nil, wire.V4, topic, 1, false, 1, make([]byte, size))
	received := make([]byte, len(message))
	packetID := received[len(message)-size-2:]
	transfer := func(call func(int, []byte) (int, error), c client, rest []byte) {
		for len(rest) > 0 {
			n, err := call(int(c), rest)
			if n <= 0 && err != syscall.EINTR {
				t.Fatal(err)
			}
			rest = rest[max(n, 0):]
		}
	}
	before := alone.Allocated(t)
	for range messages {
		transfer(syscall.Write, publisher, message)
		for _, c := range clients {
			transfer(syscall.Read, c, received)
			c.send(t, wire.AppendAck(nil, wire.PUBACK, binary.BigEndian.Uint16(packetID)))
		}
		publisher.expect(t, wire.PUBACK)
	}
	return float64(alone.Allocated(t)-before) / float64(size*messages)
}
