package modeltest_test

import (
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
)

// generator draws a script. Each script uses only some features, and those often. A script with
// all of them would end its sessions too often for several clients to reach the same state.
type generator struct {
	*rand.Rand
	uses    map[string]bool
	clients []string
	script  script
}

func oneOf[T any](g *generator, values ...T) T { return values[g.IntN(len(values))] }

// has reports whether the script has a feature, which half of all scripts have.
func (g *generator) has(feature string) bool {
	if _, decided := g.uses[feature]; !decided {
		g.uses[feature] = g.IntN(2) == 0
	}
	return g.uses[feature]
}

// now reports whether a step uses a feature: one in n does, if the script has it.
func (g *generator) now(feature string, n int) bool { return g.has(feature) && g.IntN(n) == 0 }

func (g *generator) add(steps ...step) { g.script = append(g.script, steps...) }

func generate(setUp string, seed uint64) script {
	if themeOf(seed) == "streams" {
		return generateForStream(setUp, seed)
	}
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), uses: make(map[string]bool)}
	g.clients = []string{"a", "b", "c", "d", "e"}[:2+g.IntN(4)]
	g.add(step{
		Do: setUp, Window: oneOf(g, 0, 1, 1, 2), Latency: oneOf(g, 0, 1), Snapshots: g.has("snapshots"),
		Behind: g.now("clock", 3), PerSubscription: g.now("copies", 4), QueueQoS0: g.now("queued QoS 0", 4),
		Intercept: g.now("hook", 3), Strategy: oneOf(g, 0, g.IntN(int(shoal.SharedLeastLoaded)+1)),
	})
	g.drawAccess()
	g.script[0].Protect = g.script[0].Queue == 0 && seed%3 == 0
	switch themeOf(seed) {
	case "queues":
		g.drawQueues()
	case "broadcasts":
		g.drawBroadcasts()
	default:
		g.addClients()
		for len(g.script) < scriptLen {
			g.addSteps(oneOf(g, g.clients...))
		}
	}
	first := &g.script[0]
	first.Codes = first.Protect && seed%2 == 0
	first.Oldest = first.Queue > 0 && !first.Protect && seed%4 == 1
	first.Tell = first.Queue > 0 && !first.Protect && !first.Oldest && seed%3 > 0
	return g.script
}

const scriptLen = 80

// themeOf returns what the script of a seed is mostly about.
func themeOf(seed uint64) string {
	return []string{"queues", "sessions", "broadcasts", "sessions", "streams"}[seed%5]
}

func (g *generator) addClients() {
	for _, client := range g.clients {
		g.add(g.connect(client), g.subscribe(client))
	}
}

// drawAccess adds users, tenants and small queues to the set-up.
func (g *generator) drawAccess() {
	setUp := &g.script[0]
	setUp.Users = g.has("users")
	setUp.Filter = setUp.Users && g.now("filter on delivery", 2)
	if setUp.Users && g.now("tenants", 2) {
		g.clients = []string{"x:a", "y:a", "x:b", "y:b", "x:e"}[:len(g.clients)]
	}
	if g.now("small queues", 3) {
		setUp.Queue = oneOf(g, 2, 5, 12)
		g.uses["groups"] = false // a drop does not say for which group it is
	}
}

func (g *generator) addSteps(client string) {
	switch n := g.IntN(100); {
	case n < 10 && g.script[0].Users:
		g.addChangeOfRights(client)
	case n >= 10 && n < 13 && g.has("bans"):
		g.addBan(client)
	case n >= 13 && n < 15 && g.has("operator"):
		g.add(step{Do: "remove", Client: client, Node: g.IntN(3), Topic: g.subscribe(client).Topic})
	case n >= 15 && n < 18 && g.has("program"):
		g.add(g.program(client))
	case n >= 18 && n < 20 && g.has("clients at a node that is away"):
		g.addAbsence()
		g.addReturn(client)
	default:
		g.addTraffic(client)
	}
}

