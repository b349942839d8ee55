//go:build integration

package processtest

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testcache"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/packets"
)

// mosquittoFiles writes the users, rules and certificates of a mosquitto. server.crt is also the
// certificate of the user ann.
func mosquittoFiles(t *testing.T, dir string) {
	t.Helper()
	hash, err := password.Make(password.Mosquitto, []byte("pw"))
	require.NoError(t, err)
	for name, content := range map[string]string{
		"passwd": fmt.Sprintf("ann:%s\nben:%[1]s\n", hash),
		"acl":    "user ann\ntopic #\n\nuser ben\ntopic read plant/#\ntopic read down/#\n",

		"users.d/users.conf": "password_file /etc/mosquitto/passwd\n",
		"conf.d/README":      "",
		"authorities/README": "",
	} {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}
	cmd := exec.CommandContext(t.Context(), testservers.Tool(t, "openssl"), strings.Fields(
		"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ann "+
			"-keyout server.key -out server.crt")...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	for _, name := range []string{"ca.crt", "authorities/0123abcd.0"} {
		require.NoError(t, os.Link(filepath.Join(dir, "server.crt"), filepath.Join(dir, name)))
	}
}

// The configurations in testdata/mosquitto, most of which are modelled on those of public projects,
// become the files beside them, which pass -check, or are refused with those texts. UPDATE=1 writes
// the files anew.
func TestConfigurationsOfMosquitto(t *testing.T) {
	longtest.Only(t, "it starts two programs for each configuration")
	t.Parallel()
	root := t.TempDir()
	mosquittoFiles(t, root+"/etc/mosquitto")
	mosquittoFiles(t, root+"/mosquitto/config")
	testcache.DependOn(t, "testdata/mosquitto")
	samples, err := filepath.Abs("testdata/mosquitto") // the programs run in a directory of their own
	require.NoError(t, err)
	paths, err := filepath.Glob(filepath.Join(samples, "*.conf"))
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(paths), 15)
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			dir := filepath.Join(root, "new")
			require.NoError(t, os.RemoveAll(dir))
			status, _, got := shoalctl.Output(t, "", "from-mosquitto", path, dir, "--root", root)
			if status == 0 {
				conf := filepath.Join(dir, "shoal.yml")
				status, stdout, stderr := shoal.Output(t, "", "-conf", conf, "-check")
				require.Zero(t, status, stderr)
				require.Equal(t, "The configuration is valid.\n", stdout)
				content, err := os.ReadFile(conf)
				require.NoError(t, err)
				got = string(content)
			} else {
				require.NoFileExists(t, filepath.Join(dir, "shoal.yml"))
			}
			got = strings.NewReplacer(root, "", path, "mosquitto.conf").Replace(got)
			// Whether the unit hides the test's directory depends on the machine.
			got = regexp.MustCompile(`# - .* unit hides .*\n`).ReplaceAllString(got, "")
			expected := strings.TrimSuffix(path, "conf") + "txt"
			if os.Getenv("UPDATE") != "" {
				require.NoError(t, os.WriteFile(expected, []byte(got), 0o600))
			}
			want, err := os.ReadFile(expected)
			require.NoError(t, err)
			require.Equal(t, string(want), got)
		})
	}
}

// device is a client of MQTT 3.1.1 with a persistent session.
type device struct{ addr, id, user string }

func (d device) try(t *testing.T, secure *tls.Config) (*mqtttest.Client, *packets.ConnAck) {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(context.Background(), "tcp", d.addr)
	require.NoError(t, err)
	if secure != nil {
		conn = tls.Client(conn, secure)
	}
	c := newClient(t, conn, packets.V311)
	p := &packets.Connect{ClientID: d.id}
	if d.user != "" {
		p.UserName = packets.Some(d.user)
		p.Password = []byte("pw")
	}
	return c, c.TryConnect(p)
}

func (d device) connect(t *testing.T, present bool) *mqtttest.Client {
	t.Helper()
	c, ack := d.try(t, nil)
	require.Equal(t, packets.Success, ack.ReasonCode, d.id)
	require.Equal(t, present, ack.SessionPresent, d.id)
	return c
}

