package brokertest

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/hook/sparkplug"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/presence"
	"github.com/shoalmq/shoal/storage/memory"
	"github.com/shoalmq/shoal/streams"
)

// What the broker derives from a message or a client needs the permission of its source.

// tenantByName has no rules. A user's name is "tenant@mount point", and both may be empty.
type tenantByName struct{}

func (tenantByName) Authenticate(_ context.Context, c *shoal.Credentials,
) (*shoal.Principal, error) {
	tenant, mount, _ := strings.Cut(c.UserName, "@")
	return &shoal.Principal{Name: c.UserName, Tenant: tenant, MountPoint: mount}, nil
}

// usersFile returns the users of a file, in which PASSWORD stands for the hash of "x".
func usersFile(t *testing.T, text string) (users *file.Authenticator, change func(string)) {
	t.Helper()
	const hash = "'$salted-sha256$$LXEWQrcmsEQBYnyp+6wy9chTD7GQPMTbAiWHF5IaSIE'"
	path := filepath.Join(t.TempDir(), "users.yml")
	write := func(text string) {
		require.NoError(t, os.WriteFile(path, []byte(strings.ReplaceAll(text, "PASSWORD", hash)), 0o600))
	}
	write(text)
	users, err := file.New(file.Config{Path: path, NoWatch: true})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, users.Close()) })
	return users, func(text string) {
		write(text)
		require.NoError(t, users.Reload())
	}
}

// connectAs connects a client with a persistent session.
func connectAs(t *testing.T, b *shoal.Broker, id, user string) *mqtttest.Client {
	t.Helper()
	p := persistent(id, false)
	p.UserName, p.Password = packets.Some(user), []byte("x")
	c, _ := connectWith(t, b, p)
	return c
}

// topicsSoFar returns the topics of the messages that reach a client within some seconds.
func topicsSoFar(c *mqtttest.Client) (list []string) {
	time.Sleep(5 * time.Second)
	c.Quiesce()
	for _, p := range c.Stashed() {
		list = append(list, p.TopicName)
	}
	return list
}

func withStream(t *testing.T, filters ...string) shoal.Option {
	t.Helper()
	s, err := streams.New(streams.Config{Streams: []streams.Stream{{Name: "s", Filters: filters}}})
	require.NoError(t, err)
	return shoal.WithHook(s)
}

const (
	plainPresence  = "$presence/plain"
	tenantPresence = "$presence/$shoal%2Ftenant%2Facme%2Fpump"
)

func withPresence() shoal.Option {
	return shoal.WithHook(presence.New(presence.Config{Publish: true}))
}

func TestPresenceOfTenantsIsHiddenWithoutRules(t *testing.T) {
	for _, filter := range []string{
		"$presence/#", "$presence/+", "$share/g/$presence/#", "$stream/s/$presence/#",
	} {
		t.Run(filter, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := startWith(t, shoal.WithAuthenticator(tenantByName{}), withPresence(),
					shoal.WithStorage(memory.New()), withStream(t, "$presence/#"))
				own, err := b.Subscribe(t.Context(), []string{tenantPresence}, shoal.SubscribeOptions{})
				require.NoError(t, err)
				outsider := connectAs(t, b, "outsider", "@")
				time.Sleep(time.Second)
				outsider.Subscribe(1, filter)
				topicsSoFar(outsider) // a stream starts with the outsider itself

				connectAs(t, b, "pump", "acme@")
				connectAs(t, b, "plain", "@")
				require.Equal(t, []string{plainPresence}, topicsSoFar(outsider))
				require.False(t, outsider.MaySubscribe(tenantPresence))
				_, err = own.Next(t.Context())
				require.NoError(t, err, "the application serves all tenants")
			})
		})
	}
}

// A restored session takes all messages until its client returns.
func TestPresenceOfTenantsIsHiddenAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New()
		start := func() *shoal.Broker {
			return startWith(t, shoal.WithAuthenticator(tenantByName{}), withPresence(),
				shoal.WithStorage(store))
		}
		b := start()
		outsider := connectAs(t, b, "outsider", "@")
		outsider.Subscribe(1, "$presence/#")
		outsider.Disconnect()
		require.NoError(t, b.Shutdown(t.Context()))

		b = start()
		connectAs(t, b, "pump", "acme@")
		connectAs(t, b, "plain", "@")
		time.Sleep(5 * time.Second)
		got := topicsSoFar(connectAs(t, b, "outsider", "@"))
		require.Contains(t, got, plainPresence)
		require.NotContains(t, got, tenantPresence)
		require.Zero(t, b.Metrics().Dropped[shoal.DropNotAuthorized], "nothing is lost")
	})
}

