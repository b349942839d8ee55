package behaviour_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// Every method of a broker, and its health checks, may be called before, during and after its start
// and its shutdown. The test has real time and real sockets, because it looks for races.
func TestMethodsMayBeCalledAtAnyTime(t *testing.T) {
	longtest.Only(t, "it calls each method in real time")
	for _, kind := range []string{"single broker", "node"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			for round := range 10 {
				callThroughoutLife(t, kind == "node", round%2 == 0)
			}
		})
	}
}

// callThroughoutLife calls each method in a loop. If halts is set, the start also stops at its
// first step until each has been called once more.
func callThroughoutLife(t *testing.T, node, halts bool) {
	var b *shoal.Broker
	var halted atomic.Bool
	halt := func() {
		if b != nil && halts && halted.CompareAndSwap(false, true) {
			callAllOnce(t, b)
		}
	}
	options := []shoal.Option{shoal.WithAnonymous(), shoal.WithListen("tcp://127.0.0.1:0")}
	if node {
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		require.NoError(t, err)
		options = append(options, shoal.WithListener(haltingListener{l, halt}),
			shoal.WithCluster(cluster.New(
				cluster.Config{Name: "c01", Bootstrap: true, GossipPort: cluster.AnyPort})))
	} else {
		options = append(options, shoal.WithStorage(haltingStorage{memory.New(), halt}))
	}
	b, err := shoal.New(append(options, shoal.WithMemoryOnly())...)
	require.NoError(t, err)
	callAllOnce(t, b)
	ctx, stop := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	for calls := range slices.Chunk(callsOf(t, b), 16) {
		callers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				calls[i%len(calls)]()
				runtime.Gosched()
			}
		})
	}
	if assert.NoError(t, b.Start(t.Context())) && assert.NoError(t, b.Ready(t.Context())) {
		callAllOnce(t, b)
	}
	callers.Go(func() { _ = b.Drain(ctx, shoal.DrainOptions{}) })
	callers.Go(func() { _ = b.DrainNode(ctx, "c01", shoal.DrainOptions{}) })
	callers.Go(func() { assert.ErrorIs(t, b.Run(ctx), shoal.ErrStarted) })
	shutdown := b.Shutdown(t.Context())
	stop()
	callers.Wait()
	require.NoError(t, shutdown)
	callAllOnce(t, b)
}

type haltingListener struct {
	net.Listener
	halt func()
}

func (l haltingListener) Addr() net.Addr {
	l.halt()
	return l.Listener.Addr()
}

type haltingStorage struct {
	shoal.Storage
	halt func()
}

func (s haltingStorage) Open(context.Context) error {
	s.halt()
	return nil
}

func callAllOnce(t *testing.T, b *shoal.Broker) {
	var wg sync.WaitGroup
	for _, call := range callsOf(t, b) {
		wg.Go(call)
	}
	wg.Wait()
}

// callsOf returns a call of each method that does not start or end the service.
func callsOf(t *testing.T, b *shoal.Broker) (calls []func()) {
	for method, value := range reflect.ValueOf(b).Methods() {
		if !slices.Contains([]string{"Start", "Run", "Shutdown", "Drain", "DrainNode"}, method.Name) {
			calls = append(calls, func() { callMethod(t, b, method.Name, value) })
		}
	}
	h, err := admin.New(admin.Config{Broker: b})
	assert.NoError(t, err)
	for _, path := range []string{"/readyz", "/metrics"} {
		calls = append(calls, func() {
			r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost"+path, nil)
			r.RemoteAddr = "127.0.0.1:1"
			h.ServeHTTP(httptest.NewRecorder(), r)
		})
	}
	return calls
}

func callMethod(t *testing.T, b *shoal.Broker, name string, method reflect.Value) {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	var args []reflect.Value
	for in := range method.Type().Ins() {
		arg := reflect.Zero(in)
		if v := argument(ctx, t, name, reflect.New(in).Interface()); v != nil {
			arg = reflect.ValueOf(v)
		}
		args = append(args, arg)
	}
	for _, result := range method.Call(args) {
		if result.IsZero() {
			continue
		}
		switch v := result.Interface().(type) {
		case io.Closer:
			_ = v.Close()
		case net.Addr:
			_ = b.CloseListener(v)
		case http.Handler:
			v.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "GET", "/", nil))
		default:
			if result.Kind() == reflect.Func {
				for range result.Seq2() { // the iterator does the work
				}
			}
		}
	}
	for _, arg := range args {
		switch v := arg.Interface().(type) {
		case net.Listener:
			_ = b.CloseListener(v.Addr())
		case net.Conn:
			_ = v.Close()
		}
	}
}

// argument returns a valid argument of the type that p points to, or nil for its zero value.
func argument(ctx context.Context, t *testing.T, method string, p any) any {
	switch p.(type) {
	case *context.Context:
		return ctx
	case *string:
		if method == "Listen" {
			return "tcp://127.0.0.1:0"
		}
		return "t"
	case *[]string:
		return []string{"t", "$share/g/t"}
	case *shoal.Message:
		return shoal.Message{TopicName: "t", Payload: []byte("x"), QoS: 1, Retain: true}
	case *shoal.SubscribeOptions:
		if time.Now().UnixMicro()%2 == 0 {
			return shoal.SubscribeOptions{QoS: 1, Name: "named"}
		}
	case *shoal.Ban:
		return shoal.Ban{ClientID: "banned"}
	case *shoal.ExplainRequest:
		return shoal.ExplainRequest{ClientID: "t", Topic: "t", Publisher: "t"}
	case *shoal.TraceOptions:
		return shoal.TraceOptions{Filter: "#"}
	case *shoal.QueueQuery:
		return shoal.QueueQuery{ClientID: "t"}
	case *packets.Subscription:
		return packets.Subscription{TopicFilter: "t"}
	case *io.Writer:
		return io.Discard
	case *io.Reader:
		return bytes.NewReader(nil)
	case *net.Addr:
		return &net.TCPAddr{}
	case *net.Conn:
		_, server := wire.Pipe("test")
		return server
	case *net.Listener:
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		assert.NoError(t, err)
		return l
	}
	return nil
}
