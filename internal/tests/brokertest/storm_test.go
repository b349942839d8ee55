package brokertest

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/packets"
)

// sendConnect writes a CONNECT whose ClientID the broker assigns.
func sendConnect(c net.Conn) error {
	b, err := (&packets.Connect{ProtocolVersion: packets.V5, CleanStart: true}).Append(nil, packets.V5)
	if err == nil {
		_, err = c.Write(b)
	}
	return err
}

func isAccepted(c net.Conn) bool {
	if sendConnect(c) != nil {
		return false
	}
	p, err := packets.Read(c, packets.V5, 1<<10)
	ack, ok := p.(*packets.ConnAck)
	return err == nil && ok && ack.ReasonCode == packets.Success
}

// helloOnly lets a tls.Conn send its ClientHello, and nothing else.
type helloOnly struct{ net.Conn }

func (helloOnly) Read([]byte) (int, error) { return 0, io.EOF }

// The line takes longer than the ConnectTimeout, and has silent peers at its head.
func TestTLSHandshakesWaitInLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const signing = 200 * time.Millisecond
		places := runtime.GOMAXPROCS(0)
		server, client := tlsConfigs(t)
		client.ServerName = "127.0.0.1"
		certificate := &server.Certificates[0]
		var signers atomic.Int64
		slow := &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			assert.LessOrEqual(t, int(signers.Add(1)), places)
			time.Sleep(signing)
			signers.Add(-1)
			return certificate, nil
		}}
		e, err := listen.Parse("tls://broker:1883")
		require.NoError(t, err)
		l, dialBroker := inMemory(t)
		start(t, shoal.WithListener(e.Over(l, slow)), shoal.WithLimits(shoal.Limits{ConnectTimeout: time.Second}))
		dial := func() net.Conn {
			c, err := dialBroker(t.Context())
			require.NoError(t, err)
			t.Cleanup(func() { _ = c.Close() })
			return c
		}

		began := time.Now()
		silent := dial()
		for range places {
			dial()
			require.Error(t, tls.Client(helloOnly{dial()}, client).HandshakeContext(t.Context()))
		}
		var all sync.WaitGroup
		for range 9 * places {
			c := tls.Client(dial(), client)
			all.Go(func() { assert.True(t, isAccepted(c)) })
		}
		_, err = silent.Read(make([]byte, 1))
		require.ErrorIs(t, err, io.EOF)
		require.Equal(t, time.Second, time.Since(began), "a silent peer has only the ConnectTimeout")
		all.Wait()
		require.Equal(t, 10*signing, time.Since(began))
	})
}

// lineForHashes is an Authenticator that waits like a password.Limiter with one slot.
type lineForHashes struct {
	slots   chan struct{}
	hash    time.Duration
	waiting func()
	results chan error
}

func (a lineForHashes) Authenticate(ctx context.Context, _ *shoal.Credentials) (*shoal.Principal, error) {
	a.waiting()
	err := syncx.WaitInLine(ctx, a.slots)
	a.results <- err
	if err != nil {
		return nil, err
	}
	time.Sleep(a.hash)
	<-a.slots
	return new(shoal.Principal), ctx.Err()
}

func TestTimeInLineForAHashDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, hash = 20, 7 * time.Second
		a := lineForHashes{make(chan struct{}, 1), hash, func() {}, make(chan error, clients)}
		b := startWith(t, shoal.WithAuthenticator(a))
		var accepted atomic.Int64
		var all sync.WaitGroup
		for range clients {
			c, err := b.Dial(t.Context())
			require.NoError(t, err)
			all.Go(func() {
				if isAccepted(c) {
					accepted.Add(1)
				}
				_ = c.Close()
			})
		}
		all.Wait()
		require.EqualValues(t, 1+syncx.MaxTimeInLine/hash, accepted.Load())
	})
}

func TestNoHashIsComputedForAClientThatHasLeft(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("other systems do not tell")
	}
	t.Parallel()
	waiting := make(chan struct{})
	a := lineForHashes{make(chan struct{}, 1), 0, func() { close(waiting) }, make(chan error, 1)}
	a.slots <- struct{}{}
	b := startWith(t, shoal.WithAuthenticator(a), shoal.WithListen("tcp://127.0.0.1:0"))
	c, err := new(net.Dialer).DialContext(t.Context(), "tcp", b.Addrs()[0].String())
	require.NoError(t, err)
	require.NoError(t, sendConnect(c))
	<-waiting
	require.NoError(t, c.Close())
	time.Sleep(1500 * time.Millisecond) // the broker looks only after a long wait
	<-a.slots
	require.ErrorIs(t, <-a.results, context.Canceled)
}
