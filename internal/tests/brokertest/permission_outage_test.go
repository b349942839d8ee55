package brokertest

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/url"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// backend is the database behind an application's Authenticator. It denies the topic "denied", and
// fails at the topic "crash".
type backend struct {
	mu    sync.Mutex
	err   error // of each query
	asked int
}

var (
	errReset = &net.OpError{Op: "read", Net: "tcp", Err: syscall.ECONNRESET}
	// errHang makes a query wait until its context ends.
	errHang = errors.New("hang")
)

func (d *backend) fail(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = err
}

func (d *backend) queries() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.asked
}

func (d *backend) query(ctx context.Context) error {
	d.mu.Lock()
	err := d.err
	d.asked++
	d.mu.Unlock()
	if err == errHang {
		<-ctx.Done()
		return ctx.Err()
	}
	return err
}

func (d *backend) Authenticate(ctx context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: c.ClientID}, d.query(ctx)
}

func (d *backend) Review(ctx context.Context, _ *shoal.Principal) error { return d.query(ctx) }

func (d *backend) Authorize(ctx context.Context, r *shoal.AccessRequest) error {
	if err := d.query(ctx); err != nil {
		return err
	}
	switch r.Topic {
	case "denied":
		return errors.New("not this topic")
	case "crash":
		return errReset
	}
	return nil
}

// withBackend runs a test with a subscriber of "t/#", and a device that has published to "t/a".
func withBackend(t *testing.T, v packets.Version,
	fn func(t *testing.T, b *shoal.Broker, d *backend, device, sub *mqtttest.Client),
) {
	synctest.Test(t, func(t *testing.T) {
		d := new(backend)
		b := startWith(t, shoal.WithAuthenticator(d))
		sub, device := connect(t, b, "sub"), dial(t, b, v)
		sub.Timeout, device.Timeout = time.Minute, time.Minute
		sub.Subscribe(1, "t/#")
		device.Connect(&packets.Connect{ClientID: "device", CleanStart: true})
		passes(t, device, sub, "t/a")
		fn(t, b, d, device, sub)
	})
}

func passes(t *testing.T, device, sub *mqtttest.Client, topic string) {
	t.Helper()
	require.Equal(t, packets.Success, device.Publish(1, topic, ""))
	require.Equal(t, topic, sub.Receive().TopicName)
}

type sqlError string

func (e sqlError) Error() string    { return "SQLSTATE " + string(e) }
func (e sqlError) SQLState() string { return string(e) }

func TestFailureOfTheBackendDeniesNothing(t *testing.T) {
	for name, err := range longtest.SomeOf(t, 2, map[string]error{
		"reset":    fmt.Errorf("query: %w", errReset),
		"DNS":      &net.DNSError{Err: "no such host", IsNotFound: true},
		"HTTP":     &url.Error{Op: "Post", URL: "http://users", Err: errors.New("http2: client connection lost")},
		"EOF":      fmt.Errorf("receive message: %w", io.ErrUnexpectedEOF),
		"disk":     &fs.PathError{Op: "read", Path: "rules", Err: syscall.EIO},
		"pool":     driver.ErrBadConn,
		"shutdown": sqlError("57P01"),
		"hang":     errHang,
	}) {
		for _, v := range []packets.Version{packets.V311, packets.V5} {
			t.Run(fmt.Sprint(name, "/", v), func(t *testing.T) {
				withBackend(t, v, func(t *testing.T, b *shoal.Broker, d *backend, device, sub *mqtttest.Client) {
					d.fail(err)
					require.Equal(t, packets.ServerUnavailable, tryToLogIn(t, b).ReasonCode)
					for until := time.Now().Add(time.Hour); time.Now().Before(until); {
						passes(t, device, sub, "t/a")
						time.Sleep(20 * time.Second)
					}
					cause := err.Error()
					if err == errHang {
						cause = "deadline exceeded"
					}
					require.Contains(t, problemsOfLogins(t, b), cause)
					d.fail(nil)
					time.Sleep(time.Minute)
					passes(t, device, sub, "t/a")
					require.Empty(t, problemsOfLogins(t, b))
					require.Empty(t, b.Metrics().Dropped)
				})
			})
		}
	}
}

func TestKeptPermissionsEnd(t *testing.T) {
	for name, end := range map[string]func(*testing.T, *shoal.Broker){
		"time":         func(*testing.T, *shoal.Broker) { time.Sleep(time.Hour) },
		"invalidation": func(_ *testing.T, b *shoal.Broker) { b.InvalidateAuthorization() },
		"revocation":   func(t *testing.T, b *shoal.Broker) { require.NoError(t, b.Revoke(t.Context(), "device")) },
	} {
		t.Run(name, func(t *testing.T) {
			withBackend(t, packets.V5, func(t *testing.T, b *shoal.Broker, d *backend, device, sub *mqtttest.Client) {
				own, err := b.Subscribe(t.Context(), []string{"t/a"}, shoal.SubscribeOptions{})
				require.NoError(t, err)
				d.fail(errReset)
				time.Sleep(2 * time.Minute)
				passes(t, device, sub, "t/a")
				_, err = own.Next(t.Context())
				require.NoError(t, err)
				end(t, b)
				packet, err := packets.Append(nil, &packets.Publish{TopicName: "t/a"}, packets.V5)
				require.NoError(t, err)
				_ = device.TrySend(packet) // the broker may have closed the connection
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				_, err = own.Next(ctx)
				require.ErrorIs(t, err, context.DeadlineExceeded)
			})
		})
	}
}

