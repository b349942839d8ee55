//go:build integration

package processtest

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// leaveMessage leaves a session with one message on the broker at a port.
func leaveMessage(t *testing.T, port int) {
	t.Helper()
	sub := programtest.Connect(t, port, "keeper", true)
	sub.Subscribe(1, "kept")
	sub.Disconnect()
	programtest.Connect(t, port, "sender", false).Publish(1, "kept", "x")
}

// findMessage expects the message of leaveMessage, and leaves another one.
func findMessage(t *testing.T, port int) {
	t.Helper()
	sub := programtest.Connect(t, port, "keeper", true)
	sub.ExpectPublish("kept", "x")
	sub.ExpectQuiet()
	sub.Disconnect()
	programtest.Connect(t, port, "sender", false).Publish(1, "kept", "x")
}

// refused expects a program to end with a text, without having served clients.
func refused(t *testing.T, p *programtest.Process, text string) {
	t.Helper()
	p.Await(t, text)
	require.Equal(t, 1, p.Exit(t))
	require.NotContains(t, fmt.Sprint(p.Lines()), started)
}

// rename gives a member another name, and returns the former one.
func (m *member) rename(name string) (former string) {
	former = m.name
	m.name = name
	m.args[slices.Index(m.args, "-node-name")+1] = name
	return former
}

func TestRenamedNodeCreatesNoCluster(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"raft-bootstrap", "raft-expect", "raft-dir"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			members := newMembers(t, 1, "-data-dir", dir)
			if way == "raft-expect" {
				beginTogether(members)
			}
			m := members[0]
			startAs := func(name string) {
				m.rename(name)
				if way == "raft-dir" {
					m.args = append(m.args, "-raft-dir", filepath.Join(dir, "logs", name, "log"))
				}
				m.start(t)
			}
			startAs("old")
			m.Await(t, started)
			leaveMessage(t, m.tcp)
			m.Interrupt(t)

			startAs("new")
			refused(t, m.Process, "-node-name old")

			startAs("old")
			m.Await(t, started)
			findMessage(t, m.tcp)
		})
	}
}

// A node that never had a cluster has left no data.
func TestNodeWithoutDataHindersNobody(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 2, "-data-dir", t.TempDir())
	members[1].start(t)
	members[1].Await(t, "waiting for the cluster")
	members[0].start(t)
	for _, m := range members {
		m.Await(t, started)
	}
}

func TestRenamedNodeJoinsItsCluster(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 3, "-data-dir", t.TempDir())
	beginTogether(members)
	startAll(t, members)
	leaveMessage(t, members[0].tcp)
	members[2].Interrupt(t)
	members[2].rename("new")
	startAll(t, members[2:])
	findMessage(t, members[2].tcp)
}

// The node that would create the cluster has no data, but the other founder has some.
func TestRenamedNodeHelpsToCreateNoCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	old := newMembers(t, 1, "-data-dir", dir)
	old[0].rename("old")
	startAll(t, old)
	old[0].Interrupt(t)

	members := newMembers(t, 2)
	beginTogether(members)
	members[1].args = append(members[1].args, "-data-dir", dir)
	for _, m := range members {
		m.start(t)
	}
	refused(t, members[1].Process, "-node-name old")
	require.NotContains(t, fmt.Sprint(members[0].Lines()), "cluster created")
}

func TestRenamedNodeGoesOnWithRedis(t *testing.T) {
	t.Parallel()
	url := "redis://" + testservers.Redis(t).Addr()
	members := newMembers(t, 1, "-data-dir", t.TempDir(), "-storage", url)
	startAll(t, members)
	leaveMessage(t, members[0].tcp)
	members[0].Interrupt(t)
	members[0].rename("new")
	startAll(t, members)
	findMessage(t, members[0].tcp)
}

func TestNothingStartsEmptyBesideAStore(t *testing.T) {
	longtest.Only(t, "it starts many processes")
	t.Parallel()
	for name, flags := range map[string]func(t *testing.T) []string{
		"badger": func(*testing.T) []string { return []string{"-storage", "badger"} },
		"another path": func(t *testing.T) []string {
			return []string{"-storage-path", filepath.Join(t.TempDir(), "other")}
		},
		"Redis": func(t *testing.T) []string {
			return []string{"-storage", "redis://" + testservers.Redis(t).Addr()}
		},
		"a cluster": func(t *testing.T) []string {
			m := newMembers(t, 1)[0]
			return []string{
				"-node-name", m.name, "-raft-bootstrap", "-gossip-port", m.flag("-gossip-port"),
				"-raft-port", m.flag("-raft-port"), "-grpc-port", m.flag("-grpc-port"),
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := start(t)
			s.Await(t, started)
			leaveMessage(t, s.tcp)
			s.Interrupt(t)

			store := filepath.Join(s.dir, "mqtt.db")
			changed := flags(t)
			for range 2 { // a refused start leaves nothing that lets the next one pass
				s.startAgain(changed...)
				refused(t, s.Process, "-restore "+store)
			}
			s.startAgain(append(changed, "-restore", store)...)
			s.Await(t, started)
			s.Interrupt(t)
			s.startAgain(changed...)
			s.Await(t, started)
			findMessage(t, s.tcp)
		})
	}
}

