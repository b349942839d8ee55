//go:build integration

package processtest

import (
	"encoding/csv"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

// builtinConf returns a configuration with built-in users, whose source has further keys.
func builtinConf(keys string) string {
	return "mqtt: {sources: [devices]}\nsources:\n  devices: {type: builtin, " + keys + "}\n"
}

// withFirstUsers returns the path of a configuration whose first users are first and second.
func withFirstUsers(t *testing.T) string {
	return write(t, "shoal.yml", builtinConf("first-users: "+
		write(t, "first.csv", "name,password,rules\nfirst,pw,allow both #\nsecond,pw,")))
}

// startNodes starts three nodes with a configuration.
func startNodes(t *testing.T, conf string) (nodes []*server, restart func()) {
	ports := programtest.FreePorts(t, 9)
	args := func(i int) []string {
		return []string{
			"-conf", conf, "-node-name", fmt.Sprint("c0", i+1), "-raft-expect", "3",
			"-members", fmt.Sprint("127.0.0.1:", ports[0]), "-gossip-port", strconv.Itoa(ports[3*i]),
			"-raft-port", strconv.Itoa(ports[3*i+1]), "-grpc-port", strconv.Itoa(ports[3*i+2]),
		}
	}
	await := func() {
		for _, n := range nodes {
			n.Await(t, started)
		}
		nodes[0].eventually(0, "status")
	}
	for i := range 3 {
		nodes = append(nodes, start(t, args(i)...))
	}
	await()
	return nodes, func() {
		for i, n := range nodes {
			n.startAgain(args(i)...)
		}
		await()
	}
}

// startAgain starts another process with the data and the ports of one that has ended.
func (s *server) startAgain(args ...string) {
	s.Process = shoal.Start(s.t, append([]string{
		"-data-dir", s.dir, "-tcp", fmt.Sprint("127.0.0.1:", s.tcp), "-ws", "", "-http", s.http,
	}, args...)...)
}

// tryLogin sends a CONNECT with a user, whose name is also the ClientID.
func (s *server) tryLogin(name, password string, change ...func(*packets.Connect),
) (*mqtttest.Client, packets.ReasonCode) {
	s.t.Helper()
	conn, err := new(net.Dialer).DialContext(s.t.Context(), "tcp", fmt.Sprint("127.0.0.1:", s.tcp))
	require.NoError(s.t, err)
	c := newClient(s.t, conn, packets.V5)
	p := &packets.Connect{ClientID: name, UserName: packets.Some(name), Password: []byte(password)}
	for _, fn := range change {
		fn(p)
	}
	return c, c.TryConnect(p).ReasonCode
}

func (s *server) login(name, password string, change ...func(*packets.Connect)) *mqtttest.Client {
	s.t.Helper()
	c, code := s.tryLogin(name, password, change...)
	require.Equal(s.t, packets.Success, code, name)
	return c
}

func (s *server) refuses(name, password string) {
	s.t.Helper()
	_, code := s.tryLogin(name, password)
	require.Equal(s.t, packets.BadUserNameOrPassword, code, name)
}

// addUser returns the password that shoalctl has written.
func (s *server) addUser(name string, flags ...string) string {
	s.t.Helper()
	password, _, _ := strings.Cut(s.ctl(0, append([]string{"users", "add", name}, flags...)...), "\n")
	return password
}

// spreadsheet returns the path of a file with n devices, as Excel saves it in Germany.
func spreadsheet(t *testing.T, n int) string {
	text := []byte("\ufeffName;Groups;attribute.site;Disabled\r\n")
	for i := range n {
		text = fmt.Appendf(text, "device-%05d;fleet;Köln;FALSCH\r\n", i)
	}
	return write(t, "devices.csv", string(text))
}

func readPasswords(t *testing.T, path string) [][]string {
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	rows, err := csv.NewReader(strings.NewReader(string(text))).ReadAll()
	require.NoError(t, err)
	return rows[1:]
}

// TestUsersWithShoalctl follows docs/access.md#built-in-users.
func TestUsersWithShoalctl(t *testing.T) {
	longtest.Only(t, "three processes, and a restart of all")
	t.Parallel()
	conf := withFirstUsers(t)
	nodes, restart := startNodes(t, conf)
	first := nodes[2].login("first", "pw")
	password := nodes[0].addUser("sensor", "--rule", "allow both plant/#")
	sensor := nodes[1].login("sensor", password)
	sensor.Subscribe(1, "plant/1/#", "plant/2/#")
	require.False(t, sensor.Publish(1, "plant/3/t", "").IsError())

	nodes[2].ctl(0, "users", "edit", "sensor", "--rule", "allow both plant/2/#")
	require.Equal(t, packets.NotAuthorized, sensor.Publish(1, "plant/3/t", ""))
	first.Publish(1, "plant/1/t", "hidden")
	first.Publish(1, "plant/2/t", "shown")
	require.Equal(t, "shown", string(sensor.Receive().Payload))
	require.Contains(t, nodes[0].ctl(6, "users", "check", "sensor", "publish", "plant/3/t"), "no rule")
	nodes[0].ctl(0, "users", "delete", "first", "--yes")
	first.ExpectDisconnect(packets.NotAuthorized)

	passwords := filepath.Join(t.TempDir(), "passwords.csv")
	importAll := []string{"users", "import", spreadsheet(t, 10_000), "--generate-passwords", passwords}
	require.Contains(t, nodes[0].ctl(1, importAll...), "\ndevices.csv:2: the user \"device-00000\"")
	nodes[1].ctl(0, "users", "groups", "set", "fleet", "--rule", "allow publish %{site}/%u")
	require.Contains(t, nodes[0].ctl(0, importAll...), "Created 10000,")
	requirePrivate(t, passwords)
	devices := readPasswords(t, passwords)
	before := nodes[1].ctl(0, "users", "export", "--hashes")
	require.Equal(t, 10_002, strings.Count(before, "password:"))

	for _, n := range nodes {
		n.Kill()
	}
	restart()
	backup := filepath.Join(t.TempDir(), "backup")
	nodes[2].ctl(0, "backup", backup)
	single, atStart := start(t, "-conf", conf), start(t, "-conf", conf, "-restore", backup)
	single.Await(t, started)
	atStart.Await(t, started)
	single.login("first", "pw").Disconnect()
	single.ctl(0, "restore", backup, "-y")
	require.Contains(t, single.ctl(2, "restore", backup), "also those that this broker has changed")
	for i, s := range append(nodes, single, atStart) {
		require.Equal(t, before, s.ctl(0, "users", "export", "--hashes"))
		s.refuses("first", "pw")
		s.login("sensor", password).Disconnect()
		d := devices[9999-i]
		require.False(t, s.login(d[0], d[1]).Publish(1, "Köln/"+d[0], "").IsError())
	}
}

func TestLimitsOfUsersWithShoalctl(t *testing.T) {
	longtest.Only(t, "it hashes many passwords")
	t.Parallel()
	nodes, restart := startNodes(t, withFirstUsers(t))
	as := func(id string) func(*packets.Connect) { return func(p *packets.Connect) { p.ClientID = id } }
	nodes[0].ctl(0, "users", "groups", "set", "few", "--connections", "2", "--queued-bytes", "1MiB")
	nodes[1].ctl(0, "users", "groups", "set", "few", "--rule", "allow both #")
	require.Contains(t, nodes[2].ctl(0, "users", "groups"), "connections=2 queued-bytes=1.0MiB")
	password := nodes[0].addUser("ann", "--groups", "few", "--networks", "192.0.2.0/24")
	nodes[1].refuses("ann", password)
	nodes[1].Await(t, "none of the networks of its user")
	for _, slip := range [][]string{{"--networks", ""}, {"--networks", "10.0.0.*"}, {"--connections", "0"}} {
		require.Contains(t, nodes[0].ctl(2, append([]string{"users", "edit", "ann"}, slip...)...), slip[0][2:])
	}
	nodes[0].ctl(0, "users", "edit", "ann", "--networks", "192.0.2.0/24,127.0.0.1")
	shown := nodes[2].ctl(0, "users", "show", "ann")
	require.Contains(t, shown, "networks=192.0.2.0/24,127.0.0.1/32")
	require.Contains(t, shown, "few: connections=2")

	for _, n := range nodes {
		n.Kill()
	}
	restart()
	a := nodes[0].login("ann", password, as("a"))
	nodes[1].login("ann", password, as("b"))
	_, code := nodes[2].tryLogin("ann", password, as("c"))
	require.Equal(t, packets.QuotaExceeded, code)
	nodes[2].ctl(0, "users", "groups", "set", "few", "--connections", "default")
	nodes[2].login("ann", password, as("c"))
	a.Subscribe(1, "still/here")
	require.Contains(t, nodes[2].ctl(0, "users", "edit", "ann", "--connections", "1", "--dry-run"), "3 would be disconnected")
	nodes[2].ctl(0, "users", "edit", "ann", "--connections", "1")
	a.ExpectDisconnect(packets.AdministrativeAction)
	nodes[2].Await(t, "limits={connections:1}")
}

func TestUsersOfASingleBroker(t *testing.T) {
	t.Parallel()
	conf := write(t, "shoal.yml", builtinConf(""))
	s := start(t, "-conf", conf)
	s.Await(t, started)
	s.refuses("ann", "pw")
	password := s.addUser("ann", "--rule", "allow both a/#", "--attribute", "site=7")
	ann := s.login("ann", password)

	// The reload replaces the source.
	require.NoError(t, os.WriteFile(conf, []byte(builtinConf("filter-on-delivery: true")), 0o600))
	s.Signal(t, syscall.SIGHUP)
	s.Await(t, "sources.devices")
	require.True(t, ann.MaySubscribe("#"))
	s.ctl(0, "users", "edit", "ann", "--remove-rule", "allow both a/#", "--add-rule",
		"allow both %{site}")
	require.Equal(t, packets.NotAuthorized, ann.Publish(1, "a/b", ""))
	require.Contains(t, s.ctl(0, "users", "check", "ann", "publish", "7"), "allow both %{site}")
	s.ctl(1, "users", "edit", "ann", "--superuser", "--if-version", "1")
	s.ctl(0, "users", "disable", "ann")
	ann.ExpectDisconnect(packets.NotAuthorized)
	s.ctl(0, "users", "enable", "ann")
	s.ctl(3, "users", "show", "bob")

	// A will is authorized after a crash, when there is no login.
	s.login("ann", password, func(p *packets.Connect) {
		p.Will = &packets.Will{TopicName: "7", Payload: []byte("gone"), Retain: true, QoS: 1}
		p.Properties.SessionExpiryInterval = packets.Some[uint32](60)
	})
	s.Kill()
	require.NotContains(t, strings.Join(s.Lines(), "\n"), password)
	s.startAgain("-conf", conf)
	s.Await(t, started)
	c := s.login("ann", password, func(p *packets.Connect) { p.ClientID = "other" })
	c.Subscribe(1, "7")
	c.ExpectPublish("7", "gone")
}

func TestUsersWithTheDashboard(t *testing.T) {
	longtest.Only(t, "a browser and three processes")
	t.Parallel()
	b := newBrowser(t)
	nodes, _ := startNodes(t, withFirstUsers(t))
	const markup = "<img src=x onerror=alert(1)>"
	nodes[1].addUser(markup, "--rule", `deny both "`+markup+`"`, "--superuser")
	b.do(chromedp.Navigate(strings.TrimSpace(nodes[0].ctl(0, "dashboard"))))
	b.open("Users")
	b.see("td a", markup)
	b.click("button", "Add a user")
	b.fill("name", "sensor")
	b.fill("rules", "allow both plant/#")
	b.click("dialog summary", "Networks and limits")
	b.fill("networks", "127.0.0.0/8, 2001:db8::/32")
	b.fill("queued_bytes", "2 MiB")
	b.shoot("users-add")
	b.click("dialog button[type=submit]", "Add")
	b.see("dialog", "shown only this once")
	b.shoot("users-password")
	password := run(b, chromedp.Evaluate[string](`document.querySelector("[name=generated]").value`))
	b.confirm("I have copied it")
	sensor := nodes[2].login("sensor", password)
	require.False(t, sensor.Publish(1, "plant/3/t", "").IsError())

	b.click("td a", "sensor")
	b.click(".heading button", "Edit")
	b.fill("rules", "allow both plant/#\rdeny publish plant/3/#")
	nodes[1].ctl(0, "users", "edit", "sensor", "--attribute", "site=7")
	b.click("dialog button[type=submit]", "Save")
	b.see("dialog .notice", "Somebody else has changed")
	b.click("dialog button", "Cancel")
	b.see(".facts", "site = 7")
	b.see(".facts", "Queued bytes: 2 MiB")
	b.see(".facts", "127.0.0.0/8, 2001:db8::/32")
	b.click(".heading button", "Edit")
	b.fill("rules", "allow both plant/#\rdeny publish plant/3/#")
	b.confirm("Save")
	require.Equal(t, packets.NotAuthorized, sensor.Publish(1, "plant/3/t", ""))
	b.see(".facts", "deny publish")
	b.fill("topic", "plant/3/t\r")
	b.see("main .banner.bad", "has the rule: deny publish plant/3/#")
	b.shoot("user")
	b.click(".heading button", "Disable")
	b.confirm("Disable")
	sensor.ExpectDisconnect(packets.NotAuthorized)

	importInThePage(b, nodes[1])
	b.fill("search", "sens")
	b.miss("td a", "device")
	b.click("td a", "sensor")
	b.click(".heading button", "Delete")
	b.confirm("Delete")
	nodes[2].refuses("sensor", password)
}

func importInThePage(b *browser, other *server) {
	// The files that the page lets the browser save.
	b.do(chromedp.Evaluate[chromedp.Void](`window.saved = []; URL.createObjectURL = (blob) => {
		blob.text().then((text) => saved.push(text)); return "blob:none"; };
		HTMLAnchorElement.prototype.click = () => {}; undefined`))
	sheet := spreadsheet(b.t, 10_000)
	upload := func() {
		b.open("Users")
		b.click(".heading button", "Import")
		b.do(chromedp.SetUploadFiles(chromedp.JSPath(element("dialog [name=file]", "")), []string{sheet}))
		b.click("dialog label", "Generate passwords")
		b.click("dialog button[type=submit]", "Import")
	}
	upload()
	b.see("dialog pre", `devices.csv:2: the user "device-00000": the group "fleet"`)
	b.shoot("users-import-mistakes")
	b.click("dialog button", "Close")
	b.open("User groups and policy")
	b.click("button", "Add a user group")
	b.fill("name", "fleet")
	b.fill("rules", "allow publish %{site}/%u")
	b.click("dialog summary", "Networks and limits")
	b.fill("connections", "1")
	b.confirm("Add")
	b.see("td", "Connections: 1")
	b.click("button", "Edit the policy")
	b.fill("rules", "allow subscribe news/#")
	b.confirm("Save")
	b.see(".facts", "allow subscribe news/#")
	b.shoot("users-groups")
	upload()
	b.see("dialog .notice.good", "Created 10,000,")
	b.shoot("users-import")
	b.click("dialog button", "Close")
	b.await("saved.length === 1")
	last := strings.Fields(run(b, chromedp.Evaluate[string]("saved[0]")))[10_000]
	name, password, _ := strings.Cut(last, ",")
	require.True(b.t, other.login(name, password).MaySubscribe("news/#"))
	b.see("td a", "device-00001")
	b.shoot("users")
	b.click(".heading button", "Export")
	b.confirm("Export")
	b.await(`saved[1]?.includes('"device-09999":')`)
}