func TestDenialIsKeptAndReplacesAKeptPermission(t *testing.T) {
	withBackend(t, packets.V5, func(t *testing.T, _ *shoal.Broker, d *backend, device, sub *mqtttest.Client) {
		require.Equal(t, packets.NotAuthorized, device.Publish(1, "denied", ""))
		d.fail(errReset)
		time.Sleep(2 * time.Minute)
		require.Equal(t, packets.NotAuthorized, device.Publish(1, "denied", ""))
		passes(t, device, sub, "t/a")
		time.Sleep(20 * time.Second)
		d.fail(errors.New("no"))
		require.Equal(t, packets.NotAuthorized, device.Publish(1, "t/a", ""))
		d.fail(errReset)
		require.Equal(t, packets.NotAuthorized, device.Publish(1, "t/a", ""))
	})
}

// Otherwise each topic of a gateway would wait for the timeout.
func TestHangingBackendIsNotAskedForEachMessage(t *testing.T) {
	withBackend(t, packets.V5, func(t *testing.T, _ *shoal.Broker, d *backend, device, sub *mqtttest.Client) {
		round := func() {
			for i := range 1000 {
				passes(t, device, sub, "t/"+strconv.Itoa(i))
			}
		}
		round()
		d.fail(errHang)
		time.Sleep(5 * time.Minute)
		began, before := time.Now(), d.queries()
		round()
		require.Less(t, time.Since(began), 10*time.Second)
		require.Less(t, d.queries()-before, 10)
	})
}

func TestPublishWithoutADecisionIsHeld(t *testing.T) {
	for _, v := range []packets.Version{packets.V311, packets.V5} {
		for _, failure := range []error{errReset, errHang, &shoal.Error{ReasonCode: packets.ServerBusy}} {
			withBackend(t, v, func(t *testing.T, b *shoal.Broker, d *backend, device, sub *mqtttest.Client) {
				d.fail(failure)
				sent := []*packets.Publish{
					{TopicName: "t/new", QoS: 2}, {TopicName: "denied", QoS: 1}, {TopicName: "t/a", QoS: 1},
				}
				for _, p := range sent {
					device.PublishAsync(p)
				}
				before := d.queries()
				for range 5 {
					device.ExpectNothing(time.Minute)
					device.Send(&packets.PingReq{})
					device.Expect(packets.TypePingResp)
				}
				require.Less(t, d.queries()-before, 400, "about one a second")
				require.Empty(t, b.Metrics().Dropped)
				sub.ExpectNothing(time.Second)
				d.fail(nil)
				device.Expect(packets.TypePubRec)
				require.Equal(t, v == packets.V5, mqtttest.Expect[*packets.PubAck](device).ReasonCode.IsError())
				require.Equal(t, packets.Success, mqtttest.Expect[*packets.PubAck](device).ReasonCode)
				sub.ExpectPublish("t/new", "")
				sub.ExpectPublish("t/a", "")
			})
		}
	}
}

// A backend may fail at one topic forever.
func TestClientWithoutADecisionHoldsNoOtherUp(t *testing.T) {
	withBackend(t, packets.V5, func(t *testing.T, b *shoal.Broker, d *backend, device, sub *mqtttest.Client) {
		for i := range 20 {
			connect(t, b, strconv.Itoa(i)).PublishAsync(&packets.Publish{TopicName: "crash", QoS: 1})
		}
		time.Sleep(time.Minute)
		d.fail(errReset)
		device.PublishAsync(&packets.Publish{TopicName: "t/new", QoS: 1})
		device.ExpectNothing(time.Minute)
		d.fail(nil)
		began := time.Now()
		device.Expect(packets.TypePubAck)
		require.Less(t, time.Since(began), 5*time.Second)
	})
}

// lostUsers accepts everybody, and cannot say whether a user exists.
type lostUsers struct{}

func (lostUsers) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: c.UserName}, nil
}

func (lostUsers) UserExists(context.Context, string) (bool, error) { return false, errReset }

func TestFailedLookupOfAnOwnerRefusesOnlyForNow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := startWith(t, shoal.WithAuthenticator(lostUsers{}))
		as := func(user string) *packets.ConnAck {
			p := persistent("door", false)
			p.UserName = packets.Some(user)
			return dial(t, b, packets.V5).TryConnect(p)
		}
		require.Equal(t, packets.Success, as("ann").ReasonCode)
		require.Equal(t, packets.ServerUnavailable, as("bob").ReasonCode)
		require.True(t, as("ann").SessionPresent)
	})
}
