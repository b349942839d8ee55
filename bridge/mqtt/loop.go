package mqtt

import (
	"crypto/rand"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/packets"
)

// marks are the values of the hop property that one bridge writes and recognises.
type marks struct {
	out, in string
	// clientID starts the outgoing marks of earlier runs. It is empty if Config.Via is set, because
	// the marks are then the same in each run.
	clientID string
}

// newMarks returns the marks of a bridge. Its ClientID is unique only on the other broker, so the
// bridges of a chain may all have the same. A random word keeps their marks apart.
func newMarks(cfg *Config) marks {
	k := marks{out: cfg.Via}
	if cfg.Via == "" {
		k.clientID = cfg.ClientID
		k.out = cfg.ClientID + " " + rand.Text()[:8]
	}
	k.in = "in " + k.out
	return k
}

// wentOut reports whether the bridge has sent a message to the other broker before.
func (k *marks) wentOut(p *packets.Properties) bool {
	return hasMark(p, func(mark string) bool { return mark == k.out })
}

// wasHere reports whether a message has crossed the bridge before, in either direction. That
// includes what an earlier run has sent, which the other broker may have retained.
func (k *marks) wasHere(p *packets.Properties) bool {
	return hasMark(p, func(mark string) bool {
		if mark == k.out || mark == k.in {
			return true
		}
		return k.clientID != "" && (mark == k.clientID || strings.HasPrefix(mark, k.clientID+" "))
	})
}

func hasMark(p *packets.Properties, matches func(mark string) bool) bool {
	return slices.ContainsFunc(p.UserProperties, func(u packets.UserProperty) bool {
		return u.Key == delivery.HopProperty && matches(u.Value)
	})
}

// hop returns the User Property for a mark.
func hop(mark string) packets.UserProperty {
	return packets.UserProperty{Key: delivery.HopProperty, Value: mark}
}

// hops returns how many bridges a message has crossed.
func hops(p *packets.Properties) (n int) {
	for _, u := range p.UserProperties {
		if u.Key == delivery.HopProperty {
			n++
		}
	}
	return n
}

// warnOfLoop logs the first message that is dropped because it loops.
func (c *crossing) warnOfLoop(topic string) {
	if !c.warnedOfLoop.Swap(true) {
		c.h.Logger().Warn("bridges form a loop, so subscribers get copies; a message that comes "+
			"round again is dropped, and counted as refused; this is logged only once", "topic", topic)
	}
}
