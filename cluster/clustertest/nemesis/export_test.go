//go:build integration

package nemesis

import "github.com/shoalmq/shoal"

// TellWhoTakesClients makes Run call tell before the first fault. Its argument reports whether the
// clients use a broker. They do not use a node that may belong to a second cluster.
func TellWhoTakesClients(o *Options, tell func(takesClients func(*shoal.Broker) bool)) {
	o.onTarget = func(s *simulated) {
		tell(func(b *shoal.Broker) bool {
			for node := range s.Nodes() {
				if s.broker(node) == b {
					return true
				}
			}
			return false
		})
	}
}
