package modeltest_test

// drawBroadcasts lets the clients stay away while much happens, so that their messages are still in
// the fan-out log. With a window of 1, each message is a broadcast, and 16 fill the list.
func (g *generator) drawBroadcasts() {
	g.script[0].Window = 1
	g.script[0].Protect = false // such sessions never sleep, like the members of groups
	unused := []string{"groups", "no expiry", "short expiry", "new expiry", "clean", "deletions"}
	for _, feature := range unused {
		g.uses[feature] = false
	}
	g.addClients()
	for _, client := range g.clients {
		g.add(g.disconnect(client))
	}
	for len(g.script) < scriptLen/2 {
		g.addWhileAbsent(oneOf(g, g.clients...))
	}
	for _, client := range g.clients {
		g.add(g.connect(client))
	}
}

func (g *generator) addWhileAbsent(client string) {
	publish := g.publish(publisherFor(client))
	switch n := g.IntN(100); {
	case n < 20:
		g.addFaultAlone()
	case n < 25 && g.has("overflow"):
		publish.QoS = max(publish.QoS, 1)
		publish.More = 20
		g.add(publish)
	case n >= 25 && n < 45 && g.script[0].Users:
		g.add(step{Do: oneOf(g, "deny", "allow"), Client: client, Node: g.IntN(3), Topic: oneOf(g, "t/#", "t/0")})
	case n >= 45 && n < 50 && g.has("operator"):
		g.add(step{Do: "remove", Client: client, Node: g.IntN(3), Topic: g.subscribe(client).Topic})
	case n >= 50 && n < 58:
		g.add(g.connect(client), g.subscribe(client), g.disconnect(client))
	case n >= 58 && n < 63:
		g.add(g.sleep())
	case n >= 63 && n < 73 && g.has("inspections"):
		inspect := step{Do: "inspect", Client: client, Node: g.IntN(3), Clean: g.IntN(5) == 0}
		g.add(inspect)
		if inspect.Clean {
			g.add(g.connect(client), g.subscribe(client), g.disconnect(client))
		}
	default:
		publish.More = min(publish.More, 3)
		g.add(publish)
	}
}
