//go:build integration

package redis_test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/storage/redis"
)

// The commands are those that Azure Cache for Redis, ElastiCache or Memorystore remove, and the
// policy is their default.
func TestContractOnARentedServer(t *testing.T) {
	longtest.Only(t, "the whole contract with another kind of server")
	t.Parallel()
	args := []string{"--maxmemory-policy", "volatile-lru", "--appendonly", "no"}
	for _, command := range strings.Fields("ACL BGREWRITEAOF BGSAVE CLIENT CLUSTER COMMAND CONFIG " +
		"DEBUG LASTSAVE MIGRATE MONITOR OBJECT REPLICAOF SAVE SHUTDOWN SLAVEOF") {
		args = append(args, "--rename-command", command, "")
	}
	server := testservers.Redis(t, args...)
	contract(t, "redis://"+server.Addr())
	require.Contains(t, server.RedisInfo("keyspace"), ",expires=0,")
}

func TestWarningsFollowThePolicy(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t)
	must(t, server, restricted...)
	store := openStore(t, "redis://app:pw@"+server.Addr())
	accepting := openStore(t, "redis://app:pw@"+server.Addr(), redis.WithEviction())
	await := func(text string) {
		require.Eventually(t, func() bool { return strings.Contains(fmt.Sprint(store.Warnings()), text) },
			timelimit.Of(20*time.Second), 50*time.Millisecond, text)
		require.Empty(t, accepting.Warnings())
	}
	await("give the user +info")

	must(t, server, "ACL", "SETUSER", "app", "+info")
	must(t, server, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
	await("is allkeys-lru")
	require.Subset(t, store.Advice(), store.Warnings(), "the log has them too")
	require.ErrorIs(t, openError(t, "redis://app:pw@"+server.Addr()), redis.ErrEvicts)

	must(t, server, "CONFIG", "SET", "maxmemory-policy", "volatile-lru")
	await("[]")
}

func openError(t *testing.T, url string, opts ...redis.Option) error {
	t.Helper()
	store := redis.Open(url, opts...)
	err := store.Open(t.Context())
	require.NoError(t, store.Close())
	return err
}

// editedConn lets a function replace what is sent. It closes the connection if that returns nil.
type editedConn struct {
	net.Conn
	edit func([]byte) []byte
}

func (c editedConn) Write(b []byte) (int, error) {
	edited := c.edit(b)
	if edited == nil {
		return 0, errors.Join(io.EOF, c.Close())
	}
	_, err := c.Conn.Write(edited)
	return len(b), err
}

func withEdit(edit func([]byte) []byte) redis.Option {
	return redis.WithClientOption(func(o *rueidis.ClientOption) {
		o.DialFn = func(addr string, _ *net.Dialer, _ *tls.Config) (net.Conn, error) {
			c, err := net.Dial("tcp", addr)
			return editedConn{c, edit}, err
		}
	})
}

// These servers are imitated: Redis gets other commands than were sent, or none.
func TestUnsupportedServersAreRefused(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t)
	url := "redis://" + server.Addr()
	bulk := func(text string) []byte { return fmt.Appendf(nil, "$%d\r\n%s\r\n", len(text), text) }
	isLong := func(b []byte) bool { return bytes.Count(b, []byte("\r\n$")) > 3999 }

	t.Run("no scripts", func(t *testing.T) {
		must(t, server, "ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", "-@scripting")
		require.ErrorContains(t, openError(t, "redis://app:pw@"+server.Addr()), "+eval")
	})
	t.Run("no undeclared keys", func(t *testing.T) {
		err := openError(t, url, withEdit(func(b []byte) []byte {
			return bytes.ReplaceAll(b, bulk("return redis.call('EXISTS', ARGV[1])"),
				bulk("return redis.error_reply('script tried accessing undeclared key')"))
		}))
		require.ErrorContains(t, err, "allow-undeclared-keys")
	})
	t.Run("an error for many arguments", func(t *testing.T) {
		err := openError(t, url, withEdit(func(b []byte) []byte {
			if isLong(b) {
				return bytes.Replace(b, bulk("return 0"), bulk("return redis.error_reply('too many')"), 1)
			}
			return b
		}))
		require.ErrorContains(t, err, "Serverless")
		require.ErrorContains(t, err, "too many")
	})
	t.Run("no answer for many arguments", func(t *testing.T) {
		err := openError(t, url, withEdit(func(b []byte) []byte {
			if isLong(b) {
				return nil
			}
			return b
		}))
		require.ErrorContains(t, err, "Serverless")
		require.NotErrorIs(t, err, io.EOF, "a node would wait for the server")
	})
	t.Run("one lost connection is no refusal", func(t *testing.T) {
		var lost atomic.Bool
		require.NoError(t, openError(t, url, withEdit(func(b []byte) []byte {
			if isLong(b) && !lost.Swap(true) {
				return nil
			}
			return b
		})))
		require.True(t, lost.Load())
	})
}