// convert runs from-mosquitto, and returns the arguments with which the server replaces mosquitto.
func convert(t *testing.T, old *testservers.Server, dir string, more ...string) []string {
	t.Helper()
	status, stdout, stderr := shoalctl.Output(t, "",
		append([]string{"from-mosquitto", old.Conf(), dir, "--json"}, more...)...)
	require.Zero(t, status, stderr)
	var result struct{ File string }
	require.NoError(t, json.Unmarshal([]byte(stdout), &result))
	require.NotContains(t, stdout, "lacks")
	return []string{
		"-conf", result.File, "-http", fmt.Sprint("127.0.0.1:", programtest.FreePorts(t, 1)[0]),
	}
}

// A mosquitto with users, rules, a bridge, retained messages and a queued session is stopped,
// converted and replaced, and its clients continue.
func TestMosquittoIsReplaced(t *testing.T) {
	t.Parallel()
	for name, isNode := range longtest.Cases(t, map[string]bool{"single": false, "node": true},
		"single") {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var more []string
			ports := programtest.FreePorts(t, 3)
			if isNode {
				more = []string{
					"-node-name", "c01", "-raft-bootstrap", "-gossip-port", strconv.Itoa(ports[0]),
					"-raft-port", strconv.Itoa(ports[1]), "-grpc-port", strconv.Itoa(ports[2]),
				}
			}
			replaceMosquitto(t, more)
		})
	}
}

func replaceMosquitto(t *testing.T, more []string) {
	files, dir := t.TempDir(), t.TempDir()
	mosquittoFiles(t, files)
	hub := testservers.Mosquitto(t)
	centre := device{hub.Addr(), "centre", ""}
	c := centre.connect(t, false)
	c.Subscribe(1, "site/plant/#")
	require.NoError(t, os.WriteFile(files+"/conf.d/hub.conf", []byte("connection hub\n"+
		"address "+hub.Addr()+"\ntopic down/# in 1\ntopic plant/# out 1 \"\" site/\n"), 0o600))
	old := testservers.Mosquitto(t, "allow_anonymous false", "password_file "+files+"/passwd",
		"acl_file "+files+"/acl", "include_dir "+files+"/conf.d")
	sensor, display := device{old.Addr(), "sensor", "ann"}, device{old.Addr(), "display", "ben"}
	ann, ben := sensor.connect(t, false), display.connect(t, false)
	ben.Subscribe(1, "#")
	ben.Disconnect()
	retained := &packets.Publish{TopicName: "plant/mode", QoS: 1, Retain: true, Payload: []byte("on")}
	ann.PublishWith(retained)
	c.ExpectPublish("site/plant/mode", "on") // so the bridge has subscribed
	c.Disconnect()
	hub.Stop()
	ann.Publish(1, "plant/1", "while the hub is away")
	ann.Publish(1, "private", "not for ben")
	old.Stop()
	hub.Start()
	c = centre.connect(t, true)
	c.Publish(1, "down/1", "during the move")

	args := append(convert(t, old, dir), more...)
	p := shoal.Start(t, args...)
	p.Await(t, started)
	// A bridge sends the retained messages again when it subscribes, as that of mosquitto does.
	atHub := func() string {
		for {
			if m := mqtttest.Expect[*packets.Publish](c); m.TopicName != "site/plant/mode" {
				return m.TopicName + " " + string(m.Payload)
			}
		}
	}
	require.Equal(t, "site/plant/1 while the hub is away", atHub())
	for _, stranger := range []device{{old.Addr(), "x", ""}, {old.Addr(), "display", "ann"}} {
		_, ack := stranger.try(t, nil)
		require.NotEqual(t, packets.Success, ack.ReasonCode)
	}
	ann = sensor.connect(t, true)
	ann.Publish(1, "private", "still not for ben")
	ben = display.connect(t, true)
	ben.ExpectPublish("plant/mode", "on")
	ben.ExpectPublish("plant/1", "while the hub is away")
	ben.ExpectPublish("down/1", "during the move")
	ben.Publish(1, "plant/2", "ben may only read")
	ann.Publish(1, "plant/2", "afterwards")
	ben.ExpectPublish("plant/2", "afterwards")
	require.Equal(t, "site/plant/2 afterwards", atHub())
	ben.Subscribe(1, "plant/mode")
	require.True(t, ben.ExpectPublish("plant/mode", "on").Retain)
	ben.Disconnect()

	// The backup is restored only once, and a later one does not go unnoticed.
	p.Interrupt(t)
	p = shoal.Start(t, args...)
	p.Await(t, started)
	display.connect(t, true).ExpectQuiet()
	p.Interrupt(t)
	status, _, stderr := shoalctl.Output(t, "", "from-mosquitto", old.Conf(), dir)
	require.Equal(t, 2, status, stderr)
	convert(t, old, dir, "--force")
	p = shoal.Start(t, args...)
	require.Equal(t, 1, p.Exit(t))
	p.Await(t, "the broker has other data")
}

