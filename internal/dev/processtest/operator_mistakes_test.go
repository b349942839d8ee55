//go:build integration

package processtest

import (
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

// These tests make a mistake, and undo it with the steps of the manual.

func staying(p *packets.Connect) { p.Properties.SessionExpiryInterval = packets.Some[uint32](3600) }

// newFleet adds the group fleet, and connects one of its devices to each node.
func newFleet(nodes []*server) (devices []*mqtttest.Client, passwords []string) {
	nodes[0].ctl(0, "users", "groups", "set", "fleet", "--rule", "allow subscribe commands/#")
	for i, n := range nodes {
		name := fmt.Sprint("device", i)
		passwords = append(passwords, nodes[0].addUser(name, "--groups", "fleet"))
		devices = append(devices, n.login(name, passwords[i], staying))
		devices[i].Subscribe(1, "commands/all")
	}
	return devices, passwords
}

func TestTypoInARuleIsUndone(t *testing.T) {
	longtest.Only(t, "it starts many processes")
	t.Parallel()
	nodes, _ := startNodes(t, withFirstUsers(t))
	devices, passwords := newFleet(nodes)
	pub := nodes[0].login("first", "pw")
	typo := []string{"users", "groups", "set", "fleet", "--rule", "allow subscribe comands/#"}
	const effect = "This affects 3 clients; 3 would have a subscription that is no longer allowed."
	require.Contains(t, nodes[1].ctl(0, append(typo, "--dry-run")...), effect)
	require.Contains(t, nodes[1].ctl(0, typo...), effect)
	pub.Publish(1, "commands/all", "denied")
	devices[0] = nodes[2].login("device0", passwords[0], staying)
	require.Contains(t, nodes[0].ctl(6, "explain", "device0", "commands/all"), "is suspended")
	require.Contains(t, nodes[0].ctl(0, "subscriptions"), "suspended")

	require.Contains(t, nodes[1].ctl(0, "users", "groups", "set", "fleet", "--rule",
		"allow subscribe commands/#"), "This affects 3 clients.")
	pub.Publish(1, "commands/all", "allowed")
	for _, d := range devices {
		d.ExpectPublish("commands/all", "allowed")
	}
	require.Contains(t, nodes[0].ctl(2, "users", "delete", "device1"), "1 would be disconnected")
}

func TestDashboardSaysWhomAChangeAffects(t *testing.T) {
	longtest.Only(t, "a browser")
	t.Parallel()
	b := newBrowser(t)
	s := start(t, "-conf", withFirstUsers(t))
	s.Await(t, started)
	newFleet([]*server{s, s})
	b.do(chromedp.Navigate(strings.TrimSpace(s.ctl(0, "dashboard"))))
	b.open("User groups and policy")
	b.click("td button", "Edit")
	b.see("dialog", "This affects 2 clients.")
	b.fill("rules", "allow subscribe comands/#")
	b.click("dialog button[type=submit]", "Save")
	b.see("dialog .notice", "2 would have a subscription that is no longer allowed")
	require.NotContains(t, s.ctl(0, "users", "groups"), "comands")
	b.confirm("Save")
	require.Contains(t, s.ctl(0, "users", "groups"), "comands")

	b.do(chromedp.EmulateViewport(phoneWidth, 720))
	for view, text := range map[string]string{
		"user-rules": "comands", "users": "device1", "user?name=device0": "Own ACL rules",
		"client?id=device0": "suspended",
	} {
		b.do(chromedp.Evaluate[chromedp.Void](`location.hash = "#/` + view + `"`))
		b.see("main", text)
		b.fitsAPhone(strings.Split(view, "?")[0])
	}
}

func TestWrongBackupIsUndone(t *testing.T) {
	longtest.Only(t, "it starts many processes")
	t.Parallel()
	conf := write(t, "shoal.yml", builtinConf(""))
	wrong, right := filepath.Join(t.TempDir(), "staging"), filepath.Join(t.TempDir(), "production")
	rule := func(name string) string {
		return write(t, "rule.yml", "{name: "+name+", filters: [a], actions: [{topic: b}]}")
	}
	staging := start(t, "-conf", conf)
	staging.Await(t, started)
	root := staging.addUser("root", "--superuser")
	staging.ctl(0, "users", "policy", "set", "--rule", "allow both #")
	staging.ctl(0, "rules", "set", "--file", rule("trial"))
	staging.login("root", root, staying).PublishRetained(1, "state", "staging")
	staging.ctl(0, "backup", wrong)

	nodes, _ := startNodes(t, conf)
	devices, passwords := newFleet(nodes)
	nodes[0].ctl(0, "rules", "set", "--file", rule("alarm"))
	devices[0].Disconnect()
	nodes[0].ctl(0, "publish", "commands/all", "waits", "--qos", "1")
	nodes[0].ctl(0, "backup", right)
	require.Regexp(t, `(?s)made by a single broker, on the host .*1 user \("root"\); the policy`+
		`.*1 rule \("trial"\); 2 sessions`, nodes[0].ctl(0, "backup", "--check", wrong))
	require.Contains(t, nodes[0].ctl(0, "backup", "--check", right), "of the cluster of c01, c02, c03")

	require.Contains(t, nodes[1].ctl(1, "restore", wrong, "--yes"), "--replace")
	require.Contains(t, nodes[1].ctl(2, "restore", wrong, "--replace"), `1 user ("root")`)
	require.Contains(t, nodes[1].ctl(0, "restore", wrong, "--replace", "--yes"), "Deleted")
	intruder := nodes[2].login("root", root, staying)

	require.Contains(t, nodes[1].ctl(0, "restore", right, "--only", "users", "--yes"),
		`Still there, although the backup does not have them: 1 user ("root"); the policy for all users.`)
	nodes[1].ctl(0, "restore", right, "--only", "users", "--replace", "--yes")
	intruder.ExpectDisconnect(packets.NotAuthorized)
	nodes[0].refuses("root", root)
	nodes[0].ctl(6, "users", "check", "device0", "publish", "a")
	require.Contains(t, nodes[0].ctl(0, "rules"), "trial")
	nodes[1].ctl(0, "restore", right, "--only", "rules", "--replace", "--yes")
	require.NotContains(t, nodes[0].ctl(0, "rules"), "trial")
	require.Contains(t, nodes[2].ctl(0, "rules"), "alarm")

	connected := nodes[0].login("device0", passwords[0], staying)
	connected.Manual = true
	require.Contains(t, nodes[1].ctl(0, "restore", right, "--replace", "--yes"),
		`1 session ("root"); 1 retained message ("state").`)
	connected.AwaitEnd()
	nodes[2].login("device0", passwords[0], staying).ExpectPublish("commands/all", "waits")
	nodes[0].eventually(0, "status")
}

func TestSingleBrokerBecomesACluster(t *testing.T) {
	longtest.Only(t, "it starts many processes")
	t.Parallel()
	conf := withFirstUsers(t)
	s := start(t, "-conf", conf)
	s.Await(t, started)
	devices, passwords := newFleet([]*server{s})
	devices[0].Disconnect()
	s.login("first", "pw", staying).Publish(1, "commands/all", "waits")
	s.Interrupt(t)

	ports := programtest.FreePorts(t, 12)
	keys := func(i int) []string {
		return []string{
			"-conf", conf, "-node-name", fmt.Sprint("c0", i+1), "-raft-expect", "3",
			"-members", fmt.Sprint("127.0.0.1:", ports[3]), "-gossip-port", strconv.Itoa(ports[3*i]),
			"-raft-port", strconv.Itoa(ports[3*i+1]), "-grpc-port", strconv.Itoa(ports[3*i+2]),
		}
	}
	store := filepath.Join(s.dir, "mqtt.db")
	step := "start it once with -restore " + store
	status, checked, _ := shoal.Output(t, "", append(keys(0), "-data-dir", s.dir, "-check")...)
	require.Zero(t, status)
	require.Contains(t, checked, step)
	s.startAgain(keys(0)...)
	nodes := []*server{s, start(t, keys(1)...), start(t, keys(2)...)}
	refused(t, s.Process, step)

	// Beside the store, the node can still join a cluster that others have created.
	founder := start(t, keys(3)...)
	founder.Await(t, started)
	s.startAgain(keys(0)...)
	s.Await(t, step)
	for _, n := range nodes {
		n.Await(t, started)
	}
	require.Contains(t, nodes[1].ctl(0, "status"), step)
	nodes[1].refuses("device0", passwords[0])
	nodes[1].login("first", "pw", staying)

	for _, said := range []string{"the store was restored", "restored at an earlier start"} {
		s.Interrupt(t)
		s.startAgain(append(keys(0), "-restore", store)...)
		s.Await(t, said)
		s.Await(t, started)
	}
	nodes[1].eventually(0, "status")
	require.NotContains(t, nodes[1].ctl(0, "status"), step)
	device := nodes[2].login("device0", passwords[0], staying)
	device.ExpectPublish("commands/all", "waits")
	nodes[1].login("first", "pw", staying).Publish(1, "commands/all", "new")
	device.ExpectPublish("commands/all", "new")

	s.Interrupt(t)
	s.startAgain("-conf", conf)
	s.Await(t, "that the node c01 of a cluster has left")
	s.Await(t, started)
	s.login("device0", passwords[0], staying).ExpectPublish("commands/all", "waits")
}

func TestDrainRefersToTheSameKindOfListener(t *testing.T) {
	longtest.Only(t, "it starts many processes")
	t.Parallel()
	ports := programtest.FreePorts(t, 13)
	address := func(i int) string { return fmt.Sprint("127.0.0.1:", ports[i]) }
	listener := func(i int, mount string) string {
		return fmt.Sprintf("{address: 'tcp://%s', mount-point: %s}", address(i), mount)
	}
	var nodes []*server
	for i, listeners := range []string{
		listener(9, "a") + "," + listener(10, "b") + "," + listener(11, "c"), "",
		strings.Replace(listener(12, "b"), "}", ", server-reference: 'b.example:1'}", 1),
	} {
		nodes = append(nodes, start(t, "-conf", write(t, "shoal.yml", "listeners: ["+listeners+"]"),
			"-node-name", fmt.Sprint("c0", i+1), "-raft-expect", "3", "-members", address(0),
			"-gossip-port", strconv.Itoa(ports[3*i]), "-raft-port", strconv.Itoa(ports[3*i+1]),
			"-grpc-port", strconv.Itoa(ports[3*i+2])))
	}
	for _, n := range nodes {
		n.Await(t, started)
	}
	connect := func(address string) *mqtttest.Client {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
		require.NoError(t, err)
		c := newClient(t, conn, packets.V5)
		c.Connect(&packets.Connect{CleanStart: true})
		return c
	}
	referredTo := func(c *mqtttest.Client) string {
		return c.ExpectDisconnect(packets.UseAnotherServer).Properties.ServerReference.Value
	}
	c := connect(address(12))
	nodes[0].ctl(0, "nodes", "drain", "c03", "--yes")
	require.Equal(t, address(10), referredTo(c))
	nodes[0].ctl(0, "nodes", "undrain", "c03")

	main := func(s *server) string { return fmt.Sprint("127.0.0.1:", s.tcp) }
	plain, a, b := connect(main(nodes[0])), connect(address(9)), connect(address(10))
	nodes[0].ctl(0, "nodes", "drain", "c01", "--yes")
	require.Contains(t, []string{main(nodes[1]), main(nodes[2])}, referredTo(plain))
	require.Empty(t, referredTo(a))
	require.Equal(t, "b.example:1", referredTo(b))
}