// addChangeOfRights denies a client something for a few steps. The client is connected or absent
// meanwhile, and has a backlog or none.
func (g *generator) addChangeOfRights(client string) {
	if g.IntN(6) == 0 {
		g.add(step{Do: "password", Client: client, Node: g.IntN(3)})
		return
	}
	deny := step{Do: "deny", Client: client, Node: g.IntN(3), Refuse: g.now("wills", 3)}
	deny.Topic = oneOf(g, "t/#", "t/#", "t/0")
	if g.now("groups", 2) {
		deny.Topic = oneOf(g, "jobs/#", "jobs/0")
	}
	if len(g.script)%2 == 0 {
		g.add(step{Do: "ambiguous", Client: client, Node: deny.Node})
	}
	g.addSome(client)
	g.add(deny)
	g.addSome(client)
	if g.IntN(4) > 0 {
		g.add(step{Do: "allow", Client: client, Node: g.IntN(3)})
	}
	g.add(g.connect(client))
}

// addSome adds a few of the steps whose order matters for the permissions of a client.
func (g *generator) addSome(client string) {
	for range g.IntN(5) {
		switch n := g.IntN(12); {
		case n < 4:
			g.add(g.publish(publisherFor(client)))
		case n < 6:
			g.add(g.disconnect(client))
		case n < 8:
			g.addFaultAlone()
		case n < 9:
			g.add(g.connect(client))
		case n < 11:
			g.add(step{Do: oneOf(g, "remove", "unsubscribe"), Client: client, Topic: g.subscribe(client).Topic})
		default:
			g.add(oneOf(g, g.sleep(), step{Do: "password", Client: client}))
		}
	}
}

// addBan bans a client for a few steps, in which it keeps trying.
func (g *generator) addBan(client string) {
	if g.IntN(2) == 0 {
		g.addAbsence()
	}
	g.add(step{Do: "ban", Client: client, Node: g.IntN(3)})
	g.addSome(client)
	g.addReturn(client)
	g.add(step{Do: "unban", Client: client, Node: g.IntN(3)})
}

// addAbsence takes a node away.
func (g *generator) addAbsence() {
	g.add(step{Do: oneOf(g, "stop", "failover", "isolate", "pause"), Node: g.IntN(3)})
}

// addReturn lets the program and a client try the node that is offline, until it is back.
func (g *generator) addReturn(client string) {
	if g.now("program", 2) {
		g.add(g.program(client))
	}
	back := g.connect(client)
	if g.IntN(4) == 0 {
		back.Do = "knock"
		g.add(back)
	}
	back.Do = "heal"
	g.add(back)
}

func (g *generator) program(client string) step {
	return step{
		Do: "program", Client: publisherFor(client), Node: g.IntN(3), Away: g.IntN(3) > 0,
		Topic: oneOf(g, "t/0", "t/1"), QoS: g.qos(), Retain: g.now("retained", 2),
	}
}

func (g *generator) addTraffic(client string) {
	switch n := g.IntN(100); {
	case n < 4:
		g.addWaiting()
	case n < 30:
		g.add(g.publish(oneOf(g, client, publisherFor(client))))
	case n < 40:
		g.add(g.subscribe(client))
	case n < 44: // several clients reach the same state
		same := oneOf(g, g.connect, g.subscribeToTopics, g.disconnect)(client)
		for _, same.Client = range g.clients {
			g.add(same)
		}
	case n < 56:
		g.add(g.connect(client))
	case n < 63:
		g.add(g.disconnect(client))
	case n < 66 && g.has("short expiry"): // the client returns near the end of its session
		g.add(g.disconnect(client), g.sleep(), g.connect(client), g.sleep())
	case n < 78:
		g.add(step{Do: "ack", Client: client, More: oneOf(g, 0, 0, 1, 4, 50), Refuse: g.now("refusals", 6)})
	case n < 81 && g.has("unsubscribe"):
		g.add(step{Do: "unsubscribe", Client: client, Topic: g.subscribe(client).Topic})
	case n < 85 && g.has("open exchanges"):
		g.add(step{Do: oneOf(g, "release", "repeat"), Client: oneOf(g, client, publisherFor(client)), Dup: g.now("DUP", 2)})
	case n < 90:
		g.add(g.sleep())
	case n < 92 && g.has("operator"):
		g.add(oneOf(g, step{Do: "heal"}, step{Do: "clock"}, step{Do: "kick", Client: client}))
	case n > 93:
		g.addFault()
	}
}

