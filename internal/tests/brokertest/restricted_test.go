package brokertest

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	combine "github.com/shoalmq/shoal/auth"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// ruleFile is an Authenticator with a file that the test changes.
type ruleFile struct {
	*file.Authenticator
	path string
}

// newRuleFile writes text to a file, whose path with sets in the configuration.
func newRuleFile(t *testing.T, text string, with func(path string) file.Config) ruleFile {
	t.Helper()
	path := filepath.Join(t.TempDir(), "rules")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	cfg := with(path)
	cfg.NoWatch = true
	a, err := file.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, a.Close()) })
	return ruleFile{a, path}
}

func aclFile(path string) file.Config { return file.Config{MosquittoACL: path, Anonymous: true} }

func (f ruleFile) change(t *testing.T, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(f.path, []byte(text), 0o600))
	require.NoError(t, f.Reload())
}

// publishAll publishes one message to each topic, with the topic as its payload.
func publishAll(t *testing.T, b *shoal.Broker, topics ...string) {
	t.Helper()
	for _, topic := range topics {
		require.NoError(t, b.Publish(t.Context(),
			shoal.Message{TopicName: topic, Payload: []byte(topic), QoS: 1}))
	}
}

func expectOnly(c *mqtttest.Client, topics ...string) {
	for _, topic := range topics {
		c.ExpectPublish(topic, topic)
	}
	c.ExpectQuiet()
}

func TestRestrictionsFollowTheRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rules := newRuleFile(t, "topic read a", aclFile)
		store := memory.New()
		begin := func() *shoal.Broker {
			b := startWith(t, shoal.WithAuthenticator(rules), shoal.WithStorage(store),
				shoal.WithLimits(shoal.Limits{QueuedMessages: 3}))
			rules.OnInvalidate(b.InvalidateAuthorization)
			return b
		}
		b := begin()
		c, _ := connectWith(t, b, persistent("c", true))
		c.Subscribe(1, "#")
		publishAll(t, b, "a", "b")
		expectOnly(c, "a")

		rules.change(t, "topic read b")
		publishAll(t, b, "a", "b")
		expectOnly(c, "b")

		c.Disconnect()
		synctest.Wait()
		publishAll(t, b, "b")
		rules.change(t, "topic read c")
		synctest.Wait()
		publishAll(t, b, "a", "b", "a", "b", "c")
		c, _ = connectWith(t, b, persistent("c", false))
		expectOnly(c, "c")

		c.Disconnect()
		stop(t, b)
		b = begin()
		publishAll(t, b, "a", "c")
		c, _ = connectWith(t, b, persistent("c", false))
		publishAll(t, b, "b")
		expectOnly(c, "c")
	})
}

func TestAllAuthorizersRestrictASubscription(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own := newRuleFile(t, "anonymous: true\nrules: [{allow: both, topic: a/+}, {deny: both, topic: a/1}]",
			func(path string) file.Config { return file.Config{Path: path, FilterOnDelivery: true} })
		other := newRuleFile(t, "topic #\ntopic deny a/2", aclFile)
		b := startWith(t, shoal.WithAuthenticator(combine.Authorized(own, other)))
		c := connect(t, b, "c")
		c.Subscribe(1, "#")
		own.change(t, "anonymous: true\nrules: [{allow: both, topic: a/#}, {deny: both, topic: a/1}]")
		other.change(t, "topic deny a/2\ntopic #")
		b.InvalidateAuthorization()
		publishAll(t, b, "a/1", "a/2", "a/3", "b")
		expectOnly(c, "a/3")
	})
}

func TestDeviceIsProvisionedAgainAfterARestart(t *testing.T) {
	hash, err := password.Make(password.Argon2id, []byte("pw"))
	require.NoError(t, err)
	for _, keep := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			users := newRuleFile(t, "old:"+hash+"\nnew:"+hash,
				func(path string) file.Config { return file.Config{MosquittoPasswords: path} })
			var log logLines
			opts := []shoal.Option{
				shoal.WithAuthenticator(users), shoal.WithStorage(memory.New()),
				shoal.WithLogger(log.logger()),
			}
			if keep {
				opts = append(opts, shoal.WithSessionsOfDeletedUsers())
			}
			b := startWith(t, opts...)
			login := func(user string) *packets.ConnAck {
				p := persistent("device", false)
				p.UserName = packets.Some(user)
				p.Password = []byte("pw")
				return dial(t, b, packets.V5).TryConnect(p)
			}
			require.Equal(t, packets.Success, login("old").ReasonCode)
			require.Equal(t, packets.NotAuthorized, login("new").ReasonCode)
			stop(t, b)
			require.Len(t, log.with(`the user \"old\"`), 1)

			users.change(t, "new:"+hash)
			b = startWith(t, opts...)
			ack := login("new")
			require.Equal(t, keep, ack.ReasonCode.IsError())
			require.False(t, ack.SessionPresent)
		})
	}
}
