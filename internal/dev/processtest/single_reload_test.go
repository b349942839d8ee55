//go:build integration

package processtest

import (
	"crypto/tls"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// hangUp sends SIGHUP and returns the log message about the reload.
func hangUp(t *testing.T, p *programtest.Process, times int) string {
	t.Helper()
	p.Signal(t, syscall.SIGHUP)
	var said []string
	require.Eventually(t, func() bool {
		said = nil
		for _, line := range p.Lines() {
			if strings.Contains(line, " reloaded applied=") {
				said = append(said, line)
			}
		}
		return len(said) == times
	}, timelimit.Of(30*time.Second), 20*time.Millisecond)
	return said[times-1]
}

// SIGHUP changes listeners and limits without disconnecting clients. The log names settings that
// need a restart.
func TestReloadWithoutDisconnecting(t *testing.T) {
	t.Parallel()
	p := programtest.FreePorts(t, 5)
	dir := t.TempDir()
	cert, key := certificate(t, dir, "one")
	conf := filepath.Join(dir, "shoal.yml")
	settings := func(text string, args ...any) {
		writeAt(t, conf, "storage-way: 0\n"+fmt.Sprintf(text, args...))
	}
	settings("mqtt: {tcp: '127.0.0.1:%d', ws: '', http: ''}\n"+
		"listeners: [{address: 'tcp://127.0.0.1:%d'}]\n", p[0], p[1])
	program := shoal.Start(t, "-conf", conf)
	program.Await(t, started)
	first := programtest.Connect(t, p[0], "first", false)
	second := programtest.Connect(t, p[1], "second", false)

	settings("mqtt: {tcp: '127.0.0.1:%d', ws: ':%d', http: ''}\n"+
		"listeners: [{address: 'tls://127.0.0.1:%d', tls: {server-cert: %s, server-key: %s}}]\n"+
		"limits: {subscriptions: 1, connections: 4}\ndurability: fsync\n",
		p[2], p[3], p[4], cert, key)
	said := hangUp(t, program, 1)
	for _, key := range []string{
		"mqtt.tcp", "mqtt.ws", "listeners[0]", "limits.subscriptions", "limits.connections",
		"needs_restart=[durability]",
	} {
		require.Contains(t, said, key)
	}
	for _, port := range p[:2] {
		_, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
		require.Error(t, err, "the old listener is there")
	}
	third := programtest.Connect(t, p[2], "third", false)
	require.True(t, third.MaySubscribe("a"))
	require.False(t, third.MaySubscribe("b"), "the new limit does not hold")
	fourth := programtest.ConnectURL(t, fmt.Sprintf("ws://127.0.0.1:%d/mqtt", p[3]), "fourth", false)
	require.Error(t, connectAs(t, p[2], "fifth", ""), "the new limit does not hold")
	for _, c := range []*mqtttest.Client{first, second, fourth} {
		c.Publish(1, "a", "still here")
		third.ExpectPublish("a", "still here")
	}
	c, err := tls.Dial("tcp", fmt.Sprint("127.0.0.1:", p[4]), &tls.Config{InsecureSkipVerify: true})
	require.NoError(t, err)
	require.Equal(t, "one", c.ConnectionState().PeerCertificates[0].Subject.CommonName)
	require.NoError(t, c.Close())

	said = hangUp(t, program, 2)
	require.Contains(t, said, "applied=[] needs_restart=[durability]", "nothing is new")
	program.Interrupt(t)
}

// If the address of a new listener is in use, this is logged, and the other listeners continue to
// work.
func TestReloadWithAPortThatIsTaken(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = taken.Close() }()
	port := programtest.FreePorts(t, 1)[0]
	settings := fmt.Sprintf("storage-way: 0\nmqtt: {tcp: ':%d', ws: '', http: ''}\n", port)
	conf := writeAt(t, filepath.Join(t.TempDir(), "shoal.yml"), settings)
	program := shoal.Start(t, "-conf", conf)
	program.Await(t, started)
	writeAt(t, conf, settings+"listeners: [{address: 'tcp://"+taken.Addr().String()+"'}]\n")
	require.Contains(t, hangUp(t, program, 1), "applied=[]")
	program.Await(t, "cannot open a listener given_by=listeners[0]")
	programtest.Connect(t, port, "c", false).Close()
	program.Interrupt(t)
}
