package config

import (
	"slices"

	"github.com/shoalmq/shoal/topics"
)

// With MQTT 3.1.1 and without try-private, the other broker takes a bridge for an ordinary client.
// It sends a message of the bridge back if the bridge subscribes to its topic. This echo stops
// here, because a bridge never gets what it has published. But a second such bridge does get it,
// and its echo goes to the first one again.

// ReturnsBy reports whether one of the entries subscribes to messages that t sends.
func (t BridgeTopic) ReturnsBy(entries ...BridgeTopic) bool {
	return t.Direction != "in" && slices.ContainsFunc(entries, func(in BridgeTopic) bool {
		return in.Direction != "out" &&
			topics.Overlap(t.RemotePrefix+t.Filter, in.RemotePrefix+in.Filter)
	})
}

// EchoesAgain reports whether an echo of the bridge with the entries first can leave through the
// bridge with the entries second, and come back from there too.
func EchoesAgain(first, second []BridgeTopic) bool {
	for _, in := range first {
		if !slices.ContainsFunc(first, func(out BridgeTopic) bool { return out.ReturnsBy(in) }) {
			continue
		}
		for _, out := range second {
			if out.ReturnsBy(second...) &&
				topics.Overlap(in.LocalPrefix+in.Filter, out.LocalPrefix+out.Filter) {
				return true
			}
		}
	}
	return false
}

// getsEchoes reports whether the other broker cannot know that it must send no message back.
func (m *MQTTBridge) getsEchoes() bool { return m.Version == "3.1.1" && !m.TryPrivate }

// circulatingBridges refuses bridges that could pass a message to each other forever.
func (v *validator) circulatingBridges() {
	var earlier []Named
	for _, n := range v.l.Bridges {
		m, ok := n.Settings.(*MQTTBridge)
		if !ok || !m.getsEchoes() {
			continue
		}
		for _, e := range earlier {
			other, _ := e.Settings.(*MQTTBridge)
			if EchoesAgain(m.Topics, other.Topics) || EchoesAgain(other.Topics, m.Topics) {
				v.bad("bridges."+n.Name, "it and the bridge %s both get their messages back, "+
					"and could pass them to each other forever; set version to 5 or try-private "+
					"for one of them, or give them different values of local-prefix", e.Name)
			}
		}
		earlier = append(earlier, n)
	}
}
