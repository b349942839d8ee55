//go:build integration

package growthtest

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/dev/loadtest/procstat"
	"github.com/shoalmq/shoal/packets"
)

const (
	inMemory   = "storage: memory\n"
	withStream = "streams: {all: {filters: [site/#]}}\n"
	values     = "site/%d/value"
)

// on returns a work that starts the server before w.
func on(config string, w work) work {
	return func(r *run, n int) {
		r.serve(config)
		w(r, n)
	}
}

func onMosquitto(w work) reference {
	return reference{"mosquitto", func(r *run, n int) {
		r.mosquitto("")
		w(r, n)
	}}
}

// pass measures n messages from a gateway with some topics to one subscriber.
func (r *run) pass(n, topics int) {
	subscriber, gateway := r.connect("subscriber", "#"), r.connect("gateway")
	r.measure(func() { gateway.publish(n, values, topics, subscriber) })
}

func gateway(r *run, n int) { r.pass(n, 500) }

// plainMessages is the reference for a row that passes a multiple of its size.
func plainMessages(times int) []reference {
	return []reference{{"plain messages", on(inMemory, func(r *run, n int) { gateway(r, times*n) })}}
}

func mqttRows() []row {
	// Both brokers can do these.
	var rows []row
	for _, common := range []row{
		{name: "publish", size: 10_000, work: gateway},
		{name: "qos2", size: 5000, work: exactlyOnce},
		{name: "subscribe", size: 1000, work: subscribeAndLeave},
		// With fewer members than a window has messages, only the small run would share writes.
		{name: "shared-group", size: window, work: sharedGroup},
		{name: "wills", size: 200, work: wills},
		{name: "queue", size: 3000, work: queue},
		{name: "retained-all", size: 10_000, work: retainedAll},
		{name: "retained-rare", size: 10_000, work: retainedLevel(1)},
		{name: "retained-frequent", size: 10_000, work: retainedLevel(100)},
	} {
		rows = append(rows, row{
			common.name, common.size, on(inMemory, common.work), []reference{onMosquitto(common.work)},
		})
	}
	for _, hook := range slices.Sorted(maps.Keys(hooks)) {
		if hook != "none" {
			rows = append(rows, row{hook, 50_000, hooked(hook), []reference{{"no hook", hooked("none")}}})
		}
	}
	rows = append(rows, []row{
		{"acl-file", 1000, aclFile(0, 100, 20), []reference{{"100 rules", aclFile(100, 100, 20)}}},
		{"acl-topics", 1000, aclFile(0, 0, 20), []reference{{"100 rules", aclFile(100, 0, 20)}}},
		{"acl-short", 1000, aclFile(0, 0, 1), []reference{{"mosquitto", mosquittoACL}}},
		{"rewrites", 100, rewrites(1), []reference{{"a tenth of them", rewrites(10)}}},
		{"rules", 100, messageRules, plainMessages(50)},
		{"disk", 10_000, on("", queue), []reference{{"memory", on(inMemory, queue)}}},
		{"delayed", 5000, on(inMemory+withDelays, delayed), plainMessages(1)},
		{"presence", 200, on(inMemory+"presence: true", wills), []reference{{"none", on(inMemory, wills)}}},
		{"stream", 10_000, on(inMemory+withStream, gateway), plainMessages(1)},
		{"followers", 80, fanOut("$stream/all/site/#"), []reference{{"subscribers", fanOut("site/#")}}},
		{"quic", 20_000, overQUIC, plainMessages(1)},
		{"bridge-in", 20_000, bridge("in"), plainMessages(1)},
		{"bridge-out", 20_000, bridge("out"), plainMessages(1)},
		{"users-file", 10_000, loadUsers, nil},
		{"users-file-memory", 10_000, usersMemory, nil},
	}...)
	for i := range rows {
		rows[i].name = "mqtt-" + rows[i].name
	}
	return rows
}

