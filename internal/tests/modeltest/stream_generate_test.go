package modeltest_test

import "math/rand/v2"

// generateForStream draws a script for playStream.
func generateForStream(setUp string, seed uint64) script {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), uses: make(map[string]bool)}
	if setUp != "single" { // its scripts take ten times as long, so each one has all kinds of faults
		for _, feature := range []string{"crashes", "publishing during faults", "changed settings", "losses"} {
			g.uses[feature] = true
		}
	}
	first := g.streamSettings()
	first.Do = setUp
	first.Stream = true
	first.Window = oneOf(g, 0, 1, 2, 4)
	first.Latency = oneOf(g, 0, 1)
	first.Snapshots = g.has("snapshots")
	first.Intercept = g.now("hook", 3)
	first.Users = g.has("users") || g.has("tenants")
	first.Filter = first.Users && g.has("filter on delivery")
	if g.has("small queues") {
		first.Queue = oneOf(g, 0, 2, 5)
		first.Oldest = g.has("drop the oldest")
		first.Total = oneOf(g, 0, 0, 4000)
	}
	g.clients = []string{"a", "b", "c"}
	if g.has("tenants") {
		g.clients = []string{"x:a", "y:a", oneOf(g, "x:b", "b")}
	}
	g.clients = g.clients[:1+g.IntN(3)]
	if g.has("handler") {
		first.Client = g.clients[0]
	}
	g.add(first)
	for len(g.script) < scriptLen {
		g.addForStream(oneOf(g, g.clients...))
	}
	return g.script
}

func (g *generator) addForStream(client string) {
	switch n := g.IntN(100); {
	case n < 2 && g.has("expiry"):
		g.addExpiryDuringStop(client)
	case n < 30:
		g.add(g.publishForStream(client))
	case n < 52:
		g.add(g.read(client))
	case n < 60:
		g.add(step{Do: "ack", Client: client, More: oneOf(g, 0, 1, 5, 30), Hurry: g.now("hurry", 2)})
	case n < 68:
		g.add(step{Do: oneOf(g, "disconnect", "close"), Client: client})
	case n < 74:
		g.add(step{Do: "sleep", Millis: oneOf(g, 200, 1200, 2500, 7000)})
	case n < 82 && g.script[0].Users:
		g.add(step{
			Do: oneOf(g, "deny", "allow"), Client: client, Node: g.IntN(3), Hurry: g.now("hurry", 2),
			Topic: oneOf(g, "t/0", "t/1", "t/#", historyRight),
		})
	case n >= 82 && n < 85:
		scan := g.read(client)
		g.add(step{Do: "scan", Client: client, Node: scan.Node, Topic: scan.Topic, Start: scan.Start})
	case n >= 85 && n < 93:
		g.add(g.faultForStream(client))
	case n >= 93 && n < 95:
		g.add(step{Do: "heal"})
	case n >= 95 && n < 98 && g.has("changed settings"):
		g.addRoll(client)
	case n >= 98 && g.has("losses"):
		g.add(step{Do: oneOf(g, "redeclare", "replace", "flush", "flush"), Node: g.IntN(3), Fault: oneOf(g, "", "failover")})
	}
}

func (g *generator) streamSettings() step {
	s := step{Do: "settings", Topic: oneOf(g, "t/#", "t/#", "t/0", "t/0,t/1", "t/0,+/2,t/2")}
	if g.has("max-age") {
		s.MaxAge = oneOf(g, 0, 4, 10, 30)
	}
	if g.has("max-bytes") {
		s.MaxBytes = oneOf(g, 0, 2000, 6000, 20_000)
	}
	return s
}

// addRoll changes the settings, and restarts some or all nodes one after another.
func (g *generator) addRoll(client string) {
	g.add(g.streamSettings())
	for _, node := range g.Perm(nodes)[:oneOf(g, 1, 3, 3)] {
		g.add(step{Do: "restart", Node: node}, g.publishForStream(client))
	}
}

// addExpiryDuringStop lets the newest messages expire during a stop. The start removes them, so the
// next start finds no trace of them in the store.
func (g *generator) addExpiryDuringStop(client string) {
	newest := g.publishForStream(client)
	newest.Lifetime = 2
	scan := step{Do: "scan", Client: client, Topic: "#"}
	g.add(newest, scan, step{Do: oneOf(g, "restart", "restart-all"), Millis: 3000, Hurry: true}, step{Do: "restart"})
	g.add(g.publishForStream(client), scan)
}

func (g *generator) publishForStream(client string) step {
	s := step{
		Do: "publish", Client: client, Node: g.IntN(3), Topic: oneOf(g, "t/*", "t/*", "t/0", "t/1"),
		More: oneOf(g, 0, 0, 2, 8, 25), Hurry: g.now("hurry", 2),
	}
	if g.now("long backlogs", 20) {
		s.More = 300 // more than a page
	}
	if g.now("expiry", 3) {
		s.Lifetime = oneOf(g, 2, 5, 20)
	}
	if g.now("large messages", 5) {
		s.Size = 700
	}
	return s
}

func (g *generator) read(client string) step {
	s := step{
		Do: "read", Client: client, Node: g.IntN(3), Topic: oneOf(g, "#", "t/#", "t/+", "t/0"), QoS: 1,
		Start: oneOf(g, "", "latest", "last", "position", "position"), Clean: g.now("new sessions", 4),
		Receive: oneOf(g, 0, 1, 3), Manual: g.now("slow readers", 2), Small: g.now("small packets", 4),
		Overlap: g.now("other subscriptions", 2), Dup: g.now("subscribes again", 2), Hurry: g.now("hurry", 2),
	}
	if g.now("QoS 0", 5) {
		s.QoS = 0
	}
	return s
}

func (g *generator) faultForStream(client string) step {
	s := step{Node: g.IntN(3), Millis: oneOf(g, 0, 0, 500, 6000), Hurry: g.now("hurry", 2)}
	s.Do = oneOf(g, "restart", "restart", "stop", "drain", "restart-all")
	if g.has("crashes") && g.IntN(3) > 0 {
		s.Do = oneOf(g, "kill", "failover", "isolate", "pause", "wipe", "power", "restore")
	}
	if g.now("publishing during faults", 2) {
		s.Client = client
		s.During = oneOf(g, 3, 12, 40)
	}
	return s
}