// addWaiting lets all clients wait at once: behind a backlog, then behind retained messages, and for
// the same later messages.
func (g *generator) addWaiting() {
	for _, client := range g.clients {
		if g.now("backlogs", 1) {
			g.add(step{Do: "close", Client: client})
		}
	}
	publisher := publisherFor(oneOf(g, g.clients...))
	retained := g.publish(publisher)
	retained.Retain = true
	retained.More = oneOf(g, 2, 6)
	g.add(retained)
	for _, client := range g.clients {
		slow := g.connect(client)
		slow.Manual = true
		slow.Receive = 1
		g.add(slow, g.subscribeToTopics(client))
	}
	g.add(g.publish(publisher))
	if g.IntN(2) == 0 {
		g.addFault()
	}
}

// addFault adds a fault, after which some clients return.
func (g *generator) addFault() {
	if g.has("calm") && g.IntN(4) > 0 {
		return
	}
	g.addFaultAlone()
	for _, client := range g.clients {
		if g.IntN(2) == 0 {
			g.add(g.connect(client))
		}
	}
}

func (g *generator) addFaultAlone() {
	fault := oneOf(g, "restart", "kill", "kill", "power", "failover", "failover", "stop", "drain",
		"wipe", "isolate", "pause", "restart-all", "restore", "restore")
	if (g.script[0].Behind || g.has("clock")) && g.IntN(2) == 0 {
		g.add(step{Do: "clock"})
	}
	// After the end of a connection, a client has no answer on which it could rely.
	last := &g.script[len(g.script)-1]
	last.Hurry = g.now("hurry", 1) && slices.Contains([]string{"connect", "subscribe", "unsubscribe", "publish"}, last.Do)
	g.add(step{Do: fault, Node: g.IntN(3), Millis: oneOf(g, 0, 0, 0, 3500), Behind: g.now("clock", 3)})
	// This draws no number, so that the fixed seeds keep their other steps.
	if last := &g.script[len(g.script)-1]; fault == "failover" && len(g.script)%3 > 0 {
		last.Back = true
		last.Millis = []int{0, 1000, 1500, 2000, 2500}[len(g.script)%5]
	}
}

// dollar returns "$", unless the clients have tenants and may not use such topics.
func (g *generator) dollar() string {
	if strings.Contains(g.clients[0], ":") {
		return ""
	}
	return "$"
}

func (g *generator) sleep() step { return step{Do: "sleep", Millis: oneOf(g, 300, 1000, 3500, 8000)} }

func (g *generator) qos() int {
	if g.now("QoS 0", 4) {
		return 0
	}
	if g.now("QoS 1", 2) {
		return 1
	}
	return 2
}

func (g *generator) expiry() int {
	switch {
	case g.now("no expiry", 4):
		return 0
	case g.now("short expiry", 2):
		return 10
	}
	return longExpiry
}