func TestBrokerDoesNotStartEmptyBesideANode(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	members := newMembers(t, 1, "-data-dir", dir)
	startAll(t, members)
	members[0].Interrupt(t)
	const text = "that the node c01 of a cluster has left"
	refused(t, start(t, "-data-dir", dir).Process, text)
	status, _, said := shoal.Output(t, "", "-data-dir", dir, "-check")
	require.Equal(t, 1, status)
	require.Contains(t, said, text)

	require.NoError(t, os.Rename(filepath.Join(dir, "c01"), filepath.Join(t.TempDir(), "c01")))
	start(t, "-data-dir", dir).Await(t, started)
}

// The commands are those of comqtt's README, with free ports.
func TestNodesKeepTheirDataWithoutAFlag(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	members := newMembers(t, 3)
	for round := range 2 {
		for _, m := range members {
			m.Process = shoal.StartIn(t, dir, nil, m.args...)
		}
		for _, m := range members {
			m.Await(t, started)
		}
		if round == 0 {
			leaveMessage(t, members[1].tcp)
		} else {
			findMessage(t, members[2].tcp)
		}
		for _, m := range members {
			m.Signal(t, syscall.SIGINT)
		}
		for _, m := range members {
			m.Exit(t)
		}
	}
}

// runIn runs a broker in a working directory for as long as use takes.
func runIn(t *testing.T, dir string, use func(t *testing.T, port int), args ...string) {
	t.Helper()
	port := programtest.FreePorts(t, 1)[0]
	p := shoal.StartIn(t, dir, nil,
		append(args, "-tcp", fmt.Sprint("127.0.0.1:", port), "-ws", "", "-http", "")...)
	p.Await(t, started)
	use(t, port)
	p.Interrupt(t)
}

func TestBrokerKeepsItsDataUnlessInMemory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	runIn(t, dir, leaveMessage, "-storage", "memory")
	require.NoDirExists(t, filepath.Join(dir, "data"))
	runIn(t, dir, leaveMessage)
	runIn(t, dir, findMessage)
}

func TestPlacesInAFileAreFoundFromEverywhere(t *testing.T) {
	longtest.Only(t, "it starts many processes")
	t.Parallel()
	for name, place := range map[string]struct{ key, path string }{
		"default":      {"", "data"},
		"data-dir":     {"data-dir: var/mine", "var/mine"},
		"storage-path": {"storage-path: mine.db", "mine.db"},
		"raft-dir":     {"cluster: {raft-dir: data/c01}", "data/c01"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var flags []string
			if name == "raft-dir" {
				flags = newMembers(t, 1)[0].args
			}
			withFile := func(dir string) []string {
				file := filepath.Join(dir, "shoal.yml")
				require.NoError(t, os.WriteFile(file, []byte("presence: false\n"+place.key), 0o600))
				return slices.Concat(flags, []string{"-conf", file})
			}
			first, elsewhere := t.TempDir(), t.TempDir()
			runIn(t, elsewhere, leaveMessage, withFile(first)...)
			runIn(t, t.TempDir(), findMessage, withFile(first)...)
			require.DirExists(t, filepath.Join(first, place.path))
			require.NoDirExists(t, filepath.Join(elsewhere, "data"))

			// For a file in another directory, the data is where release 0.9 has left it.
			second := t.TempDir()
			for _, dir := range []string{first, t.TempDir(), first} {
				runIn(t, dir, findMessage, withFile(second)...)
			}

			third := t.TempDir()
			runIn(t, t.TempDir(), leaveMessage, withFile(third)...)
			p := shoal.StartIn(t, first, nil, withFile(third)...)
			p.Await(t, "have data; write the whole path")
			require.Equal(t, 2, p.Exit(t))
		})
	}
}

// The package and the image set the variable, and the directory of their file is read-only.
func TestRelativeStoreIsInAnAbsoluteDataDir(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	runIn(t, t.TempDir(), leaveMessage, "-data-dir", dir,
		"-conf", write(t, "shoal.yml", "storage-path: comqtt.db"))
	require.DirExists(t, filepath.Join(dir, "comqtt.db"))
}

// The first broker stands still for so long that the second one takes the store.
func TestBrokerEndsWhenAnotherHasItsRedis(t *testing.T) {
	t.Parallel()
	url := "redis://" + testservers.Redis(t).Addr()
	first := start(t, "-storage", url)
	first.Await(t, started)
	leaveMessage(t, first.tcp)
	second := start(t, "-storage", url)
	second.Await(t, "another broker or cluster is using the store")
	first.Signal(t, syscall.SIGSTOP)
	second.Await(t, started)
	first.Signal(t, syscall.SIGCONT)
	first.Await(t, "another broker or cluster has taken the store")
	require.Equal(t, 1, first.Exit(t))
	findMessage(t, second.tcp)
}