func TestRuleAllowsPresenceOfTenants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		users, _ := usersFile(t, `
users:
  ann: {password: PASSWORD, tenant: acme}
  monitor: {password: PASSWORD, rules: [{allow: subscribe, topic: $presence/#}]}
  root: {password: PASSWORD, superuser: true}`)
		b := startWith(t, shoal.WithAuthenticator(users), withPresence())
		monitor, root := connectAs(t, b, "monitor", "monitor"), connectAs(t, b, "root", "root")
		time.Sleep(time.Second)
		monitor.Subscribe(1, "$presence/#")
		root.Subscribe(1, "$presence/+")
		connectAs(t, b, "pump", "ann")
		require.Equal(t, []string{tenantPresence}, topicsSoFar(monitor))
		require.Equal(t, []string{tenantPresence}, topicsSoFar(root))
	})
}

func TestStreamDoesNotShowDeadLettersWithoutRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithStorage(memory.New()), withStream(t, "$dead-letter/#", "news"))
		named, all := connect(t, b, "named"), connect(t, b, "all")
		named.Subscribe(1, "$stream/s/$dead-letter/#")
		all.Subscribe(1, "$stream/s/#")
		for _, topic := range []string{"$dead-letter/bridge/b", "news"} {
			require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: topic, QoS: 1}))
		}
		require.Empty(t, topicsSoFar(named))
		require.Equal(t, []string{"news"}, topicsSoFar(all))
	})
}

func TestCertificateNeedsThePermissionOfItsBirth(t *testing.T) {
	const (
		certificates = "$sparkplug/certificates/"
		open, secret = "spBv1.0/open/NBIRTH/e", "spBv1.0/secret/DBIRTH/e/d"
	)
	for name, place := range map[string]struct{ user, prefix, level string }{
		"root":        {"disabled: false", "", "$sparkplug"},
		"tenant":      {"tenant: acme", "", "_sparkplug"},
		"mount point": {"mount-point: sites/7", "sites/7/", "_sparkplug"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				text := strings.NewReplacer("PLACE", place.user, "PREFIX/", place.prefix,
					"LEVEL", place.level).Replace(`
rules: [{allow: subscribe, topics: [PREFIX/LEVEL/#, $stream/#]}]
users:
  edge: {password: PASSWORD, PLACE, superuser: true}
  stranger: {password: PASSWORD, PLACE}
  host:
    password: PASSWORD
    PLACE
    rules: [{allow: both, topic: PREFIX/spBv1.0/#}, {deny: both, topic: PREFIX/spBv1.0/secret/#}]`)
				users, change := usersFile(t, text)
				aware, err := sparkplug.New(sparkplug.Config{
					AllTenants: true, Prefixes: []string{"sites/+"},
				})
				require.NoError(t, err)
				b := startWith(t, shoal.WithAuthenticator(users), shoal.WithHook(aware))
				live, edge := connectAs(t, b, "live", "host"), connectAs(t, b, "edge", "edge")
				live.Subscribe(1, "$sparkplug/#")
				edge.Publish(0, open, "birth")
				edge.Publish(0, secret, "birth")
				require.Equal(t, []string{certificates + open}, topicsSoFar(live))

				late := connectAs(t, b, "late", "host")
				require.False(t, late.MaySubscribe(certificates+secret))
				late.Subscribe(1, certificates+"+/+/+/#")
				require.Equal(t, []string{certificates + open}, topicsSoFar(late), "retained")
				require.False(t, connectAs(t, b, "stranger", "stranger").MaySubscribe(certificates+"#"))

				change(strings.ReplaceAll(text, "secret", "open"))
				edge.Publish(0, open, "birth")
				edge.Publish(0, secret, "birth")
				require.Equal(t, []string{certificates + secret}, topicsSoFar(live))
			})
		})
	}
}
