package file_test

import (
	"context"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// watchedLogins knows whether the broker still has the Principal of the last login.
type watchedLogins struct {
	*file.Authenticator
	groups []string // are added to each Principal

	mu   sync.Mutex
	last weak.Pointer[shoal.Principal]
}

func (w *watchedLogins) Authenticate(ctx context.Context, c *shoal.Credentials,
) (*shoal.Principal, error) {
	p, err := w.Authenticator.Authenticate(ctx, c)
	if err == nil {
		p.Groups = w.groups
		w.mu.Lock()
		defer w.mu.Unlock()
		w.last = weak.Make(p)
	}
	return p, err
}

func (w *watchedLogins) isKept() bool {
	runtime.GC()
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.last.Value() != nil
}

// An offline device costs no Principal, unless the source would not find the same one again. Its
// permissions apply in both cases.
func TestAbsentClientsKeepNoPrincipal(t *testing.T) {
	users := "users:\n  ann: {password: '" + hash(t, "x") + "'}\n"
	const allowed, denied = "rules: [{allow: both, topic: t}]\n", "rules: [{allow: both, topic: u}]\n"
	for _, added := range [][]string{nil, {"added"}} {
		synctest.Test(t, func(t *testing.T) {
			path := write(t, "", allowed+users)
			logins := &watchedLogins{Authenticator: open(t, file.Config{Path: path, NoWatch: true}), groups: added}
			b, err := shoal.New(shoal.WithAuthenticator(logins))
			require.NoError(t, err)
			require.NoError(t, b.Start(t.Context()))
			defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
			resume := func() *mqtttest.Client {
				conn, err := b.Dial(t.Context())
				require.NoError(t, err)
				c := mqtttest.New(t, conn, packets.V311)
				c.Connect(&packets.Connect{ClientID: "device", UserName: packets.Some("ann"), Password: []byte("x")})
				return c
			}
			change := func(rules string) {
				write(t, path, rules+users)
				require.NoError(t, logins.Reload())
				time.Sleep(time.Minute / 2)
			}
			publish := func(payload string) {
				require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "t", QoS: 1, Payload: []byte(payload)}))
			}
			c := resume()
			c.Subscribe(1, "t")
			c.Disconnect()
			time.Sleep(time.Minute / 2)
			require.Equal(t, added != nil, logins.isKept())

			publish("before")
			change(denied)
			publish("denied")
			change(allowed)
			publish("after")
			c = resume()
			c.ExpectPublish("t", "before")
			c.ExpectPublish("t", "after")
		})
	}
}