// Sessions come along for listeners with different users, certificates and a mount point.
func TestListenersOfMosquittoAreReplaced(t *testing.T) {
	t.Parallel()
	files := t.TempDir()
	ports := programtest.FreePorts(t, 2)
	mosquittoFiles(t, files)
	old := testservers.Mosquitto(t, "acl_file "+files+"/acl",
		fmt.Sprint("listener ", ports[0], " 127.0.0.1"), "mount_point plant/",
		fmt.Sprint("listener ", ports[1], " localhost"), "socket_domain ipv4",
		"certfile "+files+"/server.crt", "keyfile "+files+"/server.key", "cafile "+files+"/ca.crt",
		"require_certificate true", "use_identity_as_username true")
	pair, err := tls.LoadX509KeyPair(files+"/server.crt", files+"/server.key")
	require.NoError(t, err)
	secure := &tls.Config{Certificates: []tls.Certificate{pair}, InsecureSkipVerify: true}
	mounted := device{fmt.Sprint("127.0.0.1:", ports[0]), "mounted", "ben"}
	certified := device{fmt.Sprint("127.0.0.1:", ports[1]), "certified", ""}
	nameless := device{old.Addr(), "nameless", ""}
	ben := mounted.connect(t, false)
	ben.Subscribe(1, "#")
	ben.Disconnect()
	ann, _ := certified.try(t, secure)
	ann.Publish(1, "plant/1", "before")
	nameless.connect(t, false).Subscribe(1, "#")
	old.Stop()

	shoal.Start(t, convert(t, old, t.TempDir())...).Await(t, started)
	ann, ack := certified.try(t, secure)
	require.True(t, ack.SessionPresent)
	ann.Publish(1, "plant/2", "after")
	ben = mounted.connect(t, true)
	ben.ExpectPublish("1", "before")
	ben.ExpectPublish("2", "after")
	nameless.connect(t, true).ExpectQuiet() // the rules allow it nothing
}

// The users of dynamic security come along with their sessions, on a port with a listener for each
// family of addresses.
func TestDynamicSecurityIsReplaced(t *testing.T) {
	t.Parallel()
	plugins, _ := filepath.Glob("/usr/lib/*/mosquitto_dynamic_security.so")
	probe, err := new(net.ListenConfig).Listen(t.Context(), "tcp6", "[::1]:0")
	if err != nil || probe.Close() != nil || len(plugins) == 0 {
		t.Skip("it needs IPv6, and mosquitto's plugin for dynamic security")
	}
	path := filepath.Join(t.TempDir(), "d.json")
	port := programtest.FreePorts(t, 1)[0]
	require.NoError(t, os.WriteFile(path, []byte(`{"clients": [{"username": "ann", "iterations": 101,
		"password": "vFbTB7Kf+gJLaly5vZjJVEn8l0QbC4MOGo84CxUMylg93aIeQWQJMp9tQfk5VldCj2oBULOWKYvvn1FCLgTk5g==",
		"salt": "MDEyMzQ1Njc4OWFi"}], "defaultACLAccess":
		{"publishClientSend": true, "publishClientReceive": true, "subscribe": true}}`), 0o600))
	old := testservers.Mosquitto(t, "allow_anonymous false", "plugin "+plugins[0],
		"plugin_opt_config_file "+path,
		fmt.Sprint("listener ", port, " localhost"), "socket_domain ipv4",
		fmt.Sprint("listener ", port, " ::1"), "socket_domain ipv6")
	sensor := device{fmt.Sprint("127.0.0.1:", port), "sensor", "ann"}
	display := device{fmt.Sprint("[::1]:", port), "display", "ann"}
	c := display.connect(t, false)
	c.Subscribe(1, "#")
	c.Disconnect()
	sensor.connect(t, false).Publish(1, "a", "before")
	old.Stop()

	shoal.Start(t, convert(t, old, t.TempDir())...).Await(t, started)
	display.connect(t, true).ExpectPublish("a", "before")
	sensor.connect(t, true)
	_, ack := device{sensor.addr, "nameless", ""}.try(t, nil)
	require.NotEqual(t, packets.Success, ack.ReasonCode)
}