func hooked(hook string) work {
	return func(r *run, n int) {
		r.embed(hook)
		gateway(r, n)
	}
}

func exactlyOnce(r *run, n int) {
	subscriber, c := r.connect("subscriber", "#"), r.connect("gateway")
	r.measure(func() {
		for from := 0; from < n; from += 20 { // the Receive Maximum of mosquitto
			c.exchange(20, func(i int) packets.Packet {
				p := c.message(from+i, fmt.Sprintf(values, i))
				p.QoS = 2
				return p
			}, packets.TypePubComp, subscriber)
		}
	})
}

func subscribeAndLeave(r *run, n int) {
	c := r.connect("backend")
	r.measure(func() {
		c.subscribe(n, "site/+/%d/#")
		c.exchange(n, func(i int) packets.Packet {
			return &packets.Unsubscribe{
				PacketID: idOf(i), TopicFilters: []string{fmt.Sprintf("site/+/%d/#", i)},
			}
		}, packets.TypeUnsubAck)
	})
}

func sharedGroup(r *run, n int) {
	r.measure(func() {
		for i := range n {
			r.connect(fmt.Sprint("worker", i), "$share/workers/site/#")
		}
		r.connect("gateway").publish(10*n, values, 500)
	})
}

func wills(r *run, n int) {
	monitor := r.connect("monitor", "site/#")
	r.measure(func() {
		var devices []*client
		for i := range n {
			will := &packets.Will{TopicName: fmt.Sprintf(values, i), Payload: reading, QoS: 1, Retain: true}
			devices = append(devices, r.connectWith(&packets.Connect{ClientID: fmt.Sprint(i), Will: will}))
		}
		for _, d := range devices {
			d.close()
		}
		monitor.expect(packets.TypePublish, n)
	})
}

func (r *run) fillQueue(n int) {
	r.connectWith(persistent("backend"), "site/#").close()
	r.connect("gateway").publish(n, values, 500)
}

func queue(r *run, n int) {
	r.measure(func() {
		r.fillQueue(n)
		r.connectWith(persistent("backend")).expect(packets.TypePublish, n)
	})
}

func (r *run) fillRetained(n int) {
	r.connect("gateway").retain(n, func(i int) string { return fmt.Sprintf(values, i) })
}

func retainedAll(r *run, n int) {
	r.measure(func() {
		r.fillRetained(n)
		c := r.connect("dashboard")
		c.send(subscription(0, "site/#", 1))
		c.expect(packets.TypePublish, n)
	})
}

// retainedLevel has n messages, in sites of 20 devices. Each name of a device occurs in some sites,
// and a hundredth as many subscriptions as messages each ask for one name.
func retainedLevel(sites int) work {
	return func(r *run, n int) {
		names := max(20, n/sites)
		c := r.connect("dashboard")
		c.retain(n, func(i int) string { return fmt.Sprintf("site/%d/dev%d/state", i/20, i%names) })
		r.measure(func() {
			for i := range n / 100 {
				c.send(subscription(i, fmt.Sprintf("site/+/dev%d/state", i), 0))
				c.expect(packets.TypePublish, n/names)
			}
		})
	}
}

const aclLine = "topic readwrite site/%d/#"

// passByRules measures messages whose topics are spread evenly over the rules.
func (r *run) passByRules(messages, rules, topics int) {
	topics = min(topics, rules)
	subscriber, c := r.connect("subscriber", "site/#"), r.connect("gateway")
	r.measure(func() {
		c.exchange(messages, func(i int) packets.Packet {
			return c.message(i, fmt.Sprintf(values, i%topics*(rules/topics)))
		}, packets.TypePubAck, subscriber)
	})
}

// aclFile passes a multiple of n messages. If rules or topics is 0, there are n.
func aclFile(rules, topics, times int) work {
	return func(r *run, n int) {
		rules := cmp.Or(rules, n)
		r.serve(inMemory, "-acl-file", r.file("acl", lines(rules, aclLine)), "-allow-anonymous")
		r.passByRules(times*n, rules, cmp.Or(topics, n))
	}
}