func (g *generator) connect(client string) step {
	s := step{
		Do: "connect", Client: client, Node: g.IntN(3), Expiry: g.expiry(), Clean: g.now("clean", 5),
		Receive: oneOf(g, 0, 1, 1, 2, 5), Manual: g.IntN(3) > 0, Small: g.now("small packets", 6),
	}
	if g.now("MQTT 3", 3) {
		s.Version = oneOf(g, 3, 4, 4)
	}
	if g.now("messages during a move", 3) {
		s.During = oneOf(g, 1, 4, 8)
	}
	if g.now("aliases", 2) {
		s.Aliases = 2
	}
	if g.now("wills", 3) {
		s.Topic = "t/will"
		s.Delay = oneOf(g, 0, 0, 5, 20)
		g.fillMessage(&s)
		s.Retain = s.Retain && s.QoS > 0 // a crash may lose a retained message of QoS 0
	}
	return s
}

func (g *generator) disconnect(client string) step {
	s := step{Do: oneOf(g, "disconnect", "close"), Client: client, Refuse: g.now("wills", 4)}
	if g.now("new expiry", 3) {
		s.Expiry = oneOf(g, -1, 10, longExpiry)
	}
	return s
}

// jobFilters has the filter with which each client gets the topics below "jobs". No client has two,
// so that the model knows through which subscription a message has come.
var jobFilters = map[string]string{
	"a": "$share/x/jobs/#", "b": "$share/x/jobs/#", "c": "$share/x/jobs/#",
	"d": "$share/y/jobs/+", "e": "jobs/#",
}

func (g *generator) subscribe(client string) step {
	s := g.subscribeToTopics(client)
	if g.now("groups", 2) {
		s.Topic = jobFilters[client[len(client)-1:]]
		s.NoLocal = false // [MQTT-3.8.3-4]
	}
	return s
}

func (g *generator) subscribeToTopics(client string) step {
	s := step{
		Do: "subscribe", Client: client, Topic: "t/#", QoS: g.qos(),
		NoLocal: g.now("No Local", 3), AsPublished: g.now("Retain As Published", 2),
	}
	if g.has("overlaps") {
		s.Topic = oneOf(g, "t/#", "t/+", "t/0", "t/1,t/+/#", "+/0/x", g.dollar()+"t/#")
	}
	if s.Topic == "+/0/x" && g.script[0].Users && !g.script[0].Filter {
		s.Topic = "t/+/x" // see modeltest.Rights.Denied
	}
	if g.now("Retain Handling", 2) {
		s.Handling = 1 + g.IntN(2)
	}
	if g.now("identifiers", 2) {
		s.ID = 1 + g.IntN(9)
	}
	return s
}

func (g *generator) publish(client string) step {
	s := step{Do: "publish", Client: client, Node: g.IntN(3), Open: g.now("open exchanges", 3)}
	s.Topic = oneOf(g, "t/0", "t/1", "t/*", "t/*")
	if g.now("overlaps", 4) {
		s.Topic = oneOf(g, "t", "t/0/x", g.dollar()+"t/0/x")
	}
	g.fillMessage(&s)
	s.Empty = s.Retain && g.now("deletions", 5)
	if g.now("groups", 2) {
		s.Topic = "jobs/*"
		s.Empty = false
	}
	s.More = oneOf(g, 0, 0, 0, 1, 3, 11)
	if g.now("bursts", 12) {
		s.More = 40
	}
	if s.QoS == 0 {
		s.More = min(s.More, 3)
	}
	if g.now("faults during a PUBLISH", 12) && !slices.Contains(g.clients, client) {
		s.Fault = oneOf(g, "kill", "failover", "power")
		s.Millis = g.IntN(10)
		s.Dup = g.now("DUP", 2)
	}
	return s
}

func (g *generator) fillMessage(s *step) {
	s.QoS = g.qos()
	s.Retain = g.now("retained", 2) || g.now("few retained", 6)
	s.Properties = g.now("properties", 2)
	if g.now("bodies", 2) {
		s.Size = oneOf(g, 300, 300, 300, 17<<10) // stores keep these apart from their entries
	}
	if g.now("lifetimes", 3) {
		s.Lifetime = oneOf(g, 3, 10, 1000)
	}
}
