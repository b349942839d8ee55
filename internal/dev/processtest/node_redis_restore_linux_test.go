//go:build integration

package processtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// The blocks of commands under "Restore a copy of Redis" in docs/redis.md.
const (
	takeCopy = iota
	putCopyInPlace
	putLogAside
	keepLog
	restoreBlocks // how many there are
)

// redisRestore is three named nodes with Redis, and an operator who follows the manual.
type redisRestore struct {
	t       *testing.T
	blocks  []string
	dir     string // the operator's, with the directories of Redis and of the nodes
	redis   *testservers.Server
	members []*member
}

const wantedMessages = 20

// newRedisRestore takes a copy of Redis, deletes a session and a retained message, and follows the
// manual until Redis runs with the copy. The nodes are stopped.
func newRedisRestore(t *testing.T, start func(testing.TB, ...string) *testservers.Server, args ...string,
) *redisRestore {
	t.Helper()
	page, err := os.ReadFile("../../../docs/redis.md")
	require.NoError(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Restore a copy of Redis\n")
	section, _, _ = strings.Cut(section, "\n## ")
	r := &redisRestore{t: t, dir: t.TempDir()}
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1) {
		r.blocks = append(r.blocks, block[1])
	}
	require.Len(t, r.blocks, restoreBlocks)

	require.NoError(t, os.Mkdir(filepath.Join(r.dir, "redis"), 0o700))
	r.redis = start(t, append(args, "--dir", filepath.Join(r.dir, "redis"), "--repl-diskless-sync-delay", "0")...)
	r.members = newMembers(t, 3, "-data-dir", filepath.Join(r.dir, "shoal"),
		"-storage", "redis://"+r.redis.Addr(), "-cluster-name", "production")
	beginTogether(r.members)
	startAll(t, r.members)
	sub := programtest.Connect(t, r.members[0].tcp, "sub", true)
	sub.Subscribe(1, "t")
	sub.Disconnect()
	pub := programtest.Connect(t, r.members[1].tcp, "pub", false)
	for i := range wantedMessages {
		require.False(t, pub.Publish(1, "t", strconv.Itoa(i)).IsError())
	}
	require.False(t, pub.PublishRetained(1, "r", "wanted").IsError())

	r.follow(takeCopy, "")
	programtest.Connect(t, r.members[2].tcp, "sub", false).Disconnect()
	require.False(t, pub.PublishRetained(1, "r", "later").IsError())
	pub.Disconnect()
	r.stopNodes()
	r.redis.Stop()
	r.follow(putCopyInPlace, "")
	r.redis.Start()
	return r
}

// follow runs a block of the manual. It changes only the paths, the name of the node and the port.
func (r *redisRestore) follow(block int, node string) {
	r.t.Helper()
	script := strings.NewReplacer(
		"/var/lib/", r.dir+"/", "c01", node, "redis-cli", fmt.Sprint("redis-cli -p ", r.redis.Port()),
	).Replace(r.blocks[block])
	cmd := exec.CommandContext(r.t.Context(), "sh", "-ec", script)
	cmd.Dir = r.dir
	out, err := cmd.CombinedOutput()
	require.NoError(r.t, err, "%s\n%s", script, out)
}

func (r *redisRestore) stopNodes() {
	for _, m := range r.members {
		m.Signal(r.t, syscall.SIGTERM)
	}
	for _, m := range r.members {
		require.LessOrEqual(r.t, m.Exit(r.t), 1, m.name) // the last one may have lost its majority
	}
}

// startWithTheLogs leaves out a step of the manual.
func (r *redisRestore) startWithTheLogs() {
	for _, m := range r.members {
		m.start(r.t)
	}
	for _, m := range r.members {
		m.Await(r.t, "the store is older than the replicated log")
	}
}

// finish follows the last steps of the manual, and expects the data of the copy. It returns the
// subscriber's Session Present.
func (r *redisRestore) finish() (sessionPresent bool) {
	t := r.t
	for _, m := range r.members {
		r.follow(putLogAside, m.name)
	}
	startAll(t, r.members)
	sub := programtest.Connect(t, r.members[1].tcp, "sub", true)
	for i := range wantedMessages {
		sub.ExpectPublish("t", strconv.Itoa(i))
	}
	sub.Subscribe(1, "r")
	sub.ExpectPublish("r", "wanted")
	return sub.Ack.SessionPresent
}

func TestRestoreOfRedisByTheManual(t *testing.T) {
	longtest.Only(t, "it starts many processes")
	t.Parallel()
	for name, test := range longtest.Cases(t, map[string]func(*testing.T){
		"each step": func(t *testing.T) {
			require.True(t, newRedisRestore(t, testservers.Redis).finish())
		},
		"only snapshots": func(t *testing.T) { // the client learns that something may be missing
			require.False(t, newRedisRestore(t, testservers.Redis, "--appendonly", "no").finish())
		},
		"Valkey": func(t *testing.T) {
			require.True(t, newRedisRestore(t, testservers.Valkey).finish())
		},
		"the logs are put aside late": func(t *testing.T) {
			r := newRedisRestore(t, testservers.Redis)
			r.startWithTheLogs()
			r.stopNodes()
			require.True(t, r.finish())
		},
		"the logs are kept": func(t *testing.T) {
			r := newRedisRestore(t, testservers.Redis)
			r.startWithTheLogs()
			r.follow(keepLog, "")
			for _, m := range r.members {
				m.Await(t, started)
			}
			sub := programtest.Connect(t, r.members[1].tcp, "sub", true)
			require.False(t, sub.Ack.SessionPresent)
			sub.Subscribe(1, "r")
			sub.ExpectPublish("r", "later")
		},
	}, "the logs are put aside late", "the logs are kept") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}