func mosquittoACL(r *run, n int) {
	r.mosquitto("acl_file " + r.file("acl", lines(n, aclLine)))
	r.passByRules(n, n, n)
}

func rewrites(divisor int) work {
	return func(r *run, n int) {
		r.serve(inMemory + "rewrites:\n" +
			lines(n/divisor, "  - {client: site/%d/+, broker: plant/%[1]d/+}"))
		r.pass(200*n, n/divisor)
	}
}

const ruleOfSite = `{"name": "r%d", "filters": ["site/%[1]d/+"], "if": "json.value > 20", ` +
	`"actions": [{"topic": "alarms/{levels[1]}"}]}`

func messageRules(r *run, n int) {
	r.serve(inMemory + "rules:\n" + lines(n, "  - "+ruleOfSite))
	subscriber, c := r.connect("subscriber", "alarms/#"), r.connect("gateway")
	r.measure(func() { c.publish(50*n, values, n, subscriber) })
}

const withDelays = "delayed: {enabled: true}\n"

func delayed(r *run, n int) {
	subscriber, c := r.connect("subscriber", "site/#"), r.connect("gateway")
	r.measure(func() {
		c.publish(n, "$delayed/1/"+values, 500)
		subscriber.expect(packets.TypePublish, n)
	})
}

// fanOut sends 1,000 messages to each of n clients, twenty at a time.
func fanOut(filter string) work {
	return on(inMemory+withStream, func(r *run, n int) {
		var readers []*client
		for i := range n {
			readers = append(readers, r.connect(fmt.Sprint("reader", i), filter))
		}
		c := r.connect("gateway")
		r.measure(func() {
			for range 50 {
				c.publish(20, values, 20, readers...)
			}
		})
	})
}

func overQUIC(r *run, n int) {
	r.quic = r.address()
	r.serve(inMemory, "-quic", r.quic)
	gateway(r, n)
}

// bridge measures the server that has the bridge.
func bridge(direction string) work {
	return func(r *run, n int) {
		other := &run{T: r.T}
		other.serve(inMemory)
		r.serve(inMemory + "bridges: {hub: {type: mqtt, client-id: edge, addresses: ['mqtt://" +
			other.mqtt + "'], topics: [{filter: 'site/#', direction: " + direction + "}]}}")
		from, to := other, r
		if direction == "out" {
			from, to = r, other
		}
		other.await("the bridge has subscribed", func() bool {
			answer := other.call(http.MethodGet, "subscriptions?client_id=edge", "")
			return direction == "out" || strings.Contains(string(answer), "site/#")
		})
		subscriber, c := to.connect("subscriber", "site/#"), from.connect("gateway")
		r.measure(func() { c.publish(n, values, 500, subscriber) })
	}
}

func (r *run) hash() string {
	hash, err := password.Make(password.Schemes()[0], []byte("secret"))
	require.NoError(r, err)
	return hash
}

// loadUsers measures the start with n users, each with a rule, and 50 common rules.
func loadUsers(r *run, n int) {
	path := r.file("users.yml", "rules:\n"+lines(50, "  - {allow: both, topic: common/%d/%%u/#}")+
		"users:\n"+lines(n, "  u%d:\n    password: '"+r.hash()+"'\n"+
		"    rules: [{allow: publish, topic: up/%[1]d}]"))
	r.serve(inMemory + "sources: {devices: {type: file, path: " + path + "}}")
	used, err := procstat.CPU(r.pid)
	require.NoError(r, err)
	r.cost = used.Seconds() * 1000
}

func usersMemory(r *run, n int) {
	loadUsers(r, n)
	_, peak, err := procstat.RSS(r.pid)
	require.NoError(r, err)
	r.cost, r.unit = float64(peak>>20), "MiB"
}
